//! Whatever changes or replaces the data, an index that admits a search equals a scan of the keyspace.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_command::op::{self, EntryFacts};
use kvorum_command::{OpRuns, Target, key_slots_of, table};
use kvorum_keyspace::types::hash::Hash;
use kvorum_keyspace::types::json::Document;
use kvorum_keyspace::{
    DIRTY_KEYS_MAX, DefragmentCursor, Delta, Dice, Encoded, Entry, HashSecret, Keyspace, Lookup, Position, Relocation,
    Scratch, SlotState, Time, Value, ValueType,
};
use kvorum_protocol::slot::{KeySlot, Slot, SlotSet};
use kvorum_protocol::{OwnedArgs, Reply};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_runtime::ledger::Ledger;
use kvorum_search::{Allowance, Budget, Definition, Index, Request, SearchError};
use kvorum_topology::LATEST_LEVEL;

use super::cut::Attempt;
use super::indexes::Indexes;
use super::*;

const HASHES: IndexId = IndexId(1);
const DOCUMENTS: IndexId = IndexId(2);
const ALL: IndexId = IndexId(3);
const SCHEMAS: [(IndexId, &str); 3] = [
    (HASHES, "hashes PREFIX 2 h: h:{a} SCHEMA t TAG n NUMERIC"),
    (DOCUMENTS, "documents ON JSON PREFIX 2 h: j: SCHEMA $.t AS t TAG"),
    (ALL, "all SCHEMA t TAG"),
];
const TAGS: [&str; 3] = ["{a}", "{b}", "{c}"];
const AMPLE: BackfillLimit = BackfillLimit::Bytes(u64::MAX);

/// Keys with their fields.
type Found = BTreeMap<Bytes, Vec<(Bytes, Bytes)>>;

struct Replica {
    keyspace: Keyspace,
    index: u64,
    stamp: Timestamp,
    definitions: Definitions,
    cutter: Cutter,
    indexes: Arc<Indexes>,
}

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

fn key_slots() -> [KeySlot; 3] {
    TAGS.map(|tag| KeySlot::of_key(tag.as_bytes()))
}

/// Applies the requests, each in its database, as one entry.
fn apply(keyspace: &Keyspace, index: u64, stamp: Timestamp, requests: &[(u8, String)]) {
    let mut batch = BytesMut::new();
    for (database, request) in requests {
        let request = OwnedArgs::from_words(&words(request));
        let row = table::resolve(&request.args()).expect("the command exists");
        let key_slots = key_slots_of(row, &request.args()).expect("it has keys");
        let target = Target { row, key_slot: key_slots[0], is_joint: key_slots.len() > 1 };
        let planned = op::encode(&mut batch, target.code().expect("it is a write"), target.key_slot, |op| {
            op.set_database(*database);
            target.plan(&request.args(), Moment::at_wall(stamp), op)
        });
        planned.expect("the request is valid");
    }
    let mut ops = batch.freeze();
    let mut runs = OpRuns::default();
    let mut position = Position { index, op: 0 };
    runs.allow_until(u32::MAX);
    while let Some(op) = op::decode(&mut ops).expect("the batch is sound") {
        let entry = EntryFacts { stamp, offset: ClockOffset::NONE, seq: index, level: LATEST_LEVEL, op_shift: 0 };
        let mut reply = Reply::discard();
        if !runs.apply(&op, &ops, position, entry, keyspace, &mut reply) {
            let _ = op::apply(&op, position, stamp, keyspace, &mut reply);
        }
        position.op += 1;
    }
}

impl Replica {
    fn new() -> Self {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        key_slots().iter().for_each(|key_slot| keyspace.set_state(key_slot.slot(), SlotState::Owned));
        let (cutter, indexes) = Default::default();
        Self { keyspace, index: 0, stamp: Timestamp(1000), definitions: Definitions::new(), cutter, indexes }
    }

    fn with_index(id: IndexId) -> Self {
        let mut replica = Self::new();
        replica.toggle(id);
        replica.catch_up(AMPLE);
        replica
    }

    fn toggle(&mut self, id: IndexId) {
        if self.definitions.remove(&id).is_none() {
            let schema = BTreeMap::from(SCHEMAS)[&id];
            self.definitions.insert(id, Arc::new(Definition::parse(&words(schema)).expect("the schema is valid")));
        }
    }

