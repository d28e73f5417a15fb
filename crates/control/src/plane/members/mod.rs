//! Nodes that join, leave, move or come back.
//!
//! | subject | files |
//! |---|---|
//! | adding and removing servers | `joins`, `meeting`, `removal` |
//! | a lone node at a member's address | `claims` |
//! | listing proxies | `roster` |
//! | recording that a majority was down | `outages` |
//! | the number of groups | `group_count` |
//! | nodes at another address, and copies of a node | `addresses`, `copies` |
//! | what changed while this node was away | `membership_discovery`, `ended_groups` |
//! | replicas that have lost entries, or their memory | `rollback`, `recovery` |

mod addresses;
mod claims;
mod copies;
mod ended_groups;
mod group_count;
mod handle;
mod joins;
mod meeting;
mod membership_discovery;
mod outages;
mod recovery;
mod removal;
mod rollback;
mod roster;

pub use claims::{CLAIM, CLAIM_WAIT};
pub use copies::check_no_copy;
pub(super) use copies::inquire_at;
pub(super) use handle::Members;
pub use meeting::{ADMITS, join_other};
pub(super) use recovery::Recovery;
pub use recovery::ReplicaReport;
