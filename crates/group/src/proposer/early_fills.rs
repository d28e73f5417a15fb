//! Early fills: a cache acknowledges the SET of an absent key before its commit. Hot path.
//!
//! If such a *fill* is lost with its leader, the key is absent again, as if it had been evicted. No old value can come
//! back, because there was none. The acknowledged chunks gather in an entry, which is proposed ahead of any other.
//!
//! A chunk is early only if all its writes are fills, and its reads can be answered at once. Otherwise it is an
//! ordinary chunk.
//!
//! * § The key is absent from the applied data, and not merely due, under a lease that is confirmed afterwards.
//! * § The policy may evict the key. Protected keys are never early.
//! * § The chunk commutes with everything that is not applied yet, as in CURP (Park and Ousterhout, 2019). No op or
//!   ride-along read in flight touches a filled key, and no op touches a key that the chunk reads.
//! * § Nothing refuses a fill afterwards. It has its memory from the credit, and its entry's evictions only delay it. A
//!   slot's freeze, a seal and REPLICAOF are entries too, and so come behind it.
//! * § It is proposed under the leadership that acknowledged it, or never. It is not routed again, and it is given
//!   up only when that leadership ends.
//! * § No client tracks keys. A client-side cache may hold the key's miss, and its invalidation is sent at the commit.
//! * § A forwarded call's ticket and fence are checked before the acknowledgement, and never again.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{Outline, ReadOutcome, op};
use kvorum_keyspace::{Bucket, Lookup, Time};
use kvorum_protocol::{REPLY_BYTES_MAX, Replies};
use kvorum_runtime::planted::{self, Bug};
use tokio::time::{Instant, Sleep};

use crate::credit::Fitting;
use crate::memory::MemoryAccounts;
use crate::proposal::{Chunk, ChunkOutcome, Item, KeyHash, KeyHashes, Submission, Touched, Window, warm_reads};
use crate::proposer::admission::fitting_behind;
use crate::proposer::intake::Leadership;
use crate::proposer::round::{may_propose, time_of};
use crate::state_machine::GroupState;

/// How long fills gather. Most of an entry's cost is fixed, so a longer time is cheaper, but a failure loses more keys.
const GATHERING_TIME: Duration = Duration::from_millis(5);
/// While this many entries are in flight the fills go on gathering, which leaves the rest of the window to other
/// writes.
const IN_FLIGHT_MAX: usize = 2;
/// Limits on the gathered fills. They are due at half of either.
const OP_COUNT_MAX: u32 = 4096;
const BYTES_MAX: usize = 1 << 20;
/// A larger chunk is ordinary. Sending it takes about as long as waiting for it.
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// Limit on the bytes that the replies of one chunk copy.
const REPLIES_BYTES_MAX: usize = 1 << 20;

pub struct EarlyFills {
    state: Arc<GroupState>,
    memory: Arc<MemoryAccounts>,
    gathered: Option<Box<GatheredFills>>,
}

/// The acknowledged chunks that are not proposed yet.
pub struct GatheredFills {
    pub leadership: Arc<Leadership>,
    pub submissions: Vec<Submission>,
    pub fitting: Fitting,
    op_count: u32,
    bytes: usize,
    timer: Pin<Box<Sleep>>,
}

impl EarlyFills {
    pub fn new(state: Arc<GroupState>, memory: Arc<MemoryAccounts>) -> Self {
        Self { state, memory, gathered: None }
    }

    #[inline]
    pub fn gathered(&self) -> Option<&GatheredFills> {
        self.gathered.as_deref()
    }

    #[inline]
    pub fn take(&mut self) -> Option<Box<GatheredFills>> {
        self.gathered.take()
    }

    /// Returns when the gathered fills are due. Cancel-safe.
    pub async fn await_due(&mut self) {
        match &mut self.gathered {
            // The bug keeps due fills between two leaderships, and its caller must not spin meanwhile.
            Some(gathered) if planted::is(Bug::FillIsRerouted) && gathered.are_due() => std::future::pending().await,
            Some(gathered) => gathered.await_due().await,
            None => std::future::pending().await,
        }
    }

    /// A quick test that nearly all chunks of a store fail.
    #[inline]
    pub fn may_take(&self, chunk: &Chunk) -> bool {
        chunk.may_be_early && chunk.op_count > 0 && self.memory.has_early_fills()
    }