    fn next_position(&mut self) -> Position {
        self.index += 1;
        Position { index: self.index, op: 0 }
    }

    fn write(&mut self, requests: impl IntoIterator<Item = impl Into<String>>) {
        let requests: Vec<_> = requests.into_iter().map(|request| (0, request.into())).collect();
        let index = self.next_position().index;
        apply(&self.keyspace, index, self.stamp, &requests);
    }

    fn cut(&mut self, allowance: BackfillLimit) -> bool {
        self.cut_with(allowance, &MemoryBudget::new(&Arc::default()))
    }

    /// Takes a cut on a node that has only `bytes` left.
    fn cut_within(&mut self, bytes: usize) {
        let memory = MemoryBudget::new(&Arc::new(Ledger::new(1, None)));
        memory.spend(kvorum_runtime::ledger::ASKED_BYTES_MIN as usize - bytes).expect("so much needs no grant");
        self.cut_with(AMPLE, &memory);
    }

    fn cut_with(&mut self, allowance: BackfillLimit, memory: &MemoryBudget) -> bool {
        let cut = self.cutter.take(&self.keyspace, &self.definitions, self.stamp, allowance);
        let has_more = cut.has_more;
        let was_postponed = cut.parts.iter().any(|part| part.attempt != Attempt::First);
        if self.indexes.is_changed_by(&cut) {
            let entered = self.indexes.enter(cut, memory, memory.spent_bytes() + 500);
            self.cutter.note_entered(entered);
        }
        has_more || was_postponed
    }

    /// Runs `work` while a query has the index. Does nothing if a search would have to wait.
    fn during_query(&mut self, id: IndexId, work: impl FnOnce(&mut Self)) {
        let indexes = self.indexes.clone();
        let need = self.need();
        let _ = indexes.read(&[id], &need, |_: &[&Index<KeyContent>], _: &SlotSet| work(self));
    }

    /// Replaces the index of all keys by one with a further field, as FT.ALTER does.
    fn alter(&mut self) -> Option<IndexId> {
        let old = *self.definitions.keys().next_back().filter(|id| **id > DOCUMENTS)?;
        let id = IndexId(old.0 + 1);
        let former = self.definitions.remove(&old)?;
        let added = format!("SCHEMA ADD t AS t{} TAG", id.0);
        self.definitions.insert(id, Arc::new(former.with_fields(&words(&added)).expect("the field is valid")));
        Some(id)
    }

    fn catch_up(&mut self, allowance: BackfillLimit) {
        while self.cut(allowance) {}
    }

    fn need(&self) -> Need {
        Need { mark_count: self.keyspace.mark_count(), clock: self.stamp, slots: SlotSet::ALL, fields: Fields::Filled }
    }

    fn lack(&self, id: IndexId) -> Option<Lack> {
        self.indexes.lack(&[id], &self.need())
    }

    /// `None` if a search that begins now would have to wait.
    fn search(&self, id: IndexId, query: &str) -> Option<(SlotSet, Found)> {
        let request = format!("{query} LIMIT 0 100000 DIALECT 2");
        let request = Request::parse(&self.definitions[&id], &words(&request)).expect("the query is valid");
        let search = |indexes: &[&Index<KeyContent>], slots: &SlotSet| {
            let part = indexes[0]
                .search(&request, slots, &Budget { is_over: &|| false, memory: &kvorum_search::Unlimited })
                .expect("it has no limit");
            assert_eq!(part.total, part.rows.len() as u64);
            part.rows.into_iter().map(|row| (row.key, row.fields)).collect()
        };
        self.indexes.read(&[id], &self.need(), search).ok()
    }

