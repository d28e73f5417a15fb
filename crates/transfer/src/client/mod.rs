//! Talking to a server as the operator's commands do: credentials, the connection, and progress bars.

mod access;
mod connection;
mod health;
pub mod progress;

pub use access::{Access, AccessError, AccessFlags};
pub use connection::{ClientError, Connection, encoded};
pub use health::check_health;
pub(crate) use health::check_started;
pub(crate) use progress::is_confirmed;
pub use progress::say;
