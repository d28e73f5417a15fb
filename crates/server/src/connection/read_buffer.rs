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
pub(super) async fn fill(input: &mut Input<'_>, buffer: &mut BytesMut, wanted: usize) -> io::Result<usize> {
    if buffer.capacity() == 0 {
        input.readable().await?;
    }
    if buffer.capacity() - buffer.len() < READ_BYTES_MIN / 2 {
        buffer.reserve(wanted);
    }
    input.read_buf(buffer).await
}

/// Reads a large request up to a little beyond `end`, where its reservation ends. § `end` is 0 inside the line that
/// announces an argument's length. That line is read byte by byte, because a request can enlarge its reservation, or be
/// refused, only while it awaits an argument's bytes. Cancel-safe.
pub(super) async fn fill_word(
    input: &mut Input<'_>,
    buffer: &mut BytesMut,
    wanted: usize,
    end: usize,
) -> io::Result<usize> {
    if buffer.capacity() == buffer.len() {
        buffer.reserve(wanted + READ_BYTES_MIN);
    }
    let is_in_line = end == 0 && buffer.len() >= LARGE_REQUEST_BYTES_MIN;
    let bytes_max = if is_in_line { 1 } else { end.saturating_sub(buffer.len()) + READ_BYTES_MIN };
    input.read_buf(&mut buffer.limit(bytes_max)).await
}

#[cfg(test)]
mod tests {
    use super::*;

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
