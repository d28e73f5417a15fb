//! Makes DEBUG DIGEST cover the whole cluster.

use std::time::Duration;

use kvorum_command::WireError;
use tokio::time::Instant;

use crate::per_group::asking::ask_once;
use crate::per_group::executor::Executor;
use crate::per_group::progress::{Durability, Progress};
use crate::per_group::question::Question;
use crate::session::Session;

const APPLIED_POLL: Duration = Duration::from_millis(2);
/// A digest visits every key.
const DIGEST_WAIT_MAX: Duration = Duration::from_secs(600);

/// Returns the sum of the digests of the groups that have no replica on this node.
///
/// The caller adds those of the local replicas, so that comparing two nodes still compares their own copies. Each of
/// those is given time to apply what its leader has; one that has no leader counts as it is.
pub async fn digest_elsewhere(executor: &Executor<'_>, session: &mut Session) -> Result<u64, WireError> {
    let topology = executor.local.control.replicas.topology();
    let wait = executor.local.config.park_time_max();
    let mut sum = 0u64;
    for id in topology.groups_in_use() {
        let question = Question::Progress(None, Durability::Acknowledged);
        let progress: Option<Progress> = ask_once(executor, session, id, question, wait).await;
        if let Some(group) = executor.local.control.replicas.group(id) {
            let give_up = Instant::now() + wait;
            while progress.is_some_and(|progress| group.applied_index() < progress.index) && Instant::now() < give_up {
                tokio::time::sleep(APPLIED_POLL).await;
            }
        } else {
            progress.ok_or(WireError::ClusterDown)?;
            let digest: Option<u64> = ask_once(executor, session, id, Question::Digest, DIGEST_WAIT_MAX).await;
            sum = sum.wrapping_add(digest.ok_or(WireError::ClusterDown)?.rotate_left(id.0));
        }
    }
    Ok(sum)
}
