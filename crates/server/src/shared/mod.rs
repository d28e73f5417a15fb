//! [`Shared`], which owns the state of all services of a node.
//!
//! Only connections, the execution of requests and the commands see it. A service below them gets a struct with just
//! the parts that it uses (`services`, `diagnostics`). `parts` builds the state and samples its figures, and
//! `observing` connects it to the node's groups.

mod diagnostics;
mod observing;
mod parts;
mod services;

pub use diagnostics::Diagnostics;
pub use parts::{Meeting, Shared};
