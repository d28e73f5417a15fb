//! The fuzz targets that `tests/fuzz` calls, one function each. Outside input must be parsed or refused, without a
//! panic or unbounded memory.

use std::cell::Cell;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use kvorum_command::{ReadOutcome, Run, key_slot_of, op, parse_integer, table};
use kvorum_group::fuzzing::contents;
pub use kvorum_group::fuzzing::snapshot;
use kvorum_keyspace::types::bloom::BloomFilter;
use kvorum_keyspace::types::cuckoo::{self, CuckooFilter, Fingerprint};
use kvorum_keyspace::{Applied, Collection, HashSecret, Keyspace, MemberHasher, Position, SlotState, Time, ValueType};
use kvorum_protocol::slot::Slot;
use kvorum_protocol::{Args, Protocol, ReadLimits, Reply, RequestReader, Requests};
pub use kvorum_raft::fuzz_messages as messages;
pub use kvorum_raft::log::fuzzing::log;
use kvorum_runtime::clock::{Moment, Timestamp};
pub use kvorum_script::fuzzing::{cjson, cmsgpack, structs};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
/// What a value may grow to; SETRANGE would make 512 MB of a few bytes.
const OFFSET_MAX: i64 = 1 << 20;

/// A configuration file's text is taken or refused: as TOML, as a redis.conf that includes itself, and as a command
/// line with one word to a line. CONFIG REWRITE turns a file that loads into one that loads with the new value.
pub fn config(input: &[u8]) {
    const PASSWORD: &str = "a \"new\"\npassword";
    let Ok(text) = std::str::from_utf8(input) else { return };
    let load = |words: &[String], text: &str| kvorum_config::load(words, &|_| None, &|_| Ok(text.to_owned()));
    let _ = load(&text.lines().map(str::to_owned).collect::<Vec<_>>(), "");
    for name in ["kvorum.toml", "redis.conf"] {
        let words = [name.to_owned()];
        let Ok(loaded) = load(&words, text) else { continue };
        let table = kvorum_config::ConfigTable::new(&loaded.config);
        table.set(&[("requirepass", PASSWORD)]).expect("any text is a password");
        if let Ok(rewritten) = table.rewritten(text) {
            assert_eq!(load(&words, &rewritten).expect("it loaded before").config.requirepass.0, PASSWORD);
        }
    }
}

/// Bytes are refused, or read as a value that survives being written and read again.
pub fn rdb(input: &[u8]) {
    kvorum_keyspace::rdb::check_round_trip(input);
}

/// Bytes are refused, or read as an RDB file whose end every reader agrees on.
pub fn rdb_file(input: &[u8]) {
    kvorum_keyspace::rdb::file::check_any_bytes(input);
}

/// A path and a document are refused, or give the same matches in both stored forms.
pub fn json(input: &[u8]) {
    kvorum_command::check_json(input);
}

/// Lines are refused, or are an index's definition that survives being stored, or a search that runs.
pub fn query(input: &[u8]) {
    kvorum_search::check_query(input);
}

/// Bytes are refused, or are the header of a Bloom filter that keeps what it is given.
pub fn bloom(input: &[u8]) {
    let empty = Collection::new(ValueType::Bloom, MemberHasher::new(HashSecret([1; 4])));
    let Some(mut filter) = BloomFilter::from(empty).with_header(input) else { return };
    let added: Vec<_> = input.chunks(8).take(8).filter(|item| filter.add(item).is_ok()).collect();
    assert!(added.iter().all(|item| filter.contains(item)));
}

/// Bytes are refused, or begin with the header of a cuckoo filter that takes the rest as its first buckets, and then
/// keeps what it is given.
pub fn cuckoo(input: &[u8]) {
    let mut filter = CuckooFilter::from(Collection::new(ValueType::Cuckoo, MemberHasher::new(HashSecret([1; 4]))));
    let Some((header, rest)) = input.split_at_checked(cuckoo::HEADER_BYTES) else { return };
    let Some(()) = cuckoo::Header::decode(header).and_then(|header| filter.create(header)) else { return };
    filter.write_layer(0, 0, &rest[..rest.len().min(filter.header().layer_bytes(0))]);
    let items = input.chunks(8).take(8).map(Fingerprint::of);
    let added: Vec<_> = items.filter(|item| filter.insert(*item, &mut 0) == cuckoo::Insertion::Inserted).collect();
    filter.compact();
    assert!(added.iter().all(|item| filter.contains(*item)));
    assert!(added.first().is_none_or(|item| filter.remove(*item)));
}

/// A line is refused, or is a filter of time series that runs on any labels.
pub fn label_filter(input: &[u8]) {
    kvorum_command::check_label_filter(input);
}

