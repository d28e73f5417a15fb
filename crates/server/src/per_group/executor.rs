//! The parts of a node that a command needs to run at the leaders of its groups.

use std::sync::Arc;

use crate::access::Access;
use crate::clients::ReplyLimits;
use crate::forward::Forwarder;
use crate::local_node::LocalNode;
use crate::search::Searches;

/// The service that runs one command, or one group's part of it, wherever its leader is.
#[derive(Debug, Clone, Copy)]
pub struct Executor<'a> {
    pub(crate) local: &'a LocalNode,
    pub(crate) forwarder: Forwarder<'a>,
    /// A command that has waited is checked against its user's rules again.
    pub(crate) access: Access<'a>,
    pub(crate) limits: ReplyLimits<'a>,
    pub(crate) searches: &'a Arc<Searches>,
}
