//! Lua 5.1's pattern language, as section 5.4.1 of its manual defines it. Lua's own matcher recurses without a limit
//! and can backtrack for years where no hook runs; this one limits its depth and reports its work.
//!
//! As in Lua, the pattern is interpreted while it is matched, so a malformed part fails only if the match reaches it.

use std::ops::Range;

use crate::script::bridge::{BYTES_PER_WORK, Bridge, POLL_WORK};

const CAPTURES_MAX: usize = 32;
/// Repetitions and parentheses that one match may pass. Later versions of Lua have the same limit.
const DEPTH_MAX: usize = 200;

/// What a pair of parentheses captured.
#[derive(Debug, Clone, Copy)]
enum Slot {
    Open(usize),
    Closed(usize, usize),
    Position(usize),
}

pub enum Capture<'a> {
    Text(&'a [u8]),
    /// Counted from 1.
    Position(usize),
}

pub struct Matcher<'a> {
    bridge: &'a Bridge,
    text: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    slots: Vec<Slot>,
    /// Work that the bridge has not been told of.
    work: usize,
}

/// Where a match ends in the text, if there is one.
type End = mlua::Result<Option<usize>>;

fn error<T>(message: &str) -> mlua::Result<T> {
    Err(mlua::Error::runtime(message))
}

/// A pattern ends at its first zero byte.
pub fn until_zero(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| *byte == 0).next().unwrap_or_default()
}

impl<'a> Matcher<'a> {
    /// A matcher for which a leading `^` is an ordinary character, as in `gmatch`.
    pub fn new(bridge: &'a Bridge, text: &'a [u8], pattern: &'a [u8]) -> Self {
        let work = pattern.len() / BYTES_PER_WORK;
        Self { bridge, text, pattern: until_zero(pattern), is_anchored: false, slots: Vec::new(), work }
    }

    /// Lets a leading `^` tie the match to the position where the search starts.
    pub fn with_anchor(self) -> Self {
        match self.pattern.strip_prefix(b"^") {
            Some(pattern) => Self { pattern, is_anchored: true, ..self },
            None => self,
        }
    }

    pub fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// The first match that begins at `start` or later.
    pub fn search(&mut self, start: usize) -> mlua::Result<Option<Range<usize>>> {
        let mut found = None;
        for first in start..=self.text.len() {
            self.slots.clear();
            found = self.rest(first, 0, 0)?.map(|end| first..end);
            if found.is_some() || self.is_anchored {
                break;
            }
        }
        self.bridge.spend(std::mem::take(&mut self.work))?;
        Ok(found)
    }

    pub fn capture_count(&self) -> usize {
        self.slots.len()
    }