/// A line is refused, or is a filter of VSIM that runs on any attributes.
pub fn vector_filter(input: &[u8]) {
    kvorum_command::check_vector_filter(input);
}

/// Bytes are refused, or read as the same commands of a followed Redis wherever they are cut or resumed.
pub fn redis_stream(input: &[u8]) {
    kvorum_transfer::check_any_stream(input);
}

/// Bytes are refused, or give users that survive being stored and saved: as rules with one word to a line, and as an
/// ACL file.
pub fn acl(input: &[u8]) {
    kvorum_command::acl::check_rules(input);
    kvorum_command::acl::check_file(input);
}

/// Bytes are refused, or read as HTTP requests whose responses are safe for a browser.
pub fn http(input: &[u8]) {
    crate::web::check_requests(input);
}

/// Bytes are refused, or are an expression of FT.AGGREGATE that can be evaluated within its limits.
pub fn expression(input: &[u8]) {
    kvorum_search::check_expression(input);
}

thread_local! {
    // A keyspace takes longer to make than an input to run.
    static REPLICAS: [Keyspace; 2] = [replica(), replica()];
    static ENTRY: Cell<u64> = const { Cell::new(0) };
}

/// Checks that any bytes decode as ops or are refused, and that clients' commands are planned into ops that apply
/// understands. A replica that gets all ops in one entry must give the same replies and data as a replica that gets
/// them one by one.
pub fn ops(input: &[u8]) {
    let mut raw = Bytes::copy_from_slice(input);
    while let Ok(Some(_)) = op::decode(&mut raw) {}

    let mut reader = RequestReader::new(ReadLimits { requests_max: 64, ..ReadLimits::default() });
    let mut requests = Requests::default();
    let _ = reader.decode(input, &mut requests);
    let index = ENTRY.get() + 1;
    ENTRY.set(index);
    REPLICAS.with(|[one_by_one, together]| {
        let mut entry = BytesMut::new();
        let mut answers = Reply::new(Protocol::Resp2);
        let mut again = Reply::new(Protocol::Resp2);
        for request in 0..requests.len() {
            let position = Position { index, op: request as u32 };
            entry.extend_from_slice(&run(&requests.get(request, input), one_by_one, position, &mut answers));
        }
        let mut entry = entry.freeze();
        let mut touched = BTreeSet::new();
        let mut op = 0;
        while let Some(next) = op::decode(&mut entry).expect("plan wrote it") {
            let applied = op::apply(&next, Position { index, op }, NOW, together, &mut again);
            assert_eq!(applied, Applied::Done(()));
            touched.insert(next.key_slot);
            op += 1;
        }
        assert_eq!(answers.buffer(), again.buffer());
        for key_slot in touched {
            assert_eq!(contents(one_by_one, key_slot), contents(together, key_slot));
            let last = Position { index, op: u32::MAX };
            [one_by_one, together].into_iter().for_each(|keyspace| keyspace.flush(key_slot, last));
        }
    });
}

fn replica() -> Keyspace {
    let keyspace = Keyspace::new(HashSecret([1; 4]));
    Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
    keyspace
}

/// Runs one command; returns the op it wrote.
fn run(args: &Args<'_>, keyspace: &Keyspace, position: Position, reply: &mut Reply) -> BytesMut {
    let mut written = BytesMut::new();
    let Ok(row) = table::resolve(args) else { return written };
    let Ok(Some(key_slot)) = key_slot_of(row, args) else { return written };
    let number = |word: &[u8]| parse_integer(word.strip_prefix(b"#").unwrap_or(word));
    let huge = |word: &[u8]| number(word).is_some_and(|number| number > OFFSET_MAX);
    match row.run {
        Run::Write { .. } | Run::Logged { .. } if !args.iter().any(huge) => {
            let (code, plan) = row.run.plan().expect("a write has a plan");
            if op::encode(&mut written, code, key_slot, |op| plan(args, Moment::at_wall(NOW), op)).is_ok() {
                let op = op::decode(&mut written.clone().freeze()).expect("plan wrote it").expect("one op");
                assert_eq!(op::apply(&op, position, NOW, keyspace, reply), Applied::Done(()));
            }
        }
        Run::Read(read) => {
            let time = Time::new(NOW, NOW);
            let answer = &mut Reply::new(Protocol::Resp2);
            match keyspace.read(key_slot, |bucket| read(args, bucket, time, answer)) {
                ReadOutcome::Done => (),
                ReadOutcome::Compute(job) => job.run(answer),
                ReadOutcome::Due => panic!("a read at the stamp is never Due"),
            }
        }
        Run::Write { .. } | Run::Logged { .. } | Run::Node(_) | Run::Container => (),
    }
    written
}