    fn scan(&self, id: IndexId) -> Found {
        let fields_of = |entry: Entry<'_>| match (entry.value_type(), id == DOCUMENTS) {
            (ValueType::Json, true) => {
                Some(vec![("$".into(), Document::from(entry.collection()?).root().to_text().into())])
            }
            (ValueType::Hash, false) => {
                let hash = Hash::from(entry.collection()?);
                let live = hash.iter().filter(|field| !field.is_due(self.stamp));
                let fields: Vec<(Bytes, Bytes)> =
                    live.map(|field| (field.name.to_vec().into(), field.value.to_vec().into())).collect();
                (id != HASHES || !fields.contains(&("n".into(), "unfit".into()))).then_some(fields)
            }
            (_, _) => None,
        };
        let keys = key_slots().into_iter().flat_map(|key_slot| self.keyspace.list_slot(key_slot, usize::MAX));
        let found = keys.filter(|key| self.definitions[&id].covers(key)).filter_map(|key| {
            let fields = self.keyspace.read_owned(KeySlot::of_key(&key), 0, |bucket| {
                match bucket.peek(&key, Time::new(self.stamp, self.stamp)) {
                    Lookup::Hit(entry) => fields_of(entry),
                    Lookup::Miss | Lookup::Due => None,
                }
            });
            Some((key, fields??))
        });
        found.collect()
    }

    /// Compares the index with the keys, unless a search would have to wait. Returns how many documents were compared.
    fn compare(&self, id: IndexId, context: &str) -> Option<usize> {
        let (slots, found) = self.search(id, "*")?;
        let mut scanned = self.scan(id);
        assert_eq!(slots, Slot::all().filter(|slot| self.keyspace.owns(*slot)).collect(), "{context}");
        assert_eq!(found, scanned, "{context}");
        assert_eq!(self.indexes.status(id)?.stats.documents, found.len() as u64, "{context}");
        let is_red = |(name, value): &(Bytes, Bytes)| {
            (name == "t" && value == "red") || (name == "$" && value.starts_with(br#"{"t":"red""#))
        };
        scanned.retain(|_, fields| fields.iter().any(is_red));
        assert_eq!(self.search(id, "@t:{red}")?.1, scanned, "{context}");
        let is_filled = self.indexes.lack(&[id], &Need { fields: Fields::All, ..self.need() }).is_none();
        if is_filled && id > ALL {
            assert_eq!(self.search(id, &format!("@t{}:{{red}}", id.0))?.1, scanned, "{context}");
        }
        Some(found.len())
    }

    /// As the leader runs a transaction: evaluated on a scratch keyspace, and then applied.
    fn evaluate(&mut self, requests: &[(u8, String)]) {
        let mut scratch = Scratch::new(&self.keyspace);
        scratch.begin_entry(u64::MAX);
        let mut keys = requests.iter().flat_map(|(_, request)| words(request)).filter(|word| word.contains(&b':'));
        if keys.all(|key| key.starts_with(b"{") || scratch.load(&self.keyspace, key).is_ok()) {
            let mark_count = self.keyspace.mark_count();
            apply(scratch.keyspace(), u64::MAX, self.stamp, requests);
            assert_eq!(self.keyspace.mark_count(), mark_count, "the scratch keyspace marks nothing");
            let index = self.next_position().index;
            apply(&self.keyspace, index, self.stamp, requests);
        }
    }

    /// Takes a step of a slot's move: it freezes, comes back, or is replaced by data that is staged page by page.
    fn move_slot(&mut self, key_slot: KeySlot, dice: &mut Dice) {
        let slot = key_slot.slot();
        if self.keyspace.owns(slot) {
            return self.keyspace.set_state(slot, SlotState::Absent);
        }
        if dice.below(2) == 0 {
            let mut delta = Delta::new(None, self.keyspace.export(key_slot));
            let mut is_done = false;
            let position = self.next_position();
            self.keyspace.clear_slot(slot, position);
            while !is_done {
                self.cut(AMPLE);
                let mut page = Vec::new();
                let position = self.next_position();
                is_done = delta.encode_into(&mut page, 4096) == Encoded::All;
                self.keyspace.stage(slot, position, &page).expect("the page is sound");
            }
        }
        self.keyspace.set_state(slot, SlotState::Owned);
    }

    fn snapshot(&self) -> Vec<Vec<u8>> {
        let mut pieces = Vec::new();
        for mut export in key_slots().map(|key_slot| self.keyspace.export(key_slot)) {
            let mut piece = Vec::new();
            while export.encode_into(&mut piece) {
                pieces.push(std::mem::take(&mut piece));
            }
        }
        pieces
    }

    fn load(&self, pieces: &[Vec<u8>]) {
        self.keyspace.clear_for_import();
        pieces.iter().for_each(|piece| self.keyspace.import(piece).expect("the piece is sound"));
        key_slots().iter().for_each(|key_slot| self.keyspace.set_state(key_slot.slot(), SlotState::Owned));
    }

    fn change_at_random(&mut self, dice: &mut Dice, snapshot: &mut Vec<Vec<u8>>) {
        let key_slot = key_slots()[dice.below(3)];
        let position = self.next_position();
        let absent = key_slots().into_iter().find(|key_slot| !self.keyspace.owns(key_slot.slot()));
        match dice.below(200) {
            0 => self.keyspace.flush(key_slot, position),
            1 => self.keyspace.flush_database(key_slot, dice.below(2) as u8, position),
            2..4 => drop(self.keyspace.apply(key_slot, position, |bucket| bucket.swap_databases([1, 0]))),
            4..6 => self.move_slot(key_slot, dice),
            6..26 => absent.into_iter().for_each(|key_slot| self.move_slot(key_slot, dice)),
            26 => self.load(&std::mem::replace(snapshot, self.snapshot())),
            27 => {
                let mut cursor = DefragmentCursor::default();
                let mut relocation = Relocation::default();
                while self.keyspace.defragment(&mut cursor, &mut relocation) {}
            }
            28..31 => {
                let id = SCHEMAS[dice.below(3)].0;
                self.toggle(
                    *self.definitions.keys().next_back().filter(|last| id == ALL && **last > ALL).unwrap_or(&id),
                );
                self.cut(BackfillLimit::Bytes(1));
            }
            31..33 => self.keyspace.set_expiry_suspended(!self.keyspace.is_expiry_suspended()),
            33..35 => drop(self.alter()),
            35..55 => self.stamp.0 += dice.below(8) as i64,
            55..85 => self.evaluate(&draw_requests(dice)),
            _ => apply(&self.keyspace, position.index, self.stamp, &draw_requests(dice)),
        }
    }
}

fn draw_requests(dice: &mut Dice) -> Vec<(u8, String)> {
    let mut draw_key = || format!("{}:{}{}", ["h", "h", "j", "x"][dice.below(4)], TAGS[dice.below(3)], dice.below(4));
    let key = draw_key();
    let other = draw_key();
    let database = u8::from(dice.below(10) == 0);
    let draw = |_| {
        let tag = ["red", "blue"][dice.below(2)];
        let ms = 1 + dice.below(30);
        let field = ["t", "n"][dice.below(2)];
        let padding = "p".repeat([1, 1, 300, 5000][dice.below(4)]);
        let request = match dice.below(24) {
            0..6 => format!("HSET {key} t {tag}"),
            6..8 => format!("HSET {key} n {ms} padding {padding}"),
            8 => format!("HSET {key} n unfit"),
            9 => format!("HDEL {key} {field}"),
            10..13 => format!("HPEXPIRE {key} {ms} FIELDS 1 {field}"),
            13 => format!("PEXPIRE {key} {ms}"),
            14 => format!("PERSIST {key}"),
            15..18 => format!(r#"JSON.SET {key} $ {{"t":"{tag}","padding":"{padding}"}}"#),
            18 => format!(r#"JSON.SET {key} $.t "{tag}""#),
            19 => format!("RENAME {key} {other}"),
            20 if key != other => format!("COPY {key} {other} REPLACE"),
            21 => format!("MOVE {key} {}", 1 - database),
            22 => format!("DEL {other}"),
            _ => format!("SET {other} string PX {ms}"),
        };
        (database, request)
    };
    let requests: Vec<_> = (0..4).map(draw).collect();
    requests[dice.below(4)..].to_vec()
}

#[test]
#[ignore = "long"]
fn after_any_changes_an_index_that_admits_a_search_equals_a_scan() {
    let seed_count = if std::env::var_os("KVORUM_TEST_LONG").is_some() { 100 } else { 3 };
    for seed in 0..seed_count {
        let mut replica = Replica::new();
        let mut dice = Dice::new(seed);
        let mut snapshot = Vec::new();
        let mut compared = 0;
        SCHEMAS.iter().for_each(|(id, _)| replica.toggle(*id));
        for step in 0..1500 {
            replica.change_at_random(&mut dice, &mut snapshot);
            let context = format!("seed {seed}, step {step}");
            let kind = dice.below(8);
            match kind {
                0 => replica.catch_up(AMPLE),
                1..4 => drop(
                    replica.cut([BackfillLimit::Bytes(1), BackfillLimit::Bytes(500), BackfillLimit::Awaited][kind - 1]),
                ),
                4 => replica.cut_within(dice.below(3000)),
                5 if step % 4 == 0 => {
                    replica.during_query(*replica.definitions.keys().next_back().unwrap_or(&ALL), |replica| {
                        for allowance in [BackfillLimit::Bytes(1), AMPLE] {
                            replica.change_at_random(&mut dice, &mut snapshot);
                            replica.cut(allowance);
                        }
                    })
                }
                _ => (),
            }
            for id in replica.definitions.keys() {
                let count = replica.compare(*id, &context);
                assert!(count.is_some() || kind != 0, "{context}: a search waits for {:?}", replica.lack(*id));
                compared += count.unwrap_or(0);
            }
        }
        assert!(compared > 1000, "seed {seed} compared only {compared} documents");
    }
}

#[test]
fn a_slow_query_holds_up_only_its_own_index_and_in_the_end_its_writers() {
    let mut replica = Replica::with_index(HASHES);
    replica.toggle(DOCUMENTS);
    replica.catch_up(AMPLE);
    replica.during_query(HASHES, |replica| {
        for count in [1, BACKLOG_KEYS_MAX] {
            assert!(replica.cutter.overdue(usize::MAX).is_empty());
            replica.write((0..count).map(|number| format!("HSET h:{{a}}{number} t red")));
            replica.write([format!(r#"JSON.SET j:{{a}} $ {{"t":"{count}"}}"#)]);
            replica.cut(AMPLE);
            assert_eq!((replica.lack(HASHES), replica.compare(DOCUMENTS, "beside")), (Some(Lack::Cut), Some(1)));
        }
        assert_eq!(replica.cutter.overdue(usize::MAX), [replica.definitions[&HASHES].clone()]);
        assert_eq!(
            replica.indexes.lack(&[HASHES, DOCUMENTS], &Need { mark_count: 0, ..replica.need() }),
            Some(Lack::Cut)
        );
    });
    replica.catch_up(AMPLE);
    assert_eq!(replica.compare(HASHES, "afterwards"), Some(BACKLOG_KEYS_MAX));
    assert!(replica.cutter.overdue(usize::MAX).is_empty());
}

#[test]
#[ignore = "long"]
fn changes_of_very_many_keys_during_a_slow_query_hold_up_no_other_index_and_need_no_rebuild() {
    let mut replica = Replica::with_index(HASHES);
    replica.toggle(DOCUMENTS);
    replica.catch_up(AMPLE);
    let count = 7 * BACKLOG_KEYS_MAX;
    replica.during_query(HASHES, |replica| {
        for first in (0..count).step_by(BACKLOG_KEYS_MAX) {
            replica.write((first..first + BACKLOG_KEYS_MAX).map(|number| format!("HSET h:{{a}}{number} t red")));
            replica.cut(AMPLE);
        }
        assert_eq!((replica.compare(DOCUMENTS, "beside"), replica.cutter.overdue(usize::MAX).len()), (Some(0), 1));
        assert!(replica.keyspace.index_backlog().holds_up_defragmentation());
    });
    // No backfill is needed, and no search sees only some of the changes.
    while replica.cut(BackfillLimit::Awaited) {
        assert!(replica.lack(HASHES).is_some());
    }
    assert!(!replica.keyspace.index_backlog().holds_up_defragmentation());
    assert_eq!(replica.compare(HASHES, "afterwards"), Some(count));
}

#[test]
fn an_index_that_is_altered_during_a_query_keeps_its_documents_and_gets_a_turn_to_fill() {
    let mut replica = Replica::with_index(ALL);
    replica.write((0..100).map(|number| format!("HSET h:{{a}}{number} t red")));
    replica.catch_up(AMPLE);
    replica.during_query(ALL, |replica| {
        replica.write(["HSET h:{b} t red"]);
        replica.cut(AMPLE);
        replica.alter();
        replica.cut(AMPLE);
    });
    let id = IndexId(ALL.0 + 1);
    for _ in 0..2 {
        replica.cut(BackfillLimit::Awaited);
    }
    assert_eq!(replica.compare(id, "before it is filled"), Some(101));
    replica.during_query(id, |replica| {
        assert!(replica.cut(BackfillLimit::Bytes(1)) && replica.lack(id) == Some(Lack::Cut))
    });
    let cut_count = (1..50).find(|_| replica.cut(BackfillLimit::Bytes(1)) && replica.lack(id).is_none());
    assert_eq!((cut_count, replica.compare(id, "after a turn")), (Some(32), Some(101)));
    replica.catch_up(AMPLE);
    assert_eq!(replica.search(id, "@t4:{red}").expect("it is filled").1.len(), 101);
}

#[test]
fn an_altered_index_answers_for_its_old_fields_while_the_new_one_is_filled() {
    let mut replica = Replica::with_index(ALL);
    replica.write(["HSET h:{a} t red", "HSET h:{b} t red", "HSET h:{c} t red"]);
    replica.catch_up(AMPLE);
    let id = replica.alter().expect("there is an index");
    replica.write(["HSET h:{a} t blue", "DEL h:{b}", "HSET h:{b}2 t red"]);
    replica.cut(BackfillLimit::Awaited);
    assert_eq!(replica.compare(id, "while it is filled"), Some(3));
    let request = Request::parse(&replica.definitions[&id], &words("@t4:{red}")).expect("the query is valid");
    let search = |indexes: &[&Index<KeyContent>], slots: &SlotSet| {
        indexes[0].search(&request, slots, &Budget { is_over: &|| false, memory: &kvorum_search::Unlimited })
    };
    assert!(matches!(replica.indexes.read(&[id], &replica.need(), search), Ok((_, Err(SearchError::Unfilled)))));
    assert_eq!(replica.indexes.lack(&[id], &Need { fields: Fields::All, ..replica.need() }), Some(Lack::Backfill));
    replica.catch_up(AMPLE);
    assert_eq!(replica.search(id, "@t4:{red}").expect("it is filled").1.len(), 2);
}

#[test]
fn a_key_that_is_due_by_the_clock_alone_needs_a_stamp() {
    let mut replica = Replica::with_index(HASHES);
    replica.write(["HSET h:{a} t red", "PEXPIRE h:{a} 10"]);
    assert_eq!(replica.lack(HASHES), Some(Lack::Cut));
    replica.catch_up(AMPLE);
    let at = Timestamp(1010);
    let marks = replica.keyspace.mark_count();
    let lack_at = |replica: &Replica, clock| replica.indexes.lack(&[HASHES], &Need { clock, ..replica.need() });
    assert_eq!([Timestamp(1009), at].map(|clock| lack_at(&replica, clock)), [None, Some(Lack::Stamp(at))]);
    replica.stamp = at;
    assert_eq!(replica.lack(HASHES), Some(Lack::Stamp(at)), "the stamp has risen without a mark");
    replica.catch_up(AMPLE);
    assert_eq!((replica.compare(HASHES, "expired"), replica.keyspace.mark_count()), (Some(0), marks));
}

#[test]
fn a_backfill_without_free_memory_pauses_and_goes_on_later() {
    let mut replica = Replica::new();
    replica.write(["HSET h:{a} t red", "HSET h:{b} t red"]);
    [HASHES, DOCUMENTS].into_iter().for_each(|id| replica.toggle(id));
    for allowance in [BackfillLimit::Awaited, BackfillLimit::Only(DOCUMENTS, 1)] {
        replica.catch_up(allowance);
        assert_eq!(
            [HASHES, DOCUMENTS].map(|id| replica.lack(id)),
            [Some(Lack::Backfill), None],
            "no documents need no room"
        );
    }
    replica.catch_up(BackfillLimit::Bytes(1));
    assert_eq!(replica.compare(HASHES, "resumed"), Some(2));
}

#[test]
fn a_backfill_tells_how_much_memory_it_still_needs() {
    let mut replica = Replica::new();
    replica.write((0..4000).map(|number| format!("HSET h:{{a}}{number} t red n {number}")));
    replica.toggle(HASHES);
    replica.cut(AMPLE);
    let expected = replica.indexes.bytes() + replica.indexes.bytes_to_come(|_| true);
    replica.catch_up(AMPLE);
    let bytes = replica.indexes.bytes();
    assert!((bytes * 3 / 4..bytes * 2).contains(&expected), "{expected} bytes were expected of {bytes}");
    assert_eq!(replica.indexes.bytes_to_come(|_| true), 0);
}

#[test]
fn too_many_dirty_keys_make_their_bucket_stale() {
    let mut replica = Replica::with_index(HASHES);
    let position = replica.next_position();
    let _ = replica.keyspace.apply(key_slots()[0], position, |bucket| {
        for number in 0..DIRTY_KEYS_MAX {
            bucket.insert(format!("h:{{a}}{number}").as_bytes(), Value::Slice(b"v"), None);
        }
    });
    replica.write(["HSET h:{a} t red", "HSET h:{b} t red"]);
    assert_eq!(replica.keyspace.index_backlog().key_count, DIRTY_KEYS_MAX);
    assert!(replica.cut(AMPLE), "one cut does not look at so many keys");
    replica.catch_up(AMPLE);
    assert_eq!(replica.compare(HASHES, "overflowed"), Some(2));
}

#[test]
fn only_owned_keys_of_database_0_with_a_prefix_are_marked() {
    let mut replica = Replica::with_index(HASHES);
    apply(&replica.keyspace, 1, replica.stamp, &[(1, "HSET h:{a} t red".into()), (0, "HSET i:{a} t red".into())]);
    replica.index = 1;
    assert_eq!(replica.keyspace.mark_count(), 0);
    replica.write(["HSET h:{a} t red"]);
    replica.keyspace.read(key_slots()[0], |bucket| {
        let Lookup::Hit(entry) = bucket.peek(b"h:{a}", Time::new(replica.stamp, replica.stamp)) else { panic!() };
        Entry::detach(&[entry]).clear();
    });
    assert_eq!(replica.keyspace.mark_count(), 1, "a detached bucket marks nothing");
    replica.toggle(HASHES);
    replica.catch_up(AMPLE);
    replica.write(["HSET h:{a} t blue"]);
    assert_eq!((replica.keyspace.mark_count(), replica.indexes.bytes()), (1, 0), "the last index was dropped");
}

#[test]
fn json_values_are_shown_as_redis_shows_them() {
    let mut replica = Replica::with_index(DOCUMENTS);
    replica.write([r#"JSON.SET j:{a} $ {"t":["red","x"],"s":"a\"b","b":true,"n":1.5,"z":null}"#]);
    replica.catch_up(AMPLE);
    let (_, found) = replica.search(DOCUMENTS, "@t:{x} RETURN 7 t $.s $.b $.n $.z $.none s").expect("it has caught up");
    let shown = [("t", r#"["red","x"]"#), ("$.s", "a\"b"), ("$.b", "1"), ("$.n", "1.5")];
    assert_eq!(found[&b"j:{a}"[..]], shown.map(|(name, value)| (Bytes::from(name), Bytes::from(value))));
}

#[test]
fn a_document_without_memory_leaves_nothing_behind_and_comes_back() {
    let mut replica = Replica::with_index(HASHES);
    let empty_bytes = replica.indexes.bytes();
    replica.write(["HSET h:{a} t blue n 1"]);
    replica.catch_up(AMPLE);
    replica.write([format!("HSET h:{{a}} n 2 t {}", ["red"; 2000].join(","))]);
    replica.cut_within(10_000);
    assert_eq!((replica.lack(HASHES), replica.indexes.bytes()), (Some(Lack::Backfill), empty_bytes));
    replica.catch_up(AMPLE);
    assert_eq!(replica.search(HASHES, "@t:{red}").expect("it has caught up").1.len(), 1);
}

#[test]
fn an_index_that_has_no_memory_for_a_removal_is_built_anew() {
    let mut replica = Replica::with_index(HASHES);
    replica.write([format!("HSET h:{{a}} t {}", "X".repeat(1 << 20)), "HSET h:{b} t red".to_owned()]);
    replica.catch_up(AMPLE);
    replica.write(["DEL h:{a}"]);
    replica.cut_within(0);
    assert_eq!((replica.lack(HASHES), replica.indexes.bytes()), (Some(Lack::Cut), 0));
    replica.catch_up(AMPLE);
    assert_eq!(replica.compare(HASHES, "rebuilt"), Some(1));
}
