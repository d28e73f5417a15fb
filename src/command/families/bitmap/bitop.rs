//! BITOP: combines whole strings bit by bit.

use bytes::Bytes;

use crate::command::errors::WireError;
use crate::command::parse::{Argv, Keyword};
use crate::command::spec::{DbMut, Expiry, commands};
use crate::keyspace::{SharedValue, Value};
use crate::protocol::Reply;

commands! { [Bitmap]
    "bitop" -4 [Write DenyOom] key(2, Replace) keys(3, -1, 1, Read) long_write(32, bitop);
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
}

fn bitop(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let operation = match Keyword::new(args.word()?).as_bytes() {
        b"and" => Operation::And,
        b"or" => Operation::Or,
        b"xor" => Operation::Xor,
        b"not" => Operation::Not,
        _ => return Err(WireError::Syntax),
    };
    let (destination, sources) = (args.word()?, args);
    if operation == Operation::Not && sources.len() != 1 {
        return Err(WireError::BitopNotSources);
    }
    let (mut shortest, mut longest, mut total) = (usize::MAX, 0, 0);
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
    for key in sources {
        if let Some(source) = db.string(key)?.map(Value::into_shared) {
            db.compute(source.len(), || operation.fold(&mut result, &source));
        }
    }
    db.set(destination, Value::Shared(Bytes::from(result).into()), Expiry::Never);
    // As in Redis the result's encoding is `raw`, even if it looks like a number.
    db.edit_string(destination, 0, b"")
}

impl Operation {
    /// Combines `source` into the start of `result`.
    fn fold(self, mut result: &mut [u8], source: &SharedValue) {
        for slice in source.slices(0..source.len()) {
            let part = result.split_off_mut(..slice.len()).expect("the result is as long as the longest source");
            let pairs = part.iter_mut().zip(slice);
            match self {
                Self::And => pairs.for_each(|(into, byte)| *into &= byte),
                Self::Or => pairs.for_each(|(into, byte)| *into |= byte),
                Self::Xor | Self::Not => pairs.for_each(|(into, byte)| *into ^= byte),
            }
        }
    }
}
