//! What every command that a node answers itself is given to work with.

use std::sync::Arc;

use kvorum_protocol::Reply;

use crate::session::Session;
use crate::shared::Shared;

/// The version of Redis that a node announces, unless the setting `redis-version` names another.
pub const REDIS_VERSION: &str = kvorum_config::DEFAULT_REDIS_VERSION;

/// What a command may look at and change.
#[derive(Debug)]
pub struct CommandContext<'a> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub reply: &'a mut Reply,
}
