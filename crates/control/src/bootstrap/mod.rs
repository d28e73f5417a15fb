//! How a node becomes a member of a cluster before any of its replicas runs.
//!
//! `formation` finds or founds a cluster, `join_requirements` checks that this node can join it, and `power_loss`
//! handles a start after which acknowledged entries may be missing. `damaged_tail` handles an unreadable end of the
//! log, by asking each other member's `log_witness`; both wait as a `waiting_member`. Meanwhile `early_port` serves the
//! client port with `early_answers`. `proxy_join` is how a proxy joins. All of them ask other nodes through `calls`.

mod calls;
pub mod damaged_tail;
mod early_answers;
mod early_port;
pub(crate) mod formation;
mod join_failure;
mod join_requirements;
mod log_witness;
pub mod power_loss;
mod proxy_join;
mod settings;
mod waiting_member;

pub(crate) use calls::WRONG_KEY;
pub use calls::{Answer, Call, Callee, Caller, Origin, Proof};
pub(crate) use early_answers::EarlyMember;
pub(crate) use early_port::EarlyPort;
pub use early_port::{EarlyClient, OpenPort};
pub(crate) use formation::Reporter;
pub use formation::{FormationError, Formed, Newcomer, form};
pub use join_failure::JoinFailure;
pub(crate) use join_requirements::{ASK_TERMS, Terms, check_spread, check_terms};
pub use log_witness::{LogQuestion, LogWitness, ReplicaStorage};
pub use proxy_join::{ProxyRequest, ProxyWelcome, join_as_proxy};
pub use settings::FormationConfig;
