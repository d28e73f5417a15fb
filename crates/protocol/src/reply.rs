//! Writes replies, in RESP2 or RESP3, straight into a connection's or a chunk's buffer. Hot path.
//!
//! Aggregates are written as a header and then their elements, so no frame is built in memory first. redis-protocol's
//! encoders need the whole frame, and are also slower: 42 ns against 12 for a bulk string of 64 bytes, 43 against 11
//! for an integer, 15 against 7 for a simple string (`extend_encode_borrowed` into the same reused buffer). That crate
//! is the tests' oracle instead: its encoders must write the same bytes, and its decoders must read back what is
//! written here.

use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::numbers::{number_line, with_double_text};

/// What the client asked for with HELLO.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// A shared bulk this large is not copied when it is written, but when the reply is filled in.
const UNCOPIED_BYTES_MIN: usize = 16 * 1024;
/// A reply of this many bytes is *long*.
const LONG_BYTES_MIN: usize = 1 << 20;
/// Replaces `UNCOPIED_BYTES_MIN` in a long reply, since a single command may ask for a gigabyte of smaller bulks.
const UNCOPIED_BYTES_MIN_IN_LONG: usize = 1024;
/// A metered reply asks for at least this much at a time.
const METERED_BYTES_MIN: usize = 64 << 10;
/// Limit on the replies of one command, or of the commands that are answered together. Redis has no such limit and can
/// run out of memory: `MGET k k k ..` of one large value makes a reply as large as the client likes.
pub const REPLY_BYTES_MAX: usize = 1 << 30;

/// The start of the private-use characters that stand for a client's bytes in error texts. Redis echoes any byte, but a
/// `str` holds only UTF-8.
const BYTE_CHARS: u32 = 0x10_FE00;

/// The character for a client's byte in the text of an error, from which [`Reply::error`] makes the byte again.
pub fn byte_char(byte: u8) -> char {
    match byte {
        0..=127 => char::from(byte),
        128.. => char::from_u32(BYTE_CHARS + u32::from(byte)).expect("they are characters"),
    }
}

/// A large value, or a piece of one, that belongs into a reply, by reference count.
#[derive(Debug)]
struct Large {
    /// Where in the buffer it belongs.
    at: usize,
    value: Bytes,
}

/// What `Bytes` may allocate to take over a vector.
const SHARED_HEADER_BYTES: usize = 32;

/// § A large value is not copied while its bucket is locked: it is kept by reference count until `fill_in` or
/// [`Replies::append_to`], which the caller runs when the lock is gone, and a connection when its buffer has space for
/// the value.
#[derive(Debug, Default)]
pub struct Reply {
    buffer: BytesMut,
    large: Vec<Large>,
    large_bytes: usize,
    /// The memory of the large values that were made for this reply.
    made_bytes: usize,
    protocol: Protocol,
    discarded: bool,
    /// About how long the strings and doubles are that came after the reply was discarded.
    lost_bytes: usize,
    limit: Limit,
    /// Scratch memory that the meter has not been asked for yet.
    scratch_bytes: u32,
}

/// What happens before a reply's buffer grows.
#[derive(Debug, Default)]
enum Limit {
    #[default]
    None,
    /// The rest of the reply is discarded if the buffer would pass this size.
    Kept(usize),
    /// The meter is asked before the buffer passes this length. If it refuses, the rest of the reply is discarded.
    Metered(Arc<dyn ReplyMeter>, usize),
}

/// Counts a reply's memory while it is built. The budget of clients implements this from a higher layer.
pub trait ReplyMeter: std::fmt::Debug + Send + Sync {
    /// Asks for bytes that are about to be used. This may block until memory is free. False if the memory is refused.
    fn add(&self, bytes: usize) -> bool;

    /// The capacity for a buffer that has to grow to `bytes`. It takes memory only as it is filled.
    fn capacity_for(&self, bytes: usize) -> usize;

    /// The limit on the buffers of all clients.
    fn bytes_max(&self) -> usize;
}

/// Replies that are not filled in yet, on their way from where they were made to the connection's socket.
#[derive(Debug, Default)]
pub struct Replies {
    bytes: BytesMut,
    large: Vec<Large>,
}

