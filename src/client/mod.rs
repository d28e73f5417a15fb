//! Talking to a server as the operator's commands do: credentials, the connection, and progress bars.

mod access;
mod connection;
mod node_client;
pub mod progress;

pub use access::{Access, AccessError, AccessFlags};
pub use connection::{Connection, encoded};
pub use node_client::{ClientError, NodeClient, check_health};
pub use progress::say;
