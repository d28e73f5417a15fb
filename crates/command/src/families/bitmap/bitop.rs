//! BITOP: combines whole strings bit by bit.

use bytes::Bytes;
use kvorum_keyspace::{SharedValue, Value};
use kvorum_protocol::Reply;
use kvorum_runtime::feature::Formerly;

use crate::errors::WireError;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, Expiry, Size, Sizing, WorstCase, commands};

commands! { [Bitmap]
    "bitop" -4 [Write DenyOom] key(2, Replace) keys(3, -1, 1, Read) long_write(32, bitop) by_keys(bitop_worst_case);
}

/// The most that one BITOP reads. Every replica does this work, again when it replays its log, and the group's other
/// writes wait meanwhile. § A constant, since replicas must agree on the outcome.
const SOURCE_BYTES_MAX: u64 = 8 << 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first source that no other has.
    Diff,
    /// The bits of the other sources that the first lacks.
    Diff1,
    /// The bits of the first source that some other has.
    AndOr,
    /// The bits that exactly one source has.
    One,
}

fn bitop(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let operation = match Keyword::new(args.word()?).as_bytes() {
        b"and" => Operation::And,
        b"or" => Operation::Or,
        b"xor" => Operation::Xor,
        b"not" => Operation::Not,
        b"diff" => db.refuse_formerly(Formerly::NoRedis8Options).map(|()| Operation::Diff)?,
        b"diff1" => db.refuse_formerly(Formerly::NoRedis8Options).map(|()| Operation::Diff1)?,
        b"andor" => db.refuse_formerly(Formerly::NoRedis8Options).map(|()| Operation::AndOr)?,
        b"one" => db.refuse_formerly(Formerly::NoRedis8Options).map(|()| Operation::One)?,
        _ => return Err(WireError::Syntax),
    };
    let destination = args.word()?;
    let sources = args;
    operation.check_source_count(sources.len())?;
    let mut shortest = usize::MAX;
    let mut longest = 0;
    let mut total = 0;
    for key in sources.clone() {
        let length = db.read_string(key, reply)?.map_or(0, |string| string.len());
        (shortest, longest, total) = (shortest.min(length), longest.max(length), total + length as u64);
    }
    if total > SOURCE_BYTES_MAX {
        return Err(WireError::BitopTooLarge);
    }
    reply.integer(longest as i64);
    if longest == 0 {
        db.delete(destination);
        return Ok(());
    }
    // A short source is padded with zeros. That changes nothing for OR and XOR, and makes the rest of an AND zero.
    let ones = if matches!(operation, Operation::And | Operation::Not) { shortest } else { 0 };
    let mut result = db.compute(longest, || {
        let mut result = vec![0; longest];
        result[..ones].fill(0xFF);
        result
    });
    let mut seen = vec![0; if operation == Operation::One { longest } else { 0 }];
    // The first source comes last, because some operations apply it to the union of the others.
    let others = sources.clone().skip(1).map(|key| (key, operation.among_others()));
    for (key, operation) in others.chain(sources.take(1).map(|key| (key, operation))) {
        let source = db.string(key)?.unwrap_or(Value::Slice(b"")).into_shared();
        let work_bytes = if matches!(operation, Operation::Diff | Operation::AndOr) { longest } else { source.len() };
        db.compute(work_bytes, || operation.fold(&mut result, &mut seen, &source));
    }
    db.set(destination, Value::Shared(Bytes::from(result).into()), Expiry::Never);
    // As in Redis the result's encoding is `raw`, even if it looks like a number.
    db.edit_string(destination, 0, b"")
}

impl Operation {
    fn check_source_count(self, count: usize) -> Result<(), WireError> {
        match (self, count) {
            (Self::Not, 0 | 2..) => Err(WireError::BitopNotSources),
            (Self::Diff, ..2) => Err(WireError::BitopTooFewSources("DIFF")),
            (Self::Diff1, ..2) => Err(WireError::BitopTooFewSources("DIFF1")),
            (Self::AndOr, ..2) => Err(WireError::BitopTooFewSources("ANDOR")),
            (_, _) => Ok(()),
        }
    }

    /// How the sources behind the first are combined.
    fn among_others(self) -> Self {
        if matches!(self, Self::Diff | Self::Diff1 | Self::AndOr) { Self::Or } else { self }
    }

    /// Combines `source` into `result`. For ONE, `seen` is the union of the sources so far.
    fn fold(self, mut result: &mut [u8], mut seen: &mut [u8], source: &SharedValue) {
        for slice in source.slices(0..source.len()) {
            let part = result.split_off_mut(..slice.len()).expect("the result is as long as the longest source");
            let pairs = part.iter_mut().zip(slice);
            match self {
                Self::And | Self::AndOr => pairs.for_each(|(into, byte)| *into &= byte),
                Self::Or => pairs.for_each(|(into, byte)| *into |= byte),
                Self::Xor | Self::Not => pairs.for_each(|(into, byte)| *into ^= byte),
                Self::Diff => pairs.for_each(|(into, byte)| *into = byte & !*into),
                Self::Diff1 => pairs.for_each(|(into, byte)| *into &= !byte),
                Self::One => {
                    let seen = seen.split_off_mut(..slice.len()).expect("`seen` is as long as the result");
                    for ((into, byte), seen) in pairs.zip(seen) {
                        *into = (*into & !byte) | (byte & !*seen);
                        *seen |= byte;
                    }
                }
            }
        }
        if matches!(self, Self::Diff | Self::AndOr) {
            result.fill(0);
        }
    }
}

fn bitop_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let operation = args.next()?;
    let destination = args.next()?;
    let bytes = args.map(|key| sizing.size(key).bytes).max()?;
    sizing.replace(destination, Size { bytes, len: 0 });
    Some(WorstCase::keeping(bytes).and_working(if operation.eq_ignore_ascii_case(b"one") { bytes } else { 0 }))
}
