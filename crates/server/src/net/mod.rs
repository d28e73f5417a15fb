//! Client sockets.
//!
//! `listener` accepts clients, and `connection` reads requests and writes replies. `size_limits` refuses a request by
//! the lengths that it announces. `simulated` is a connection without a socket, for the simulation.
//! `gateway` opens a connection for a request that came over HTTP.

mod connection;
mod gateway;
mod handshake;
mod input;
mod listener;
mod read_buffer;
#[cfg(debug_assertions)]
mod simulated;
mod size_limits;

pub use gateway::{GatewayConnection, GatewayError, GatewayPeer};
pub(super) use handshake::{REFUSAL_COUNT_MAX, refuse};
pub(super) use listener::{ACCEPT_PAUSE, tune};
pub use listener::{Listener, serve_again};
#[cfg(debug_assertions)]
pub use simulated::SimulatedConnection;
