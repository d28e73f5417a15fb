//! The property that the fuzz target `redis_stream` checks.

use std::io::BufReader;

use kvorum_command::op;
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::LATEST_LEVEL;

use super::json::JsonDialect;
use super::reader::CommandReader;
use super::writes::Writes;

/// Any bytes give the same units however they arrive, and from whichever offset they are resumed. Their ops decode.
pub fn check_any_stream(input: &[u8]) {
    let whole = units(input, input.len() + 1);
    assert_eq!(units(input, 1), whole);
    let (before, after) = whole.split_at(whole.len() / 2);
    let offset = before.iter().map(|(bytes, _)| *bytes as usize).sum();
    assert_eq!(units(&input[offset..], 7), after);
    assert_eq!(units(&input[..offset.saturating_sub(1)], 7), before[..before.len().saturating_sub(1)]);
    let mut reader = CommandReader::new(input);
    let mut writes = Writes::new(LATEST_LEVEL);
    writes.dialect = JsonDialect::Valkey;
    while let Ok(true) = reader.advance() {
        let result = writes.add_unit(reader.unit(), Timestamp(1));
        let mut ops = writes.take().ops.freeze();
        assert!(result.is_ok() || ops.is_empty(), "a unit is added whole or not at all");
        while op::decode(&mut ops).expect("a plan wrote it").is_some() {}
    }
}

/// The size and the words of each unit.
fn units(input: &[u8], buffer_bytes: usize) -> Vec<(u64, Vec<Vec<u8>>)> {
    let mut reader = CommandReader::new(BufReader::with_capacity(buffer_bytes, input));
    let mut units = Vec::new();
    while let (start, Ok(true)) = (reader.offset, reader.advance()) {
        units.push((reader.offset - start, reader.unit().flat_map(|args| args.iter().map(Vec::from)).collect()));
    }
    units
}

#[test]
fn a_stream_with_any_one_byte_changed_is_read_or_refused() {
    let mut stream = b"\n#TS:1\r\n".to_vec();
    for line in ["SELECT 3", "MULTI", "RENAME a b", "XTRIM s MAXLEN = 1 LIMIT 9", "EXEC", "FUNCTION FLUSH"] {
        kvorum_protocol::encode_command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut stream);
    }
    assert_eq!(units(&stream, 5).iter().map(|(_, words)| words.len()).collect::<Vec<_>>(), [0, 0, 2, 10, 2]);
    for (at, byte) in (0..stream.len()).flat_map(|at| b"09*$-\n".map(|byte| (at, byte))) {
        check_any_stream(&[&stream[..at], &[byte], &stream[at + 1..]].concat());
    }
}
