//! What writes do at each feature level. `tests/transcripts/json.txt` has the replies of the current one.

use bytes::BytesMut;
use kvorum_keyspace::types::json::Document;
use kvorum_keyspace::{Applied, HashSecret, Keyspace, Position, SlotState, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{OwnedArgs, Protocol, Reply};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};

use crate::op::{self, EntryFacts};
use crate::spec::Db;
use crate::table;

/// Applies `line` to a document under the key `k`. Returns the error, or else the document.
fn outcome(level: u16, document: &str, line: &str) -> String {
    let keyspace = Keyspace::new(HashSecret([1; 4]));
    let key_slot = KeySlot::of_key(b"k");
    let stamp = Timestamp(1);
    keyspace.set_state(key_slot.slot(), SlotState::Owned);
    for (index, line) in (1..).zip([&format!("JSON.SET k $ {document}"), line]) {
        let request = OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>());
        let mut batch = BytesMut::new();
        let (code, plan) = table::resolve(&request.args()).expect("a command").run.plan().expect("a write");
        op::encode(&mut batch, code, key_slot, |op| plan(&request.args(), Moment::at_wall(stamp), op))
            .expect("any words are logged");
        let op = op::decode(&mut batch.freeze()).expect("a plan wrote it").expect("there is one op");
        let entry = EntryFacts { stamp, offset: ClockOffset::NONE, seq: index, level, op_shift: 0 };
        let mut reply = Reply::new(Protocol::Resp2);
        let applied = op::apply_or_wait(&op, Position { index, op: 0 }, entry, &keyspace, &mut reply, &mut None);
        assert_eq!(applied, Applied::Done(()));
        if reply.buffer().starts_with(b"-") {
            return String::from_utf8_lossy(reply.buffer().trim_ascii_end()).into_owned();
        }
    }
    let stored = keyspace.read(key_slot, |bucket| Db::new(bucket, Time::new(stamp, stamp)).get::<Document>(b"k"));
    String::from_utf8_lossy(&stored.expect("a document").expect("the key stays").root().to_text()).into_owned()
}

/// Each case is a document, a write, and its outcomes at levels 3 and 4. An error is given by a part of its text.
#[track_caller]
fn check(cases: &[[&str; 4]]) {
    for [document, line, outcomes @ ..] in cases {
        for (level, expected) in (3..).zip(outcomes) {
            let found = outcome(level, document, line);
            let is_right = if found.starts_with('-') { found.contains(expected) } else { found == *expected };
            assert!(is_right, "{line} at level {level}: {found}");
        }
    }
}