    /// Answers the submission and keeps its chunk, or else gives the submission back.
    pub fn acknowledge(&mut self, submission: Submission, leadership: &Arc<Leadership>) -> Option<Submission> {
        let state = self.state.clone();
        let time = time_of(&state);
        let answered = state.lease.get().and_then(|lease| {
            let keys =
                self.is_open_to(&submission, leadership).then(|| self.fills_of(&submission.chunk, leadership))??;
            // § A PAUSE op commutes with nothing while it is in flight, so the pause is asked after the window.
            (!state.is_paused() && self.are_absent(&submission.chunk, time)).then_some(())?;
            let first_fitting = self.fit(&submission.chunk, &leadership.window)?;
            let replies = self.answer(&submission.chunk, time)?;
            lease.confirm().then_some((keys, first_fitting, replies))
        });
        let Some((keys, first_fitting, (replies, ends))) = answered else { return Some(submission) };
        let Submission { mut chunk, outcome, .. } = submission;
        self.memory.credit.spend(chunk.op_bytes().len() as u64);
        state.metrics.early_fills.increment(keys.len() as u64);
        // The marker of a forwarded call needs the reads, for the other replicas.
        let call_outcome = match &chunk.mark {
            Some(mark) => {
                let count = chunk.items.iter().rposition(|item| matches!(item, Item::Op)).map_or(0, |last| last + 1);
                Some(state.outcomes.outcome_of(mark.note.clone(), &replies, &ends, count))
            }
            None => {
                chunk.drop_reads();
                None
            }
        };
        chunk.early = Some(Box::new(state.fills.enter(keys, call_outcome)));
        chunk.trace = None;
        chunk.memory_wait = None;
        if let Some(fitting) = first_fitting {
            self.gathered = Some(Box::new(GatheredFills::new(leadership.clone(), fitting)));
        }
        self.gathered.as_mut().expect("the first chunk has begun the entry").add(chunk);
        // The connection may be gone.
        let _ = outcome.send(ChunkOutcome::unapplied(replies, ends));
        None
    }

    fn is_open_to(&self, submission: &Submission, leadership: &Arc<Leadership>) -> bool {
        let state = &self.state;
        let chunk = &submission.chunk;
        let has_space = self.gathered().is_none_or(|gathered| {
            Arc::ptr_eq(&gathered.leadership, leadership)
                && gathered.op_count + chunk.op_count <= OP_COUNT_MAX
                && gathered.bytes + chunk.bytes() <= BYTES_MAX
        });
        has_space
            && chunk.bytes() <= CHUNK_BYTES_MAX
            && !chunk.has_long_read
            && !submission.is_abandoned()
            && !state.reporter.has_trackers()
            && !state.is_following()
            && !state.is_short_of_space()
            && !state.keyspace.is_in_wide_entry()
            // The direct path answers at once anyway.
            && state.next_direct_id(leadership.leader).is_none()
            && may_propose(state, leadership.leader, chunk)
    }

    /// The keys of the chunk's writes, if they are all fills of keys that may be evicted, and the chunk commutes.
    fn fills_of(&self, chunk: &Chunk, leadership: &Leadership) -> Option<KeyHashes> {
        let (policy, list) = self.memory.policy_and_list();
        policy.filter(|policy| !policy.is_volatile)?;
        let mut ops = Outline::all(chunk.op_bytes());
        let mut filled = KeyHashes::new();
        let mut read = smallvec::SmallVec::<KeyHash, 32>::new();
        for item in &chunk.items {
            match item {
                Item::Op => {
                    let key =
                        ops.next()?.filled_key().filter(|key| list.is_empty() || list.is_cache(chunk.database, key));
                    filled.push(key.map(KeyHash::of).filter(|key| !filled.contains(key))?);
                }
                Item::Read { target, args, .. } => {
                    for key in target.read_keys(&args.args())?.map(KeyHash::of) {
                        read.push(Some(key).filter(|key| !filled.contains(key))?);
                    }
                }
                Item::Silent | Item::Evaluated(_) | Item::TrackingNotice(_) | Item::Deferred => return None,
            }
        }
        let commutes_with = |touched: &Touched| {
            !filled.iter().any(|key| touched.writes(*key) || touched.reads(*key))
                && !read.iter().any(|key| touched.writes(*key))
        };
        // § An entry leaves the window, and a fill the table, only behind its effect. So both are asked before the
        // data.
        let commutes = leadership.window.all(|entry| entry.touched.as_ref().is_some_and(commutes_with))
            || planted::is(Bug::FillIgnoresEntries);
        (commutes && !filled.iter().chain(&read).any(|key| self.state.fills.has(*key))).then_some(filled)
    }

