//! Entries of earlier releases do what they did then. Each case of `Formerly` that a command asks for is applied at the
//! last level at which it held, and at the next.

use bytes::BytesMut;
use kvorum_keyspace::{HashSecret, Keyspace, Position, SlotState, Time};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_protocol::{OwnedArgs, Protocol, Reply};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_runtime::feature::Formerly;

use crate::op::{self, EntryFacts};
use crate::{Target, key_slot_of, table};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
/// In all requests `#` stands for a hash tag.
const SETUP: [&str; 9] = [
    "SET #text a",
    "GEOADD #places 1 1 a",
    "XGROUP CREATE #stream g 0 MKSTREAM",
    "XADD #stream 1 f v",
    "XADD #stream 2 f v",
    "XCLAIM #stream g c 0 1 2 FORCE RETRYCOUNT 9223372036854775807",
    r#"JSON.SET #document $ [{"name":"É"}]"#,
    "TS.CREATE #series",
    "HSET #fields f v",
];

struct Replica {
    keyspace: Keyspace,
    position: Position,
    level: u16,
}

impl Replica {
    fn at(level: u16) -> Self {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        let mut replica = Self { keyspace, position: Position { index: 0, op: 0 }, level: level.max(4) };
        for line in SETUP {
            assert!(!replica.say(line).starts_with('-'), "{line}");
        }
        Self { level, ..replica }
    }

    fn say(&mut self, line: &str) -> String {
        let line = line.replace('#', "{t}");
        let reply = self.run(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        String::from_utf8_lossy(&reply).replace("\r\n", " ")
    }

    fn run(&mut self, words: &[&[u8]]) -> BytesMut {
        let request = OwnedArgs::from_words(words);
        let args = request.args();
        let row = table::resolve(&args).expect("it is a command");
        let key_slot = key_slot_of(row, &args).ok().flatten();
        let target = Target { row, key_slot: key_slot.unwrap_or(KeySlot::of_key(b"t")), is_joint: key_slot.is_none() };
        let mut reply = Reply::new(Protocol::Resp2);
        let Some(code) = target.code() else {
            assert!(target.read(&args, &self.keyspace, 0, Time::new(NOW, NOW), &mut reply).is_some());
            return reply.into_bytes();
        };
        let mut batch = BytesMut::new();
        op::encode(&mut batch, code, target.key_slot, |op| target.plan(&args, Moment::at_wall(NOW), op)).unwrap();
        let op = op::decode(&mut batch.freeze()).unwrap().unwrap();
        self.position.index += 1;
        let seq = self.position.index;
        let entry = EntryFacts { stamp: NOW, offset: ClockOffset::NONE, seq, level: self.level, op_shift: 0 };
        let _ = op::apply_or_wait(&op, self.position, entry, &self.keyspace, &mut reply, &mut None);
        reply.into_bytes()
    }

    fn dump(&mut self, key: &[u8]) -> Vec<u8> {
        let reply = self.run(&[b"DUMP", key]);
        let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        reply[start..reply.len() - 2].to_vec()
    }
}

/// The replies to the last of the requests, while the meaning held and afterwards.
fn replies(meaning: Formerly, requests: &[&str]) -> [String; 2] {
    [meaning.end_level() - 1, meaning.end_level()].map(|level| {
        let mut replica = Replica::at(level);
        let mut replies: Vec<_> = requests.iter().map(|line| replica.say(line)).collect();
        replies.pop().unwrap()
    })
}

#[test]
fn an_option_that_failed_when_it_was_logged_fails_again() {
    let redis_8 = [
        "BITOP DIFF #new #text #text",
        "BITOP DIFF1 #new #text #text",
        "BITOP ANDOR #new #text #text",
        "BITOP ONE #new #text",
        "HSETEX #hash NX FIELDS 1 f v",
        "HSETEX #hash XX FIELDS 1 f v",
        "ZUNIONSTORE #new 1 #places AGGREGATE COUNT",
        "ZINTERSTORE #new 1 #places AGGREGATE COUNT AGGREGATE SUM",
        "GEOSEARCHSTORE #new #places BYPOLYGON 3 0 0 5 0 0 5",
        "XREADGROUP GROUP g d CLAIM 0 STREAMS #stream >",
        "XADD #stream KEEPREF * f v",
        "XTRIM #stream MAXLEN 0 ACKED",
        "XTRIM #stream MAXLEN 0 DELREF",
    ];
    let others = [
        (Formerly::PlainStreams, "XADD #stream IDMP p r * f v"),
        (Formerly::PlainStreams, "XADD #stream IDMPAUTO p * f v"),
        (Formerly::SeriesOptionsRefused, "TS.CREATE #new 0"),
        (Formerly::FixedOptionOrders, "SET #text b IFEQ a XX"),
        (Formerly::FixedOptionOrders, "SET #new b IFNE a NX"),
        (Formerly::FixedOptionOrders, "HEXPIRE #fields 100 FIELDS 1 f NX"),
        (Formerly::FixedOptionOrders, "HPEXPIREAT #fields 4200000000000 LT LT FIELDS 1 f"),
    ];
    for (meaning, line) in redis_8.map(|line| (Formerly::NoRedis8Options, line)).into_iter().chain(others) {
        let [then, now] = replies(meaning, &[line]);
        assert!(then.starts_with('-') && !now.starts_with('-'), "{line}: {then}, and now {now}");
    }
}

#[test]
fn a_write_that_has_changed_its_effect_keeps_the_one_that_it_was_logged_with() {
    let cases: [(Formerly, &[&str], [&str; 2]); 3] = [
        (Formerly::SwapEmpties, &["SWAPDB 0 0", "GET #text"], ["$-1", "$1 a"]),
        (
            Formerly::PlainStreams,
            &["XCLAIM #stream g c 0 1", "XPENDING #stream g 1 1 1"],
            [":-9223372036854775808", ":9223372036854775807"],
        ),
        (Formerly::AsciiJsonPaths, &[r#"JSON.DEL #document $[?(@.name=~"(?i)é")]"#], [":0", ":1"]),
    ];
    for (meaning, requests, expected) in cases {
        let found = replies(meaning, requests);
        assert!(
            found.iter().zip(expected).all(|(reply, end)| reply.trim_end().ends_with(end)),
            "{meaning:?}: {found:?}"
        );
    }
}

#[test]
fn a_group_kept_a_count_of_read_entries_above_those_that_were_added() {
    for write in ["XGROUP SETID #stream g 0 ENTRIESREAD 9", "XGROUP CREATE #stream h 0 ENTRIESREAD 9"] {
        let [then, now] = replies(Formerly::UnboundedEntriesRead, &[write, "XINFO GROUPS #stream"]);
        assert!(then.contains("entries-read :9") && now.contains("entries-read :2"), "{write}: {then}, and now {now}");
    }
}

#[test]
fn a_restored_stream_had_no_producers_and_a_modules_payload_was_refused() {
    let level = Formerly::PlainStreams.end_level();
    let mut source = Replica::at(level);
    source.say("XADD #stream IDMP p r * f v");
    let stream = source.dump(b"{t}stream");
    let document = source.dump(b"{t}document");
    for (level, is_earlier) in [(level - 1, true), (level, false)] {
        let mut replica = Replica::at(level);
        assert_eq!(replica.run(&[b"RESTORE", b"{t}copy", b"0", &stream]), "+OK\r\n");
        assert_eq!(replica.say("XINFO STREAM #copy").contains("iids-added :1"), !is_earlier);
        assert_eq!(replica.run(&[b"RESTORE", b"{t}other", b"0", &document]).starts_with(b"-"), is_earlier);
    }
}
