//! Replies that many commands share. Hot path.

use std::ops::Range;

use kvorum_keyspace::Value;
use kvorum_protocol::{REPLY_BYTES_MAX, Reply};

use crate::errors::WireError;

/// Runs a command's function. If it fails, the error replaces whatever it has written to `reply`.
pub fn reply_or_error(reply: &mut Reply, function: impl FnOnce(&mut Reply) -> Result<(), WireError>) {
    let mark = reply.len();
    if let Err(error) = function(reply) {
        if reply.len() > mark {
            reply.take_back(mark);
        }
        error.reply(reply);
    }
}

/// An error if `more` further bytes would make a read's reply too large. § A write must not decide anything by this,
/// because only one replica builds its reply.
pub fn check_reply_size(reply: &Reply, more: usize) -> Result<(), WireError> {
    if reply.total_len().saturating_add(more) > REPLY_BYTES_MAX { Err(WireError::ReplyTooLarge) } else { Ok(()) }
}

/// An error if the node has no memory for `bytes` of scratch. § A read calls this before it allocates in proportion to
/// a value. A write has declared its worst case instead, and passes [`Reply::discard`], which admits everything.
pub(crate) fn check_scratch(reply: &mut Reply, bytes: usize) -> Result<(), WireError> {
    if reply.admit_scratch(bytes) { Ok(()) } else { Err(WireError::NoMemoryLeft) }
}

/// Appends to a list of unknown length, with [`check_scratch`] each time that it doubles.
#[inline]
pub(crate) fn push_scratch<T>(list: &mut Vec<T>, item: T, reply: &mut Reply) -> Result<(), WireError> {
    if list.len() == list.capacity() {
        check_scratch(reply, 2 * size_of_val(&list[..]))?;
    }
    list.push(item);
    Ok(())
}

/// The whole value as a bulk string, or null.
#[inline]
pub fn reply_value(value: Option<&Value<'_>>, reply: &mut Reply) {
    match value {
        Some(value) => reply_range(value, 0..value.len(), reply),
        None => reply.null(),
    }
}

/// A part of the value as a bulk string. § A large value is shared, not copied under the bucket's lock.
#[inline]
pub fn reply_range(value: &Value<'_>, range: Range<usize>, reply: &mut Reply) {
    match value {
        Value::Slice(bytes) => reply.bulk(&bytes[range]),
        Value::Shared(value) => reply.bulk_pieces(range.len(), value.pieces(range)),
    }
}