/// How far the replies have been appended: the offset in their buffer, the number of large values before it, and how
/// much of the next large value is done.
#[derive(Debug, Clone, Copy)]
pub struct Cursor {
    at: usize,
    large: usize,
    of_value: usize,
}

impl From<BytesMut> for Replies {
    fn from(bytes: BytesMut) -> Self {
        Self { bytes, large: Vec::new() }
    }
}

impl Replies {
    pub fn bytes(&self) -> &BytesMut {
        &self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The bytes, if no large value is missing from them; they are gone from here then.
    pub fn take_whole(&mut self) -> Option<BytesMut> {
        self.large.is_empty().then(|| std::mem::take(&mut self.bytes))
    }

    /// The large values, which are held by reference count.
    pub fn shared_values(&self) -> impl Iterator<Item = &Bytes> {
        self.large.iter().map(|large| &large.value)
    }

    /// The length of `range` with its large values.
    pub fn total_len_of(&self, range: &Range<usize>) -> usize {
        range.len() + self.large_in(range).iter().map(|large| large.value.len()).sum::<usize>()
    }

    /// Appends what `range` comes to.
    pub fn append_to(&self, out: &mut BytesMut, range: Range<usize>) {
        out.reserve(self.total_len_of(&range));
        let is_all = self.append_some(out, &mut self.cursor(range.start), range.end, usize::MAX);
        debug_assert!(is_all);
    }

    /// From where a reply that begins at `start` is appended.
    pub fn cursor(&self, start: usize) -> Cursor {
        Cursor { at: start, large: self.large_before(start), of_value: 0 }
    }

    /// Appends up to `bytes_max` bytes from `cursor` on, with large values filled in, and advances the cursor. True if
    /// the cursor has reached `end`.
    pub fn append_some(&self, out: &mut BytesMut, cursor: &mut Cursor, end: usize, bytes_max: usize) -> bool {
        let mut available = bytes_max;
        loop {
            let large = self.large.get(cursor.large).filter(|large| large.at < end);
            let stop = large.map_or(end, |large| large.at);
            cursor.at += put_some(out, &self.bytes[cursor.at..stop], &mut available);
            let Some(Large { value, .. }) = large.filter(|_| cursor.at == stop) else { return cursor.at == end };
            cursor.of_value += put_some(out, &value[cursor.of_value..], &mut available);
            if cursor.of_value < value.len() {
                return false;
            }
            cursor.large += 1;
            cursor.of_value = 0;
        }
    }

    fn large_before(&self, at: usize) -> usize {
        self.large.partition_point(|large| large.at < at)
    }

    fn large_in(&self, range: &Range<usize>) -> &[Large] {
        &self.large[self.large_before(range.start)..self.large_before(range.end)]
    }
}

/// Returns the number of bytes that fit into the `available` space.
fn put_some(out: &mut BytesMut, bytes: &[u8], available: &mut usize) -> usize {
    let count = bytes.len().min(*available);
    out.put_slice(&bytes[..count]);
    *available -= count;
    count
}

impl Reply {
    pub fn new(protocol: Protocol) -> Self {
        Self { protocol, ..Self::default() }
    }

    /// Every method is a no-op: a replica that answers nobody.
    pub fn discard() -> Self {
        Self { discarded: true, ..Self::default() }
    }

    /// A reply that is of no use beyond `bytes_max`. It then keeps what was written, and counts as discarded.
    pub fn kept_up_to(protocol: Protocol, bytes_max: usize) -> Self {
        Self { protocol, limit: Limit::Kept(bytes_max), ..Self::default() }
    }

    /// For one of many replies that are built together, which therefore asks sooner than after [`Self::set_meter`].
    pub fn metered(protocol: Protocol, meter: Arc<dyn ReplyMeter>) -> Self {
        Self { protocol, limit: Limit::Metered(meter, METERED_BYTES_MIN), ..Self::default() }
    }

    /// A long reply asks the meter as it grows.
    pub fn set_meter(&mut self, meter: Arc<dyn ReplyMeter>) {
        self.limit = Limit::Metered(meter, LONG_BYTES_MIN);
    }