    fn are_absent(&self, chunk: &Chunk, time: Time) -> bool {
        let keyspace = &self.state.keyspace;
        op::warm_first(chunk.op_bytes(), keyspace);
        warm_reads(&chunk.items, keyspace, chunk.database);
        Outline::all(chunk.op_bytes()).all(|op| {
            let is_absent = |bucket: &Bucket| {
                op.filled_key().is_some_and(|key| matches!(bucket.peek(key, time), Lookup::Miss))
                    || planted::is(Bug::OverwriteIsEarly)
            };
            keyspace.read_isolated(op.header.key_slot, op.header.database, is_absent) == Some(true)
        })
    }

    /// `None` unless the chunk fits the credit beside the gathered fills. Returns a fitting if there are none yet.
    fn fit(&mut self, chunk: &Chunk, window: &Window) -> Option<Option<Fitting>> {
        let state = &self.state;
        let mut fresh = fitting_behind(window, state.present_level(), self.memory.headroom(state.id));
        // Writers have to be paced, or to wait in line.
        if fresh.headroom.is_low {
            return None;
        }
        match &mut self.gathered {
            Some(gathered) => {
                gathered.fitting.headroom = fresh.headroom;
                gathered.fitting.try_add(chunk.op_bytes(), &state.keyspace).then_some(None)
            }
            None => fresh.try_add(chunk.op_bytes(), &state.keyspace).then_some(Some(fresh)),
        }
    }

    /// The chunk's replies and their ends. `None` if a read needs the log, or takes long.
    fn answer(&self, chunk: &Chunk, time: Time) -> Option<(Replies, Vec<u32>)> {
        let mut reply = self.state.outcomes.new_reply(chunk.protocol);
        let mut ends = Vec::with_capacity(chunk.items.len());
        for item in &chunk.items {
            if let Item::Read { target, args, marking } = item {
                let time = Time { marking: *marking, ..time };
                let outcome =
                    target.read_on_worker(&args.args(), &self.state.keyspace, chunk.database, time, &mut reply);
                matches!(outcome, Some(ReadOutcome::Done)).then_some(())?;
            } else {
                reply.ok();
            }
            if reply.is_discarded() || reply.len() > REPLIES_BYTES_MAX || reply.total_len() > REPLY_BYTES_MAX {
                return None;
            }
            ends.push(reply.len() as u32);
        }
        Some((reply.into_replies(), ends))
    }
}

impl GatheredFills {
    fn new(leadership: Arc<Leadership>, fitting: Fitting) -> Self {
        let timer = Box::pin(tokio::time::sleep(GATHERING_TIME));
        Self { leadership, submissions: Vec::new(), fitting, op_count: 0, bytes: 0, timer }
    }

    fn add(&mut self, chunk: Chunk) {
        self.op_count += chunk.op_count;
        self.bytes += chunk.bytes();
        self.submissions.push(Submission::unanswered(chunk));
    }

    /// Whether the fills should be proposed although nothing else waits.
    pub fn are_due(&self) -> bool {
        self.has_gathered() && self.leadership.window.in_flight().0 < IN_FLIGHT_MAX
    }

    /// § The time may have run out since the caller's last look, and no entry need be in flight to end a wait then.
    async fn await_due(&mut self) {
        if !self.has_gathered() {
            self.timer.as_mut().await;
        }
        while self.leadership.window.in_flight().0 >= IN_FLIGHT_MAX {
            self.leadership.window.freed().await;
        }
    }

    fn has_gathered(&self) -> bool {
        self.op_count >= OP_COUNT_MAX / 2 || self.bytes >= BYTES_MAX / 2 || self.timer.deadline() <= Instant::now()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;
    use kvorum_raft::LeaderId;

    use super::*;
    use crate::credit::{Headroom, Spare};
    use crate::proposal::InFlight;

    #[tokio::test(start_paused = true)]
    async fn fills_are_due_when_their_time_has_passed_and_the_window_has_space() {
        let leadership = Arc::new(Leadership::new(LeaderId { term: 1, node_id: 1 }));
        let window = leadership.window.clone();
        let mut fills = GatheredFills::new(leadership, fitting_behind(&window, 0, Headroom::local(Spare::default())));
        assert!(poll!(pin!(fills.await_due())).is_pending() && !fills.are_due());
        tokio::time::advance(GATHERING_TIME).await;
        assert!(poll!(pin!(fills.await_due())).is_ready() && fills.are_due());

        let [first, _second] = [1, 2].map(|seq| window.enter(InFlight { seq, ..InFlight::default() }));
        let mut due = pin!(fills.await_due());
        assert!(poll!(&mut due).is_pending());
        drop(first);
        assert!(poll!(due).is_ready());
    }
}
