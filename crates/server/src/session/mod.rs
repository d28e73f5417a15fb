//! What a connection's own task keeps for its client. What other tasks see of a client is in `server/clients/`.
//!
//! | file | holds |
//! |---|---|
//! | `state` | the [`Session`]: the connection's user, protocol, database and other settings |
//! | `stream`, `output` | the socket, and the replies that wait to be written to it |
//! | `reply_locations` | putting replies in the order of their requests |
//! | `transaction`, `queued` | what MULTI has queued and WATCH has registered |
//! | `tracking` | which of the connection's reads are tracked |
//! | `own_fills` | whether the connection's early fills are committed |
//! | `computing`, `fetching` | building long replies on another thread, and waiting for cold strings |
//! | `key_mix` | finding two keys that `--spread` keeps apart |
//! | `write_sampler` | choosing the writes whose stages are timed |
//! | `audit` | logging flushes and swaps |

mod audit;
mod computing;
mod fetching;
mod key_mix;
mod known_masters;
mod output;
mod own_fills;
mod queued;
mod reply_locations;
mod state;
mod stream;
mod tracking;
mod transaction;
mod write_sampler;

pub use computing::compute_reply;
pub(crate) use computing::{Admitted, append_long};
pub(crate) use key_mix::KeyMix;
pub(crate) use known_masters::KnownMasters;
pub(crate) use output::growing_reply_bytes_max;
pub use output::{HangUp, Output, whole_reply_bytes_max};
pub use queued::{Queued, QueuedList, offload_if_long};
pub use reply_locations::{Assembled, ReplyLocation, Rest, assemble, bytes_of};
pub use state::SyncOptions;
pub use state::{Flow, ReplyMode, Session};
pub use stream::{Accepted, ReadHalf, Stream};
pub use tracking::{NoticeSource, SessionTracking};
pub use transaction::{RemoteWatch, TRANSACTION_BYTES_MAX, Transaction, Watched};