#[test]
fn escapes_are_decoded_from_level_4_on() {
    let escape = "an escape sequence";
    check(&[
        [r#"{"é":1}"#, r#"JSON.SET k $["\u00e9"] 2"#, r#"{"é":1,"\\u00e9":2}"#, r#"{"é":2}"#],
        ["{}", r"JSON.MERGE k $['\ud83d\uDE00'] 1", r#"{"\\ud83d\\uDE00":1}"#, r#"{"😀":1}"#],
        ["{}", r"JSON.MSET k $['\b\f\n\r\t\/'] 1", r#"{"\\b\\f\\n\\r\\t\\/":1}"#, r#"{"\b\f\n\r\t/":1}"#],
        ["{}", r#"JSON.SET k $['\\n\'\"'] 1"#, r#"{"\\n'\"":1}"#, r#"{"\\n'\"":1}"#],
        [r#"[["Köln","Bonn"]]"#, r#"JSON.DEL k $[0][?(@!="K\u00f6ln")]"#, "[[]]", r#"[["Köln"]]"#],
        ["{}", r"JSON.SET k $['\d'] 1", r#"{"\\d":1}"#, escape],
        ["{}", r"JSON.SET k $['\ud83d'] 1", r#"{"\\ud83d":1}"#, escape],
        ["{}", r"JSON.SET k $['\u12'] 1", r#"{"\\u12":1}"#, escape],
        ["{}", r"JSON.SET k $.caf\u00e9 1", r#"{"caf\\u00e9":1}"#, "position 6"],
    ]);
}

#[test]
fn every_write_reads_its_path_by_its_level() {
    for (value, command, arguments, changed) in [
        ("2", "NUMINCRBY", " 1", "3"),
        ("2", "NUMMULTBY", " 3", "6"),
        ("2", "NUMPOWBY", " 3", "8"),
        ("2", "CLEAR", "", "0"),
        ("true", "TOGGLE", "", "false"),
        ("\"\"", "STRAPPEND", " \"s\"", "\"s\""),
        ("[1]", "ARRAPPEND", " 2", "[1,2]"),
        ("[1]", "ARRINSERT", " 0 2", "[2,1]"),
        ("[1]", "ARRPOP", "", "[]"),
        ("[1,2]", "ARRTRIM", " 1 1", "[2]"),
    ] {
        let [before, after] = [value, changed].map(|value| format!(r#"{{"a":{value}}}"#));
        check(&[[&before, &format!(r"JSON.{command} k $['\u0061']{arguments}"), &before, &after]]);
    }
}

#[test]
fn patterns_know_unicode_and_fail_aloud_from_level_4_on() {
    let names = r#"[["Иван","a.b"]]"#;
    let first = r#"[["Иван"]]"#;
    let second = r#"[["a.b"]]"#;
    check(&[
        [names, "JSON.DEL k $[0][?!(@=~'(?i)иван')]", "[[]]", first],
        [names, r"JSON.DEL k $[0][?@=~'^\p{L}+$']", names, second],
        [names, r"JSON.DEL k $[0][?@=~'^\\w+$']", names, second],
        [names, r"JSON.DEL k $[0][?@=~'\ba\.b\b']", first, first],
        [names, r"JSON.DEL k $[0][?@=~'\u0418\u{432}']", second, second],
        [names, "JSON.DEL k $[0][?!(@=~'(')]", "[[]]", "invalid regular expression: unclosed group"],
        [r#"["(",1]"#, "JSON.DEL k $[?@=~$[0]]", r#"["(",1]"#, "invalid regular expression"],
    ]);
}

#[test]
fn mset_resolves_all_paths_first_from_level_4_on() {
    check(&[
        ["{}", "JSON.MSET k $.x {} k $.x.y 1", r#"{"x":{"y":1}}"#, r#"{"x":{}}"#],
        ["{}", "JSON.MSET k $.x 1 k $.x 2", r#"{"x":2}"#, r#"{"x":1}"#],
        [r#"{"x":{"y":0}}"#, "JSON.MSET k $.x {} k $.x.y 1", r#"{"x":{"y":1}}"#, r#"{"x":{}}"#],
        [r#"{"x":7}"#, "JSON.MSET k $.x {} k $.x.y 1", r#"{"x":{"y":1}}"#, r#"{"x":{"y":1}}"#],
        [r#"{"a":0,"b":0}"#, r#"JSON.MSET k $ {"b":1,"c":1} k $.* 2"#, r#"{"b":2,"c":2}"#, r#"{"b":2,"c":1}"#],
        ["[1,2]", "JSON.MSET k $[0] 2 k $[?@==2] 3", "[3,3]", "[2,3]"],
        ["[1,2]", "JSON.MSET k $ [4,5,6] k $[-1] 0", "[4,5,0]", "[4,0,6]"],
        ["[1]", r#"JSON.MSET k $ {"0":1} k $[0] 2"#, "index out of range", r#"{"0":2}"#],
        [r#"{"0":1}"#, "JSON.MSET k $ [1] k $.0 2", "[1]", "[2]"],
        ["{}", "JSON.MSET k $.x [1] k $.x[0] 2", r#"{"x":[2]}"#, "index out of range"],
        ["{}", "JSON.MSET k $.a 1 k $.x[0] 2", r#"{"a":1}"#, "index out of range"],
        ["{}", "JSON.MSET {k}new $ {} {k}new $.a 1", "{}", "must be created at the root"],
    ]);
}
