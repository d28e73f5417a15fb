//! Calls: single questions that a node asks another at its client port, to found a cluster, to join one, or to find
//! members that it has no link to. Operators know only client addresses, so these cannot use the peer port.
//!
//! `seal` defines the exchange, and `caller` and `callee` are its two sides.

mod callee;
mod caller;
mod seal;

pub(crate) use callee::WRONG_KEY;
pub use callee::{Call, Callee, Origin};
pub use caller::{Caller, NOT_KVORUM};
pub use seal::{Answer, Proof};
