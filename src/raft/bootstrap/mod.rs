//! How a node becomes a member of a cluster before any of its replicas runs.
//!
//! `formation` finds or founds a cluster, `join_requirements` checks that this node can join it, and `power_loss`
//! handles a start after which acknowledged entries may be missing. Meanwhile `early_answers` serves the client port.

mod early_answers;
pub mod formation;
mod join_requirements;
pub mod power_loss;
mod settings;

pub use formation::{FormationError, Formed, Newcomer, form};
pub(super) use formation::{JoinFailure, Reporter};
pub use join_requirements::{ASK_TERMS, Terms, check_terms};
pub use settings::FormationConfig;
