//! How a connection's read buffer grows and is filled. `serving.rs` asks for the reservations. Hot path.

use std::io;

use bytes::{BufMut, BytesMut};
use tokio::io::AsyncReadExt;

use crate::clients::{Account, LARGE_REQUEST_BYTES_MIN, Need};
use crate::connection::input::Input;

/// The usual size of a read. Reads become larger once a client has filled a buffer of this size.
pub(super) const READ_BYTES_MIN: usize = 16 << 10;
/// The most that the buffer grows at once on account of a connection's earlier pipelines. Beyond this size, growing by
/// doubling costs little.
const BROUGHT_BYTES_MAX: usize = 8 << 20;

/// What decides how a connection reads next.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadState {
    /// The size that the buffer will have once the awaited argument has arrived; 0 if none is awaited.
    pub announced_bytes: usize,
    pub buffered_bytes: usize,
    /// The size of read that the connection would choose; see [`next_read_bytes`].
    pub wanted_bytes: usize,
    /// The buffer ends inside the line that announces an argument's length.
    pub is_in_length_line: bool,
    /// The request needs a reservation, and the clients' memory is tight.
    pub is_reserved_tightly: bool,
    /// The request's reservation was refused, so the request is about to be refused too.
    pub lacks_memory: bool,
}

/// `bytes` is how much the buffer grows if it has to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Read {
    /// With [`fill`].
    Whatever { bytes: usize },
    /// With [`fill_word`].
    UpToWord { bytes: usize, end: usize },
    /// With [`fill_byte`].
    Byte { bytes: usize },
}

/// § A large request is read only as far as its reservation reaches. One without memory gets the smallest reads.
/// It can be refused only while it awaits an argument's bytes, so the line before those is read byte by byte.
#[inline]
pub(super) fn next_read(state: ReadState) -> Read {
    let ReadState { announced_bytes, buffered_bytes, wanted_bytes, .. } = state;
    let has_small_buffer = buffered_bytes < LARGE_REQUEST_BYTES_MIN;
    let is_small_request = announced_bytes < LARGE_REQUEST_BYTES_MIN && !state.is_reserved_tightly;
    if state.is_in_length_line && (state.lacks_memory || !has_small_buffer) {
        Read::Byte { bytes: wanted_bytes }
    } else if state.lacks_memory && has_small_buffer {
        Read::Whatever { bytes: wanted_bytes.min(READ_BYTES_MIN) }
    } else if state.lacks_memory {
        Read::UpToWord { bytes: READ_BYTES_MIN, end: announced_bytes.min(buffered_bytes) }
    } else if has_small_buffer && is_small_request {
        Read::Whatever { bytes: wanted_bytes }
    } else {
        Read::UpToWord { bytes: wanted_bytes, end: announced_bytes }
    }
}

/// How much to read towards a buffer of `announced` bytes, of which `arrived` are present.
///
/// § Memory grows with the bytes that have arrived. A large argument at most doubles the buffer at each read, whatever
/// length it announced. Its first read may be as large as the connection's largest earlier pipeline (`brought`), up to
/// `BROUGHT_BYTES_MAX`. Once an eighth has arrived the buffer takes its final size, so that its copies stay within the
/// reservation.
pub(super) fn next_read_bytes(announced: usize, arrived: usize, brought: usize) -> usize {
    let missing = announced.saturating_sub(arrived);
    if arrived >= announced / 8 { missing } else { missing.min(arrived.max(brought.min(BROUGHT_BYTES_MAX))) }
}

/// Grows the buffer to the estimated size of a request with many arguments, once an eighth has arrived. The buffer's
/// last doubling would otherwise take the memory that is reserved for the request's op.
pub(super) fn reserve_expected(buffer: &mut BytesMut, need: Need, account: &Account) {
    let bytes = need.expected_bytes + need.expected_bytes / 8;
    if need.expected_bytes > need.announced_bytes.max(buffer.capacity())
        && buffer.len() >= bytes / 8
        && !account.budget().pool.is_endangered_by(bytes)
    {
        buffer.reserve(bytes - buffer.len());
    }
}

