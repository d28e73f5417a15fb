//! What every command that a node answers itself is given to work with.

use std::sync::Arc;

use kvorum_protocol::Reply;

use crate::client::Session;
use crate::state::Shared;

/// The version whose behaviour clients may count on; the node's own is printed beside it.
pub const REDIS_VERSION: &str = "7.4.0";

/// What a command may look at and change.
#[derive(Debug)]
pub struct CommandContext<'a> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub reply: &'a mut Reply,
}