    /// False if the meter has refused. What was written past `start` is then taken back.
    #[must_use]
    pub fn end_meter(&mut self, start: usize) -> bool {
        self.limit = Limit::None;
        self.scratch_bytes = 0;
        self.lost_bytes = 0;
        let is_refused = std::mem::take(&mut self.discarded);
        if is_refused {
            self.take_back(start);
        }
        !is_refused
    }

    /// Asks the meter, if there is one, for memory that a read is about to use beside its reply. Small amounts add up
    /// first. False if the reply is discarded instead.
    pub fn admit_scratch(&mut self, bytes: usize) -> bool {
        let Limit::Metered(meter, _) = &self.limit else { return true };
        match bytes.saturating_add(std::mem::take(&mut self.scratch_bytes) as usize) {
            bytes @ ..LONG_BYTES_MIN => self.scratch_bytes = bytes as u32,
            bytes => self.discarded = self.discarded || !meter.add(bytes),
        }
        !self.discarded
    }

    pub fn meter(&self) -> Option<Arc<dyn ReplyMeter>> {
        if let Limit::Metered(meter, _) = &self.limit { Some(meter.clone()) } else { None }
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    pub fn is_discarded(&self) -> bool {
        self.discarded
    }

    /// Bytes written so far, without large values that are not filled in.
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Bytes written so far, with large values.
    pub fn total_len(&self) -> usize {
        self.buffer.len() + self.large_bytes
    }

    /// What the reply has allocated. Large values that it shares with the data do not count.
    pub fn memory_bytes(&self) -> usize {
        self.buffer.capacity() + self.large.capacity() * size_of::<Large>() + self.made_bytes
    }

    /// About how long the reply would be if nothing had been discarded. It is less if the command has stopped writing.
    pub fn wanted_len(&self) -> usize {
        self.total_len() + self.lost_bytes
    }

    /// The length of `range` with its large values.
    pub fn total_len_of(&self, range: &Range<usize>) -> usize {
        let large = self.large[self.large.partition_point(|large| large.at < range.start)..].iter();
        range.len() + large.take_while(|large| large.at < range.end).map(|large| large.value.len()).sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Takes back what was written past `len`.
    pub fn truncate(&mut self, len: usize) {
        self.buffer.truncate(len);
        while let Some(large) = self.large.pop_if(|large| large.at > len) {
            self.large_bytes -= large.value.len();
        }
    }

    /// The same for much that is not to be sent: its memory is given back, too. § That copies what stays, without
    /// asking the meter, so it is not done after a long reply, such as that of a transaction's earlier commands.
    pub fn take_back(&mut self, len: usize) {
        self.truncate(len);
        if self.buffer.len() < LONG_BYTES_MIN {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
    }

    /// Copies in the large values. Not under a bucket's lock.
    pub fn fill_in(&mut self) {
        let Some(start) = self.large.first().map(|large| large.at) else { return };
        let parts = self.split_off(start);
        parts.append_to(&mut self.buffer, 0..parts.bytes.len());
    }

    /// What was written past `start`, as it is.
    pub fn split_off(&mut self, start: usize) -> Replies {
        let kept = self.large.partition_point(|large| large.at < start);
        let mut large = self.large.split_off(kept);
        self.large_bytes -= large.iter().map(|large| large.value.len()).sum::<usize>();
        large.iter_mut().for_each(|large| large.at -= start);
        // Copying the few bytes lets the buffer keep its capacity.
        let bytes = BytesMut::from(&self.buffer[start..]);
        self.buffer.truncate(start);
        Replies { bytes, large }
    }

    /// Where the first large value belongs that is not filled in.
    pub fn first_large(&self) -> Option<usize> {
        self.large.first().map(|large| large.at)
    }

    /// Everything, as it is.
    pub fn take_replies(&mut self) -> Replies {
        self.large_bytes = 0;
        self.made_bytes = 0;
        Replies { bytes: self.buffer.split(), large: std::mem::take(&mut self.large) }
    }

    /// Like [`Self::take_replies`], without the allocation that splitting a buffer takes.
    pub fn into_replies(self) -> Replies {
        Replies { bytes: self.buffer, large: self.large }
    }

    pub fn buffer(&self) -> &BytesMut {
        &self.buffer
    }

    pub fn buffer_mut(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Everything, filled in.
    pub fn take(&mut self) -> BytesMut {
        self.fill_in();
        self.buffer.split()
    }

    /// Like [`Self::take`], without the allocation that splitting a buffer takes.
    pub fn into_bytes(mut self) -> BytesMut {
        self.fill_in();
        self.buffer
    }

    /// Reserves buffer space for replies of `bytes` and a header, so that the buffer does not grow in small steps.
    pub fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve(bytes + 16);
    }

    /// Whether the reply written from `mark` on is an error.
    pub fn is_error_since(&self, mark: usize) -> bool {
        self.buffer.get(mark) == Some(&b'-')
    }

    pub fn ok(&mut self) {
        self.append_raw(b"+OK\r\n");
    }

    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes an error. `text` starts with the error's code, without the minus sign. Characters from [`byte_char`] are
    /// turned back into the client's bytes.
    pub fn error(&mut self, text: &str) {
        if text.is_ascii() {
            return self.line(b'-', text.as_bytes());
        }
        let mut bytes = Vec::with_capacity(text.len());
        for letter in text.chars() {
            match u32::from(letter).checked_sub(BYTE_CHARS).map(u8::try_from) {
                Some(Ok(byte)) => bytes.push(byte),
                Some(Err(_)) | None => bytes.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        self.line(b'-', &bytes);
    }

    pub fn integer(&mut self, value: i64) {
        self.number(b':', value);
    }

    pub fn bulk(&mut self, bytes: &[u8]) {
        if !self.make_room(bytes.len() + 32) {
            return self.lose(bytes.len());
        }
        self.put_number(b'$', bytes.len() as i64);
        self.buffer.extend_from_slice(bytes);
        self.buffer.extend_from_slice(b"\r\n");
    }

    fn lose(&mut self, text_bytes: usize) {
        self.lost_bytes = self.lost_bytes.saturating_add(text_bytes + "$100\r\n\r\n".len());
    }

    /// False if the reply is discarded instead. § Every element asks, since millions of small ones make a large reply.
    #[inline]
    pub fn make_room(&mut self, bytes: usize) -> bool {
        let len = self.buffer.len();
        let must_ask = || matches!(self.limit, Limit::Metered(_, granted) if len + bytes > granted);
        !self.discarded && ((bytes <= self.buffer.capacity() - len && !must_ask()) || self.grow(bytes))
    }

    #[cold]
    #[inline(never)]
    fn grow(&mut self, bytes: usize) -> bool {
        let len = self.buffer.len();
        match &mut self.limit {
            Limit::Kept(bytes_max) => self.discarded |= len + bytes > *bytes_max,
            Limit::Metered(meter, granted) if len + bytes > *granted => {
                *granted = len + bytes + (len / 16).max(METERED_BYTES_MIN);
                let is_copied = self.buffer.capacity() < *granted;
                self.discarded |= !meter.add(*granted - if is_copied { 0 } else { len });
                if is_copied && !self.discarded {
                    let mut larger = BytesMut::with_capacity(meter.capacity_for(*granted));
                    larger.put_slice(&self.buffer);
                    self.buffer = larger;
                }
            }
            Limit::None | Limit::Metered(..) => (),
        }
        if !self.discarded {
            self.buffer.reserve(bytes);
        }
        !self.discarded
    }

    /// Writes a bulk string of `length` bytes that come in pieces. A large string is kept by reference count until the
    /// reply is filled in.
    pub fn bulk_pieces(&mut self, length: usize, pieces: impl IntoIterator<Item = Bytes>) {
        let large_min =
            if self.buffer.len() >= LONG_BYTES_MIN { UNCOPIED_BYTES_MIN_IN_LONG } else { UNCOPIED_BYTES_MIN };
        if !self.make_room(if length < large_min { length + 32 } else { 32 }) {
            return self.lose(length);
        }
        self.put_number(b'$', length as i64);
        for value in pieces {
            if length < large_min {
                self.buffer.put_slice(&value);
            } else {
                self.large_bytes += value.len();
                self.large.push(Large { at: self.buffer.len(), value });
            }
        }
        self.buffer.put_slice(b"\r\n");
    }

    /// Writes a bulk string that was made for this reply, without copying a large one. § The caller has asked the
    /// meter for its memory.
    pub fn bulk_made(&mut self, bytes: Vec<u8>) {
        let capacity = bytes.capacity();
        let large_count = self.large.len();
        self.bulk_pieces(bytes.len(), [bytes.into()]);
        if self.large.len() > large_count {
            self.made_bytes += capacity + SHARED_HEADER_BYTES;
        }
    }

    pub fn null(&mut self) {
        self.append_raw(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    pub fn null_array(&mut self) {
        self.append_raw(match self.protocol {
            Protocol::Resp2 => b"*-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// `count` elements follow.
    pub fn array(&mut self, count: usize) {
        self.number(b'*', count as i64);
    }

    /// Makes an array of the `count` elements that were written from `start` on.
    pub fn array_since(&mut self, start: usize, count: usize) {
        self.insert(start, number_line(b'*', count as i64, &mut [0; _]));
    }

    /// Puts encoded bytes between two elements, without a second buffer.
    pub fn insert(&mut self, at: usize, bytes: &[u8]) {
        if self.make_room(bytes.len()) {
            self.buffer.put_slice(bytes);
            self.buffer[at..].rotate_right(bytes.len());
            self.large.iter_mut().rev().take_while(|large| large.at > at).for_each(|large| large.at += bytes.len());
        }
    }

    /// `count` pairs follow; in RESP2 an array of twice as many elements.
    pub fn map(&mut self, count: usize) {
        match self.protocol {
            Protocol::Resp2 => self.number(b'*', 2 * count as i64),
            Protocol::Resp3 => self.number(b'%', count as i64),
        }
    }

    pub fn set(&mut self, count: usize) {
        match self.protocol {
            Protocol::Resp2 => self.number(b'*', count as i64),
            Protocol::Resp3 => self.number(b'~', count as i64),
        }
    }

    pub fn push(&mut self, count: usize) {
        match self.protocol {
            Protocol::Resp2 => self.number(b'*', count as i64),
            Protocol::Resp3 => self.number(b'>', count as i64),
        }
    }

    /// The shortest decimal form that reads back as `value`, spelt as Redis spells it.
    pub fn double(&mut self, value: f64) {
        if self.discarded {
            return self.lose(size_of::<f64>());
        }
        with_double_text(value, |text| match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => self.line(b',', text),
        });
    }

    pub fn boolean(&mut self, value: bool) {
        self.append_raw(match (self.protocol, value) {
            (Protocol::Resp2, true) => b":1\r\n",
            (Protocol::Resp2, false) => b":0\r\n",
            (Protocol::Resp3, true) => b"#t\r\n",
            (Protocol::Resp3, false) => b"#f\r\n",
        });
    }

    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits.as_bytes()),
            Protocol::Resp3 => self.line(b'(', digits.as_bytes()),
        }
    }

    /// Text for people; `format` has three letters, `txt` or `mkd`.
    pub fn verbatim(&mut self, format: &str, text: &[u8]) {
        if !self.make_room(text.len() + 32) {
            return;
        }
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.put_number(b'=', text.len() as i64 + 4);
                self.buffer.put_slice(format.as_bytes());
                self.buffer.put_u8(b':');
                self.buffer.put_slice(text);
                self.buffer.put_slice(b"\r\n");
            }
        }
    }

    /// Bytes that are encoded already.
    #[inline]
    pub fn append_raw(&mut self, bytes: &[u8]) {
        if self.make_room(bytes.len()) {
            // Unlike `put_slice`, this is inlined, and shares its check of the capacity with `make_room`.
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// A line may hold no line break: what a client sent and an error repeats must not forge a reply.
    fn line(&mut self, kind: u8, text: &[u8]) {
        if !self.make_room(text.len() + 3) {
            return;
        }
        self.buffer.put_u8(kind);
        let start = self.buffer.len();
        self.buffer.put_slice(text);
        for byte in &mut self.buffer[start..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.buffer.put_slice(b"\r\n");
    }

    fn number(&mut self, kind: u8, value: i64) {
        self.append_raw(number_line(kind, value, &mut [0; _]));
    }

    fn put_number(&mut self, kind: u8, value: i64) {
        self.buffer.extend_from_slice(number_line(kind, value, &mut [0; _]));
    }
}

#[cfg(test)]
#[path = "reply_tests.rs"]
mod tests;