/// Reads what has arrived. The buffer is not allocated until there is something to read, so that idle connections that
/// were trimmed stay small. Cancel-safe.
pub(super) async fn fill(input: &mut Input<'_>, buffer: &mut BytesMut, mut wanted: usize) -> io::Result<usize> {
    if buffer.capacity() == 0 {
        input.readable().await?;
        // § Thousands of clients may have connected during the wait.
        wanted = wanted.min(input.unreserved_bytes_max());
    }
    if buffer.capacity() - buffer.len() < wanted.min(READ_BYTES_MIN) / 2 {
        buffer.reserve(wanted);
    }
    input.read_buf(buffer).await
}

/// Reads a large request up to a little beyond `end`, where its reservation ends. Cancel-safe.
pub(super) async fn fill_word(
    input: &mut Input<'_>,
    buffer: &mut BytesMut,
    wanted: usize,
    end: usize,
) -> io::Result<usize> {
    let beyond_bytes = READ_BYTES_MIN.min(input.unreserved_bytes_max());
    if buffer.capacity() == buffer.len() {
        buffer.reserve(wanted + beyond_bytes);
    }
    let bytes_max = end.saturating_sub(buffer.len()) + beyond_bytes;
    input.read_buf(&mut buffer.limit(bytes_max)).await
}

/// Reads one byte. Cancel-safe.
pub(super) async fn fill_byte(input: &mut Input<'_>, buffer: &mut BytesMut, wanted: usize) -> io::Result<usize> {
    if buffer.capacity() == buffer.len() {
        buffer.reserve(wanted);
    }
    input.read_buf(&mut buffer.limit(1)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_request_is_read_only_as_far_as_it_has_memory() {
        const LARGE: usize = LARGE_REQUEST_BYTES_MIN;
        let small = ReadState {
            announced_bytes: 900,
            buffered_bytes: 100,
            wanted_bytes: 777,
            is_in_length_line: false,
            is_reserved_tightly: false,
            lacks_memory: false,
        };
        let announced = ReadState { announced_bytes: 3 * LARGE, ..small };
        let arriving = ReadState { buffered_bytes: LARGE, ..announced };
        for (state, expected) in [
            (small, Read::Whatever { bytes: 777 }),
            (ReadState { is_reserved_tightly: true, ..small }, Read::UpToWord { bytes: 777, end: 900 }),
            (announced, Read::UpToWord { bytes: 777, end: 3 * LARGE }),
            (ReadState { is_in_length_line: true, ..small }, Read::Whatever { bytes: 777 }),
            (ReadState { is_in_length_line: true, ..arriving }, Read::Byte { bytes: 777 }),
            (ReadState { is_in_length_line: true, lacks_memory: true, ..small }, Read::Byte { bytes: 777 }),
            (ReadState { lacks_memory: true, ..announced }, Read::Whatever { bytes: 777 }),
            (ReadState { lacks_memory: true, ..arriving }, Read::UpToWord { bytes: READ_BYTES_MIN, end: LARGE }),
        ] {
            assert_eq!(next_read(state), expected, "{state:?}");
        }
    }

    #[test]
    fn no_more_is_read_at_once_than_has_arrived_or_came_before() {
        const MB: usize = 1 << 20;
        for (announced, arrived, brought, expected) in [
            (MB, 1000, 0, 1000),
            (MB, MB - 10, 0, 10),
            (MB, 1000, MB, MB - 1000),
            (500 * MB, 1000, MB, MB),
            (500 * MB, 3 * MB, MB, 3 * MB),
            (16 * MB, 2 * MB, 0, 14 * MB),
            (0, 1000, MB, 0),
        ] {
            assert_eq!(next_read_bytes(announced, arrived, brought), expected, "{announced} {arrived} {brought}");
        }
    }
}
