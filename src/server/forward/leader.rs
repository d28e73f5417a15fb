//! One question to the leader of a group.

use std::sync::Arc;

use tokio::time::Instant;

use crate::cluster::GroupId;
use crate::protocol::Args;
use crate::raft::Route;
use crate::server::client::Session;
pub use crate::server::per_group::AtLeader;
use crate::server::per_group::answer_for_group;
use crate::server::state::Shared;

/// Makes one attempt to run [`answer_for_group`] at the group's leader, and waits for a leader until `give_up`. Only
/// groups that this node leads are reached.
pub async fn ask_leader(
    shared: &Arc<Shared>,
    session: &mut Session,
    group: GroupId,
    args: &Args<'_>,
    _is_write: bool,
    give_up: Instant,
) -> AtLeader {
    let mut changes = shared.replication.changes();
    loop {
        match shared.replication.route_group(group) {
            Route::Local(group) => return answer_for_group(shared, session, &group, args).await,
            Route::Moved(..) | Route::Down => return AtLeader::NotDone,
            Route::Park => (),
        }
        if !matches!(tokio::time::timeout_at(give_up, changes.changed()).await, Ok(Ok(()))) {
            return AtLeader::NotDone;
        }
    }
}
