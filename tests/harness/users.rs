//! ACL users of the tests.

use super::requests::check;
use super::{Connection, Node};

pub const NO_KEY: &str = "NOPERM No permissions to access a key";

/// A connection of a user whose password is `sesame`.
pub fn log_in(node: &Node, user: &str) -> Connection {
    let mut connection = node.connect();
    check(&mut connection, &[(&format!("AUTH {user} sesame"), "OK")]);
    connection
}
