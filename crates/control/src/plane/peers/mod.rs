//! Talking to other nodes.
//!
//! | subject | files |
//! |---|---|
//! | sending questions and records, and receiving them | `handle`, `inbox`, `server_questions` |
//! | who is linked to whom, and what peers report | `links`, `news`, `outages` |
//! | where peers are | `presence`, `discovered_peers`, `peer_ips` |
//! | records and questions between two proxies | `relaying`, `arrivals` |
//! | which clients were told to reload their slot maps | `map_reloads` |

mod arrivals;
mod discovered_peers;
mod handle;
mod inbox;
mod links;
mod map_reloads;
mod news;
mod outages;
mod peer_ips;
mod presence;
mod relaying;
mod server_questions;

pub(super) use discovered_peers::{MemberList, Witness};
pub(super) use handle::{CALL_ANSWER_WAIT_MAX, Contact, Peers, set_peers};
pub use inbox::{PeerInbox, Question};
pub use presence::check_resolvable;
pub(super) use presence::{CALL_WAIT_MAX, call_with_presence, call_with_presence_within, check_reachable};