    /// A capture of the last match, `whole`. If the pattern has no captures, the first is the whole match.
    pub fn capture(&self, index: usize, whole: &Range<usize>) -> mlua::Result<Capture<'a>> {
        match self.slots.get(index) {
            Some(Slot::Closed(start, end)) => Ok(Capture::Text(&self.text[*start..*end])),
            Some(Slot::Position(at)) => Ok(Capture::Position(at + 1)),
            Some(Slot::Open(_)) => error("unfinished capture"),
            None if index == 0 => Ok(Capture::Text(&self.text[whole.clone()])),
            None => error("invalid capture index"),
        }
    }

    fn spend(&mut self, work: usize) -> mlua::Result<()> {
        self.work += work;
        if self.work < POLL_WORK { Ok(()) } else { self.bridge.spend(std::mem::take(&mut self.work)) }
    }

    /// Matches the pattern from `item` on against the text from `at` on.
    fn rest(&mut self, mut at: usize, mut item: usize, depth: usize) -> End {
        if depth > DEPTH_MAX {
            return error("pattern too complex");
        }
        let pattern = self.pattern;
        loop {
            self.spend(1)?;
            let (end, next_item) = match pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', ..] => return self.open(Slot::Position(at), at, item + 2, depth),
                [b'(', ..] => return self.open(Slot::Open(at), at, item + 1, depth),
                [b')', ..] => return self.close(at, item + 1, depth),
                [b'%', b'b', open, close, ..] => (self.balanced(at, [open, close])?, item + 4),
                [b'%', b'b', ..] => return error("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let set = self.class(item + 2)?;
                    let before = at.checked_sub(1).map_or(0, |before| self.text[before]);
                    let here = self.text.get(at).copied().unwrap_or(0);
                    ((!contains(set, before) && contains(set, here)).then_some(at), item + 2 + set.len())
                }
                [b'%', b'f', ..] => return error("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', ..] => (self.repeated_capture(at, digit)?, item + 2),
                _ => {
                    let class = self.class(item)?;
                    let after = item + class.len();
                    let is_match = self.is_in(class, at);
                    match pattern.get(after) {
                        Some(b'?') => match is_match.then(|| self.rest(at + 1, after + 1, depth + 1)).transpose()? {
                            Some(Some(end)) => return Ok(Some(end)),
                            Some(None) | None => (Some(at), after + 1),
                        },
                        Some(b'+') if !is_match => return Ok(None),
                        Some(b'+') => return self.longest(at + 1, class, after + 1, depth),
                        Some(b'*') => return self.longest(at, class, after + 1, depth),
                        Some(b'-') => return self.shortest(at, class, after + 1, depth),
                        _ => (is_match.then_some(at + 1), after),
                    }
                }
            };
            let Some(end) = end else { return Ok(None) };
            (at, item) = (end, next_item);
        }
    }

    /// The character class that begins at `item`: one character, an escape or a set in brackets.
    fn class(&mut self, item: usize) -> mlua::Result<&'a [u8]> {
        let rest = &self.pattern[item..];
        let length = match rest {
            [b'%'] => return error("malformed pattern (ends with '%')"),
            [b'%', ..] => 2,
            [b'[', ..] => {
                // The first member may be a closing bracket.
                let mut at = if rest.get(1) == Some(&b'^') { 2 } else { 1 };
                loop {
                    let Some(member) = rest.get(at) else { return error("malformed pattern (missing ']')") };
                    at += if *member == b'%' { 2 } else { 1 };
                    if rest.get(at) == Some(&b']') {
                        break at + 1;
                    }
                }
            }
            _ => 1,
        };
        self.work += length;
        Ok(&rest[..length])
    }

    fn is_in(&self, class: &[u8], at: usize) -> bool {
        self.text.get(at).is_some_and(|byte| contains(class, *byte))
    }

    fn longest(&mut self, start: usize, class: &[u8], item: usize, depth: usize) -> End {
        let mut end = start;
        while self.is_in(class, end) {
            self.spend(class.len())?;
            end += 1;
        }
        for at in (start..=end).rev() {
            if let Some(end) = self.rest(at, item, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], item: usize, depth: usize) -> End {
        loop {
            let end = self.rest(at, item, depth + 1)?;
            if end.is_some() || !self.is_in(class, at) {
                return Ok(end);
            }
            self.work += class.len();
            at += 1;
        }
    }

    fn open(&mut self, slot: Slot, at: usize, item: usize, depth: usize) -> End {
        if self.slots.len() == CAPTURES_MAX {
            return error("too many captures");
        }
        self.slots.push(slot);
        let end = self.rest(at, item, depth + 1)?;
        if end.is_none() {
            self.slots.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, item: usize, depth: usize) -> End {
        let innermost = self.slots.iter().enumerate().rev().find_map(|(index, slot)| match slot {
            Slot::Open(start) => Some((index, *start)),
            Slot::Closed(..) | Slot::Position(_) => None,
        });
        let Some((index, start)) = innermost else { return error("invalid pattern capture") };
        self.slots[index] = Slot::Closed(start, at);
        let end = self.rest(at, item, depth + 1)?;
        if end.is_none() {
            self.slots[index] = Slot::Open(start);
        }
        Ok(end)
    }

    fn balanced(&mut self, start: usize, [open, close]: [u8; 2]) -> End {
        if self.text.get(start) != Some(&open) {
            return Ok(None);
        }
        let mut level = 1_usize;
        for at in start + 1..self.text.len() {
            self.spend(1)?;
            if self.text[at] == close {
                level -= 1;
                if level == 0 {
                    return Ok(Some(at + 1));
                }
            } else if self.text[at] == open {
                level += 1;
            }
        }
        Ok(None)
    }

    fn repeated_capture(&mut self, at: usize, digit: u8) -> End {
        match digit.checked_sub(b'1').and_then(|index| self.slots.get(usize::from(index))) {
            Some(&Slot::Closed(start, end)) => {
                self.work += (end - start) / BYTES_PER_WORK;
                Ok(self.text[at..].starts_with(&self.text[start..end]).then_some(at + end - start))
            }
            Some(Slot::Position(_)) => Ok(None),
            Some(Slot::Open(_)) | None => error("invalid capture index"),
        }
    }
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => escape_contains(*letter, byte),
        [b'[', b'^', members @ .., b']'] => !set_contains(members, byte),
        [b'[', members @ .., b']'] => set_contains(members, byte),
        _ => class == [byte],
    }
}

fn set_contains(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            // A range can end in the first half of an escape. Lua then reads the second half as escaping the bracket.
            [b'%'] => return byte == b']',
            [b'%', letter, rest @ ..] => (escape_contains(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

fn escape_contains(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member == letter.is_ascii_lowercase()
}
