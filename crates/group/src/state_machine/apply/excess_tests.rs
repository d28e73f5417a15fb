//! Entries that allocate more than their ops do alone. All of that memory is in their bounds, or is set aside.

use std::sync::{Arc, Weak};

use kvorum_command::{Copies, Forecast, Precision, Target};
use kvorum_keyspace::{HashSecret, Keyspace, Marking, Scratch, SlotState};
use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{ClockOffset, Moment};
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::meter::Span;
use kvorum_topology::{GroupId, LATEST_LEVEL, ReplicaId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::*;
use crate::credit::{Fitting, Headroom, Spare, load_keys};
use crate::outcomes::CallTicket;
use crate::proposal::{Chunk, ChunkOutcome, Submission};
use crate::state_machine::observer::{Observation, Observer, ObserverCell, ReportedEntry, Reporter};

const FACTS: EntryFacts =
    EntryFacts { stamp: Timestamp(1), offset: ClockOffset::NONE, seq: 1, level: LATEST_LEVEL, op_shift: 0 };
const MB: usize = 1 << 20;

/// A leader whose keys all have the hash tag `{k}`.
struct Leader {
    state: GroupState,
    index: u64,
}

/// What one entry has taken.
#[derive(Debug)]
struct Taken {
    net_bytes: u64,
    bound_bytes: u64,
    excess_bytes: u64,
    job_count: usize,
}

/// Keeps all observations, as the mailbox of a client that does not read.
#[derive(Default)]
struct Hoarder(Mutex<Vec<Observation>>);

impl Observer for Hoarder {
    fn is_interested(&self) -> bool {
        true
    }

    fn observe(&self, observations: Vec<Observation>) {
        self.0.lock().extend(observations);
    }
}

impl Leader {
    /// Begins with the data that these requests leave.
    fn with(requests: &[String]) -> Self {
        let state = GroupState::new(GroupId(1), ReplicaId(1), 7, Keyspace::new(HashSecret([1; 4])), None);
        state.keyspace.set_state(key_slot().slot(), SlotState::Owned);
        let mut leader = Self { state, index: 0 };
        leader.apply(chunk_of(requests));
        leader
    }

    fn apply(&mut self, chunk: Chunk) -> Taken {
        let mut fitting = new_fitting();
        assert!(fitting.try_add(chunk.op_bytes(), &self.state.keyspace));
        self.apply_within(chunk, fitting.worst_case.bytes())
    }

    /// Like [`Self::apply`], with the bound that a script's evaluation finds.
    fn apply_evaluated(&mut self, chunk: Chunk) -> Taken {
        let keyspace = &self.state.keyspace;
        let mut fitting = new_fitting();
        let mut scratch = Scratch::new(keyspace);
        let mut ops = Bytes::copy_from_slice(chunk.op_bytes());
        for number in 0..chunk.op_count {
            let (op, position) = (op::decode(&mut ops).unwrap().unwrap(), Position { index: u64::MAX, op: number });
            load_keys(&mut scratch, keyspace, Outline::of(&op)).unwrap();
            fitting.limit_kept(&scratch);
            assert!(fitting.try_add_next(Outline::of(&op), scratch.keyspace()));
            let _ = op::apply_or_wait(&op, position, FACTS, scratch.keyspace(), &mut Reply::discard(), &mut None);
        }
        drop(scratch);
        self.apply_within(chunk, fitting.worst_case.bytes())
    }

    fn apply_within(&mut self, mut chunk: Chunk, bound_bytes: u64) -> Taken {
        self.index += 1;
        let ops = Bytes::copy_from_slice(chunk.op_bytes());
        let (sender, mut outcome) = oneshot::channel();
        drop(chunk.take_ops());
        let mut run = EntryRun::new(&self.state, self.index, FACTS, ops.clone());
        let log_id = kvorum_raft::LogId::new(kvorum_raft::LeaderId { term: 1, node_id: 1 }, self.index);
        let reported = ReportedEntry { log_id, level: FACTS.level, is_own: true };
        run.report = self.state.reporter.begin_entry(&self.state.keyspace, reported);
        run.memory = EntryMemory::begin(bound_bytes);
        let span = Span::begin();
        run.answer(Submission::new(chunk, sender)).unwrap();
        let net_bytes = span.net_bytes();
        let excess_bytes = run.memory.excess_bytes();
        let Ok(ChunkOutcome::Replied { jobs, .. }) = outcome.try_recv() else { panic!("no replies") };
        Taken { net_bytes, bound_bytes, excess_bytes, job_count: jobs.len() }
    }

    /// A holder of all values.
    fn clone_values(&self) -> Scratch {
        let mut holder = Scratch::new(&self.state.keyspace);
        holder.load_key_slot(&self.state.keyspace, key_slot()).unwrap();
        holder
    }
}

fn key_slot() -> KeySlot {
    KeySlot::of_key(b"k")
}

fn new_fitting() -> Fitting {
    let spare = Spare::new(&Ledger::new(64 << 30, None).measure(), 0, 1);
    Fitting::new(Forecast::new(LATEST_LEVEL, []), Headroom::local(spare))
}

/// A word `*n` stands for `n` bytes.
fn chunk_of(requests: &[String]) -> Chunk {
    let mut chunk = Chunk::at_level(Protocol::Resp2, LATEST_LEVEL);
    let expand =
        |word: &str| word.strip_prefix('*').map_or(word.to_owned(), |bytes| "v".repeat(bytes.parse().unwrap()));
    for request in requests {
        let args = OwnedArgs::from_words(&request.split(' ').map(expand).collect::<Vec<_>>());
        let target = Target { row: table::resolve(&args.args()).unwrap(), key_slot: key_slot(), is_joint: false };
        match target.code() {
            Some(_) => chunk.push_write(target, &args.args(), Moment::at_wall(FACTS.stamp)).unwrap(),
            None => chunk.push_targeted_read(target, args, Marking::default()),
        }
    }
    chunk
}

/// Repeats the requests, which have semicolons between them. `#` stands for the number of the repetition.
fn repeated(count: usize, requests: &str) -> Vec<String> {
    let of_number = |number: usize| requests.split("; ").map(move |request| request.replace('#', &number.to_string()));
    (0..count).flat_map(of_number).collect()
}

/// The entry has taken more than its bound, and all of that is covered otherwise.
#[track_caller]
fn check_set_aside(taken: &Taken) {
    assert!(taken.net_bytes > taken.bound_bytes && taken.excess_bytes == 0, "{taken:?}");
}

/// The entry has kept at least `bytes`, and its bound includes them.
#[track_caller]
fn check_bounded(taken: &Taken, bytes: usize) {
    assert!((bytes as u64..=taken.bound_bytes).contains(&taken.net_bytes), "{taken:?}");
}

#[test]
fn memory_that_nothing_covers_is_an_excess() {
    let taken = Leader::with(&[]).apply_within(chunk_of(&repeated(1, "RPUSH {k} *1000000")), 0);
    assert!((1_000_000..1_001_000).contains(&taken.excess_bytes), "{taken:?}");
}

#[test]
fn the_outcome_of_a_forwarded_call_is_set_aside() {
    let mut chunk = chunk_of(&repeated(1, "GET {k}; INCR {k}count"));
    chunk.mark(Some(CallTicket::example(1, 1, 0)), Bytes::new);
    chunk.make_marker(0);
    check_set_aside(&Leader::with(&repeated(1, "SET {k} *3000000")).apply(chunk));
}

#[test]
fn large_strings_that_are_made_for_a_reply_count_as_the_reply() {
    let items: String = (0..7000).map(|number| format!(" {number}")).collect();
    for (stored, read) in [
        ("CF.RESERVE {k} 30000; CF.ADD {k} a".to_owned(), "CF.SCANDUMP {k} 1"),
        ("BF.RESERVE {k} 0.01 30000".to_owned(), "BF.SCANDUMP {k} 1"),
        (format!("RPUSH {{k}}{}", &items[..30_000]), "DUMP {k}"),
        (format!("JSON.SET {{k}} $ [{}]", items[1..30_000].trim().replace(' ', ",")), "JSON.GET {k}"),
    ] {
        let chunk = chunk_of(&repeated(10, read));
        let taken = Leader::with(&repeated(1, &stored)).apply_within(chunk, 4 << 10);
        assert!(taken.net_bytes > 160_000 && taken.excess_bytes == 0, "{read}: {taken:?}");
    }
}

#[test]
fn reports_to_listeners_are_set_aside() {
    let hoarder = Arc::new(Hoarder::default());
    let cell = ObserverCell::default();
    let key = format!("{{k}}#{}", "k".repeat(1000));
    let mut leader = Leader::with(&repeated(1000, &format!("SET {key} v")));
    cell.set(Arc::downgrade(&hoarder) as Weak<dyn Observer>).unwrap();
    leader.state.reporter = Reporter::new(cell, leader.state.id, None);
    let chunk = chunk_of(&repeated(1000, &format!("SET {key} w")));
    check_set_aside(&leader.apply_within(chunk, 64 << 10));
}

#[test]
fn copies_and_old_versions_of_held_values_are_set_aside() {
    for (stored, change) in [
        (repeated(1000, "RPUSH {k} *1000"), repeated(1000, "LSET {k} # *999")),
        (repeated(400, "HSET {k}# a *60 b *60 c *60 d *60"), repeated(400, "HDEL {k}# a")),
        (repeated(400, "SET {k}# *3000"), repeated(400, "EXPIRE {k}# 100")),
        (repeated(20, "RPUSH {k} *100000"), repeated(20, "LMOVE {k} {k} LEFT RIGHT")),
        (repeated(20, "SETRANGE {k}# 0 *100000"), repeated(20, "SETBIT {k}# 0 1")),
        (repeated(20, "SET {k}# *100000"), repeated(20, "SET {k}# *100000")),
        (repeated(20, "RPUSH {k}# *100000"), repeated(20, "DEL {k}#; RPUSH {k}# *100000")),
    ] {
        let mut leader = Leader::with(&stored);
        let _holder = leader.clone_values();
        check_set_aside(&leader.apply_within(chunk_of(&change), 32 << 10));
    }
}

#[test]
fn the_notes_of_captures_and_indexes_are_set_aside() {
    let mut leader = Leader::with(&repeated(2000, "SET {k}# *200"));
    leader.state.keyspace.set_indexed_prefixes(vec![Bytes::new()]);
    let _capture = leader.state.keyspace.begin_snapshot_of_now().park();
    check_set_aside(&leader.apply_within(chunk_of(&repeated(2000, "SET {k}# *200")), 32 << 10));
}

#[test]
fn the_bound_on_copies_includes_long_elements_that_are_rewritten() {
    for (stored, change) in
        [("RPUSH {k} *100000", "LMOVE {k} {k} LEFT RIGHT"), ("HSET {k} # *100000", "HEXPIRE {k} 100 FIELDS 1 #")]
    {
        let mut leader = Leader::with(&repeated(20, stored));
        let chunk = chunk_of(&repeated(20, change));
        let _holder = leader.clone_values();
        let copies = Copies::of(Outline::all(chunk.op_bytes()), &leader.state.keyspace, FACTS.stamp, Precision::Quick);
        assert!(copies.bytes() >= 2_000_000 && leader.apply(chunk).net_bytes >= 2_000_000, "{change}");
    }
}

#[test]
fn reads_between_writes_hold_versions_only_while_memory_is_spare() {
    let mut leader = Leader::with(&repeated(400, "RPUSH {k} *1000"));
    let requests = repeated(400, "LPOS {k} missing; LSET {k} 0 *1000");
    let taken = leader.apply_within(chunk_of(&requests), 0);
    assert!(taken.job_count == 400 && taken.net_bytes > 1 << 20, "{taken:?}");
    leader.state.keyspace.set_spare_bytes(100_000);
    let taken = leader.apply_within(chunk_of(&requests), 0);
    assert!((1..100).contains(&taken.job_count) && taken.net_bytes < 200_000, "{taken:?}");
}

#[test]
fn the_bound_includes_the_dense_sketches_that_short_requests_leave() {
    let elements = |count: usize| (0..count).map(|number| format!(" e{number}")).collect::<String>();
    let dense = repeated(1, "PFADD {k} a; PFDEBUG TODENSE {k}");
    check_bounded(&Leader::with(&dense).apply(chunk_of(&repeated(200, "PFMERGE {k}# {k}"))), 2 * MB);
    let sparse = repeated(200, "PFADD {k}# a");
    check_bounded(&Leader::with(&sparse).apply(chunk_of(&repeated(200, "PFDEBUG TODENSE {k}#"))), 2 * MB);

    // Each of these sketches is a few elements short of turning dense.
    let mut leader = Leader::with(&repeated(1, &format!("PFADD {{k}}{}", elements(1500))));
    let is_sparse = |leader: &Leader| leader.state.keyspace.stored_bytes(b"{k}", 0) < 12_000;
    let mut count = 1500;
    while is_sparse(&leader) {
        leader.apply(chunk_of(&repeated(1, &format!("COPY {{k}} {{k}}full REPLACE; PFADD {{k}} e{count}"))));
        count += 1;
    }
    leader.apply(chunk_of(&repeated(200, "COPY {k}full {k}#")));
    check_bounded(&leader.apply(chunk_of(&repeated(200, &format!("PFADD {{k}}# e{}", count - 1)))), MB);
}

#[test]
fn the_bound_includes_the_first_edit_of_a_dense_sketch() {
    // A header, and then registers of which none is set.
    let dense = format!("HYLL{}", "\0".repeat(12 + 12_288));
    let mut leader = Leader::with(&repeated(200, &format!("SET {{k}}# {dense}")));
    let taken = leader.apply(chunk_of(&repeated(200, "PFADD {k}# a")));
    check_bounded(&taken, 2 * MB);
    assert!(leader.apply(chunk_of(&repeated(200, "PFADD {k}# b"))).bound_bytes < taken.bound_bytes / 4);
}

#[test]
fn the_bound_of_a_filter_does_not_count_on_that_of_an_earlier_entry() {
    let add = |name: &str| {
        let items: String = (0..1000).map(|number| format!(" {name}{number}")).collect();
        chunk_of(&[format!("BF.MADD {{k}}{items}")])
    };
    let mut leader = Leader::with(&repeated(1, "BF.RESERVE {k} 0.01 1000 EXPANSION 1500"));
    let mut first = new_fitting();
    let mut second = new_fitting();
    // Ten requests for the same items might have filled the second layer, but they only fill the first.
    assert!((0..10).all(|_| first.try_add(add("a").op_bytes(), &leader.state.keyspace)));
    leader.apply(add("a"));
    second.forecast = Forecast::new(LATEST_LEVEL, [Arc::new(first.forecast.into_effects())]);
    assert!(second.try_add(add("b").op_bytes(), &leader.state.keyspace));
    check_bounded(&leader.apply_within(add("b"), second.worst_case.bytes()), MB);
}

#[test]
fn the_bound_includes_the_op_that_one_value_of_an_mset_keeps() {
    let requests = repeated(1, "MSET {k}a *5000000 {k}b *3000000 {k}c *3000000; SET {k}d *1000000; DEL {k}e");
    check_bounded(&Leader::with(&[]).apply(chunk_of(&requests)), 17 * MB);
    check_bounded(&Leader::with(&[]).apply_evaluated(chunk_of(&requests)), 17 * MB);
}

#[test]
#[ignore = "ci"]
fn ci_the_bound_includes_long_strings_only_if_they_are_copied_out_of_their_entry() {
    for requests in ["SET {k}a *17000000; SET {k}b *2000000", "SET {k}b *2000000; SET {k}a *17000000"] {
        check_bounded(&Leader::with(&[]).apply(chunk_of(&repeated(1, requests))), 18 * MB);
        check_bounded(&Leader::with(&[]).apply_evaluated(chunk_of(&repeated(1, requests))), 18 * MB);
    }
    let taken = Leader::with(&[]).apply_evaluated(chunk_of(&repeated(1, "SET {k}a *17000000; SET {k}b v")));
    assert!(taken.bound_bytes < 2 << 20 && taken.excess_bytes == 0, "{taken:?}");
}

#[test]
fn the_bound_of_a_script_includes_edits_that_add_no_data() {
    let edits: Vec<_> = (0..20).map(|piece| format!("SETRANGE {{k}} {} x", piece << 17)).collect();
    for stored in ["SET {k} *3000000", "SETRANGE {k} 3000000 x"] {
        check_bounded(&Leader::with(&repeated(1, stored)).apply_evaluated(chunk_of(&edits)), 2 * MB);
    }
}

#[test]
fn the_bound_of_a_script_does_not_count_on_freeing_strings_that_may_be_spilled() {
    let requests = repeated(100, "SET {k}# *20000");
    let mut leader = Leader::with(&requests);
    assert!(leader.apply_evaluated(chunk_of(&requests)).bound_bytes < 1 << 20);
    leader.state.keyspace.set_any_replica_spills(true);
    assert!(leader.apply_evaluated(chunk_of(&requests)).bound_bytes > 2_000_000);
}
