//! Talking to a server as the operator's commands do: credentials, the connection, and progress bars.

mod access;
mod connection;
mod health;
pub mod progress;

pub use access::{Access, AccessError, AccessFlags};
pub(crate) use connection::encoded;
pub use connection::{ClientError, Connection};
pub use health::{check_health, check_started};
pub use progress::{is_confirmed, say};
