//! Stores how long a leader may still rely on this node's promise not to vote after a restart. That is the longest
//! election timeout under which the node may have made the promise.
//!
//! § A leader's lease rests on its followers' answers, and lasts as long as their timeout was when they answered. A
//! node that restarts with a shorter `election-timeout-max-ms` must therefore not vote until the old timeout has
//! passed. So the timeout is kept in a file. A longer value is stored before the node answers under it, and a shorter
//! value only after the longer one has run out.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use kvorum_topology::ReplicaId;

use crate::disk::{is_full, named, replace_file};
use crate::types::Vote;

const FILE_NAME: &str = "election-timeout-ms";

/// Returns the longer of `timeout` and the stored timeout, and stores it durably.
pub fn renew(directory: &Path, timeout: Duration) -> io::Result<Duration> {
    let before = read(directory)?;
    if before.unwrap_or_default() < timeout {
        match keep(directory, timeout) {
            // No earlier timeout is stored, and a node must be able to start on a full disk.
            Err(error) if before.is_none() && is_full(&error) => {
                tracing::warn!(%error, "the election timeout cannot be kept: after a start with a shorter one this node may vote too soon");
            }
            kept => kept?,
        }
    }
    Ok(before.unwrap_or_default().max(timeout))
}

/// How long a restarted node must not vote. This outlasts any lease that rests on an answer from before the restart.
pub fn wait_after_restart(promised: Duration) -> Duration {
    promised.mul_f32(1.2)
}

/// The election timeouts that decide how long a restarted replica waits.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// What `renew` has returned.
    pub promised: Duration,
    /// The maximum election timeout that the replica runs with now.
    pub current: Duration,
}

/// How long after the process's start openraft may be started for replica `own`, whose stored vote is `vote`.
///
/// § The replica must not vote before `wait_after_restart`. If it followed an elected leader, openraft refuses votes
/// for one election timeout from its own start, as if it had just had a heartbeat. The replica takes entries meanwhile.
pub fn start_delay(own: ReplicaId, vote: Option<Vote>, Timeouts { promised, current }: Timeouts) -> Duration {
    match vote {
        None => Duration::ZERO,
        Some(vote) if vote.committed && vote.leader_id.node_id != own.0 => {
            wait_after_restart(promised).saturating_sub(current)
        }
        Some(_) => wait_after_restart(promised),
    }
}

/// Stores `timeout` as the longest promise that this node has outstanding.
pub fn keep(directory: &Path, timeout: Duration) -> io::Result<()> {
    replace_file(&directory.join(FILE_NAME), &[format!("{}\n", timeout.as_millis()).as_bytes()])
}

fn read(directory: &Path) -> io::Result<Option<Duration>> {
    let path = directory.join(FILE_NAME);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(named(&path, &error)),
    };
    let damaged = |_| {
        let text = format!(
            "{} is damaged: write the election-timeout-max-ms that this node was last run with into it",
            path.display()
        );
        io::Error::new(io::ErrorKind::InvalidData, text)
    };
    text.trim().parse().map(Duration::from_millis).map(Some).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_timeout_is_kept_only_when_the_longer_one_is_over() {
        let directory = tempfile::tempdir().expect("a directory");
        let [short, long] = [400, 4000].map(Duration::from_millis);
        let start = |timeout| renew(directory.path(), timeout).expect("is kept");
        assert_eq!([start(short), start(long), start(short), start(short)], [short, long, long, long]);
        keep(directory.path(), short).expect("is kept");
        assert_eq!(start(short), short);
        fs::write(directory.path().join(FILE_NAME), "soon").expect("writes");
        let error = renew(directory.path(), short).expect_err("refused").to_string();
        assert!(error.contains(FILE_NAME) && error.contains("damaged"), "{error}");
    }

    #[test]
    fn only_a_follower_starts_before_its_promise_has_run_out() {
        let [short, long] = [400, 4000].map(Duration::from_millis);
        let delay = |vote, promised| start_delay(ReplicaId(1), vote, Timeouts { promised, current: short });
        for promised in [short, long] {
            let whole = wait_after_restart(promised);
            assert_eq!(delay(None, promised), Duration::ZERO);
            assert_eq!(delay(Some(Vote::new_committed(3, 2)), promised) + short, whole);
            assert_eq!(delay(Some(Vote::new(3, 2)), promised), whole, "it voted for a candidate");
            assert_eq!(delay(Some(Vote::new_committed(3, 1)), promised), whole, "it led");
        }
    }
}
