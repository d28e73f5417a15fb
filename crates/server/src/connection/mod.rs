//! Client sockets.
//!
//! `listener` accepts clients, and `placement` chooses their workers. `lifetime` opens, moves and ends a connection,
//! while `serving` reads its requests and writes the replies. `size_limits` refuses a request by the lengths that it
//! announces. `gateway` opens a connection for a request that came over HTTP, and `simulated` is a connection without a
//! socket. `demotion` closes all connections when the cluster becomes a standby.

mod demotion;
mod gateway;
mod handshake;
mod input;
mod lifetime;
mod listener;
mod placement;
mod read_buffer;
mod serving;
#[cfg(debug_assertions)]
mod simulated;
mod size_limits;

pub use demotion::close_clients_on_demotion;
pub use gateway::{GatewayConnection, GatewayEnd, GatewayError, GatewayPeer};
pub(super) use handshake::{REFUSAL_COUNT_MAX, refuse};
pub(super) use listener::{ACCEPT_PAUSE, tune};
pub use listener::{Listener, serve_again};
#[cfg(debug_assertions)]
pub use simulated::SimulatedConnection;
