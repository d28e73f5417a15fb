//! How long a blocking command may wait for memory, before its first attempt can run.
//!
//! § The timeout counts from the command's arrival, and covers that wait too. A command that could not run by then
//! takes nothing. It gets the reply for a timeout only if there was nothing to take, and OOM otherwise.

use std::time::Duration;

use kvorum_command::{Row, Timeout, Wait, parse_integer};
use kvorum_group::{BlockingRequest, Group};
use kvorum_keyspace::Lookup;
use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use tokio::time::Instant;

/// A command that has something to take may wait this long, whatever its timeout. A cache needs time to evict, and a
/// worker that polls with a short timeout would otherwise never get a large element.
const TAKING_WAIT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub struct BlockingDeadline {
    arrived: Instant,
    /// 0 for none, and for a malformed timeout, which the attempt refuses.
    pub timeout_ms: u64,
}

impl BlockingDeadline {
    /// For a command that has just arrived.
    pub fn new(row: &Row, args: &Args<'_>) -> Self {
        Self { arrived: Instant::now(), timeout_ms: timeout_ms_of(row, args).unwrap_or(0) }
    }

    pub fn timeout_at(self) -> Option<Instant> {
        self.arrived.checked_add(Duration::from_millis(self.timeout_ms)).filter(|_| self.timeout_ms > 0)
    }

    pub async fn times_out(self) {
        match self.timeout_at() {
            Some(at) => tokio::time::sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// Returns when the command must wait for memory no longer.
    pub async fn ends(self, group: &Group, request: &BlockingRequest) {
        self.times_out().await;
        if may_find(group, request) {
            tokio::time::sleep_until(self.arrived + TAKING_WAIT_MIN).await;
        }
    }
}

/// False if none of the keys exists that the command takes from.
pub fn may_find(group: &Group, request: &BlockingRequest) -> bool {
    let args = request.args.args();
    let time = group.time();
    // The keys of BLMOVE's second specification are its destination.
    let sources = request.target.row.key_specs.first().and_then(|spec| spec.positions(&args));
    sources.into_iter().flatten().filter_map(|position| args.get(position)).any(|key| {
        let is_missing = |bucket: &kvorum_keyspace::Bucket| matches!(bucket.peek(key, time), Lookup::Miss);
        group.keyspace().read_isolated(KeySlot::of_key(key), request.database, is_missing) != Some(true)
    })
}

/// The command itself states its timeout only when it runs. A debug build checks that the two agree.
fn timeout_ms_of(row: &Row, args: &Args<'_>) -> Option<u64> {
    let seconds = |index: usize| Wait::parse_seconds(args.get(index)?, Timestamp(0)).ok();
    match row.timeout()? {
        Timeout::First => seconds(1),
        Timeout::Last => seconds(args.len() - 1),
        Timeout::BlockOption => {
            let mut words = args.iter().skip(1);
            let mut timeout = None;
            while let Some(word) = words.next().filter(|word| !word.eq_ignore_ascii_case(b"streams")) {
                if word.eq_ignore_ascii_case(b"block") {
                    timeout = words.next();
                } else if word.eq_ignore_ascii_case(b"group") {
                    words.nth(1);
                }
            }
            u64::try_from(parse_integer(timeout?)?).ok()
        }
    }
}
