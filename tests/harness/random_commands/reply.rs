//! Replies in RESP2 or RESP3, and the ways to compare them.

use std::fmt;
use std::io::{self, BufRead, ErrorKind, Read};

/// The most bytes of a string and the most elements of a list that a failure shows.
const SHOWN_BYTES_MAX: usize = 100;
pub const SHOWN_ITEMS_MAX: usize = 24;

/// Removes from a reply what may differ between two correct servers. A family can define its own.
pub type Compare = fn(&mut Reply);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reply {
    /// The type byte.
    pub kind: u8,
    /// A string's bytes, or else the rest of the first line.
    pub text: Vec<u8>,
    /// The elements of an aggregate. A map's keys and values alternate.
    pub items: Vec<Reply>,
}

pub fn exact(_: &mut Reply) {}

/// The elements may come in any order.
pub fn unordered(reply: &mut Reply) {
    reply.items.sort();
}

/// The pairs of a map, of a flat array or of an array of pairs may come in any order.
pub fn unordered_pairs(reply: &mut Reply) {
    if reply.items.iter().any(|item| !item.items.is_empty()) {
        return unordered(reply);
    }
    let mut pairs: Vec<_> = reply.items.chunks(2).collect();
    pairs.sort();
    reply.items = pairs.concat();
}

/// For random replies: only types, lengths of aggregates, nulls and errors count.
pub fn shape(reply: &mut Reply) {
    if matches!(reply.kind, b'$' | b':' | b',') {
        reply.text.clear();
    }
    reply.items.iter_mut().for_each(shape);
}

/// Where Redis says "Redis command", Valkey says "command". Valkey alone names an unknown subcommand.
pub fn in_common_words(reply: &mut Reply) {
    if reply.kind == b'-' && reply.text.starts_with(b"ERR unknown subcommand '") {
        reply.text = b"ERR Unknown command called from script".to_vec();
    } else if reply.kind == b'-' && reply.text.ends_with(b" from script") {
        reply.text = String::from_utf8_lossy(&reply.text).replace("Redis ", "").into_bytes();
    }
}

impl Reply {
    pub fn read(input: &mut impl BufRead) -> Self {
        Self::try_read(input).expect("answers")
    }

    /// RESP2's null string gets the kind `N`, so that it differs from the string "-1". Bytes that are no reply give
    /// `InvalidData`.
    pub fn try_read(input: &mut impl BufRead) -> io::Result<Self> {
        let invalid = |line: &[u8]| io::Error::new(ErrorKind::InvalidData, format!("no reply: {}", show(line)));
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line)?;
        let (kind, text) = match &line[..] {
            [kind, text @ .., b'\r', b'\n'] => (*kind, text),
            [.., b'\n'] => return Err(invalid(&line)),
            _ => return Err(ErrorKind::UnexpectedEof.into()),
        };
        let mut reply = Self { kind, text: text.to_vec(), items: Vec::new() };
        let mut read_items = |count: usize| (0..count).map(|_| Self::try_read(input)).collect::<io::Result<_>>();
        match (kind, String::from_utf8_lossy(text).parse::<usize>()) {
            (b'$', Err(_)) => reply.kind = b'N',
            (b'$' | b'=', Ok(length)) => {
                reply.text = vec![0; length + 2];
                Read::read_exact(input, &mut reply.text)?;
                if reply.text.split_off(length) != b"\r\n" {
                    return Err(invalid(&reply.text));
                }
            }
            (b'*' | b'~' | b'>', Ok(count)) => reply.items = read_items(count)?,
            (b'%', Ok(count)) => reply.items = read_items(2 * count)?,
            _ => (),
        }
        Ok(reply)
    }

    /// Says where two unequal replies first differ, which may lie beyond what is shown of them.
    pub fn first_difference(&self, other: &Self) -> String {
        match self.items.iter().zip(&other.items).enumerate().find(|(_, (ours, theirs))| ours != theirs) {
            Some((index, (ours, theirs))) => format!("element {index}: {}", ours.first_difference(theirs)),
            None => format!("{self} against {other}"),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", char::from(self.kind), show(&self.text))?;
        if !self.items.is_empty() {
            let shown: Vec<_> = self.items.iter().take(SHOWN_ITEMS_MAX).map(Self::to_string).collect();
            write!(f, "[{}{}]", shown.join(" "), if self.items.len() > shown.len() { " .." } else { "" })?;
        }
        Ok(())
    }
}

pub fn show(bytes: &[u8]) -> String {
    match bytes.split_at_checked(SHOWN_BYTES_MAX) {
        Some((start, [_, ..])) => format!("\"{}\"..({} bytes)", start.escape_ascii(), bytes.len()),
        _ => format!("\"{}\"", bytes.escape_ascii()),
    }
}

#[test]
fn each_comparison_ignores_only_what_it_names() {
    let cases: [(Compare, &str, &str, bool); 9] = [
        (exact, "*2 :1 :2 ", "*2 :2 :1 ", false),
        (exact, "$-1 ", "$2 -1 ", false),
        (unordered, "*2 :1 :2 ", "*2 :2 :1 ", true),
        (unordered, "*2 :1 :2 ", "~2 :1 :2 ", false),
        (unordered_pairs, "%2 +a :1 +b :2 ", "%2 +b :2 +a :1 ", true),
        (unordered_pairs, "%2 +a :1 +b :2 ", "%2 +a :2 +b :1 ", false),
        (shape, "*1 $1 a ", "*1 $2 bc ", true),
        (shape, "$1 a ", "$-1 ", false),
        (shape, "-ERR ", "-WRONGTYPE ", false),
    ];
    for (compare, left, right, is_equal) in cases {
        let mut replies = [left, right].map(|text| Reply::read(&mut text.replace(' ', "\r\n").as_bytes()));
        replies.iter_mut().for_each(compare);
        assert_eq!(replies[0] == replies[1], is_equal, "{left}against {right}");
    }
}
