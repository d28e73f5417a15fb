//! Client sockets.
//!
//! `listener` accepts clients, and `connection` reads requests and writes replies. `simulated` is a connection without
//! a socket, for the simulation.

mod connection;
mod listener;
#[cfg(test)]
mod simulated;

pub use listener::{Listener, serve_again};
#[cfg(test)]
pub use simulated::SimulatedConnection;
