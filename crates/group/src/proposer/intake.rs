//! What the leadership task tells the proposer.

use std::sync::Arc;

use kvorum_raft::LeaderId;

use crate::proposal::Window;

/// This replica's leadership as the proposer needs it.
#[derive(Debug)]
pub struct Leadership {
    pub leader: LeaderId,
    pub(super) window: Arc<Window>,
}

impl Leadership {
    pub fn new(leader: LeaderId) -> Self {
        Self { leader, window: Arc::default() }
    }
}

/// The leadership task's instruction to the proposer.
#[derive(Debug, Clone)]
pub enum Intake {
    /// Not the leader: whatever arrives is re-routed at once.
    Closed,
    /// A transfer is under way: submissions wait in the queue for its end.
    Paused,
    Open(Arc<Leadership>),
}
