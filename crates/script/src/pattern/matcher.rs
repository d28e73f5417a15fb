//! Runs a pattern over a text. A repetition takes its preferred length and leaves a choice on a stack. When a later
//! step fails, the newest choice gives its next length, and the match goes on from there.

use std::ops::Range;

use super::captures::{Capture, Trail};
use super::syntax::{Class, PatternError, Step, split_step};
use crate::bridge::{BYTES_PER_WORK, Bridge, POLL_WORK};

/// Repetitions of one match that could still take another length.
const CHOICES_MAX: usize = 200;

pub struct Matcher<'a> {
    bridge: &'a Bridge,
    text: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    trail: Trail,
    choices: Vec<Choice<'a>>,
    /// Work that the bridge has not been told of.
    work: usize,
}

/// How far a match has come.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    /// In the text.
    offset: usize,
    /// The steps that are still to be taken.
    pattern: &'a [u8],
}

struct Choice<'a> {
    /// Behind the repetition, at its present length.
    cursor: Cursor<'a>,
    trail_len: usize,
    alternative: Alternative<'a>,
}

#[derive(Clone, Copy)]
enum Alternative<'a> {
    Shorter { offset_min: usize },
    Longer(Class<'a>),
}

/// A pattern ends at its first zero byte.
pub fn until_zero(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| *byte == 0).next().unwrap_or_default()
}

impl<'a> Matcher<'a> {
    /// A matcher for which a leading `^` is an ordinary character, as in `gmatch`.
    pub fn new(bridge: &'a Bridge, text: &'a [u8], pattern: &'a [u8]) -> Self {
        let work = pattern.len() / BYTES_PER_WORK;
        let pattern = until_zero(pattern);
        Self { bridge, text, pattern, is_anchored: false, trail: Trail::default(), choices: Vec::new(), work }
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
            found = self.end_of_match_at(first)?.map(|end| first..end);
            if found.is_some() || self.is_anchored {
                break;
            }
        }
        self.bridge.spend(std::mem::take(&mut self.work))?;
        Ok(found)
    }

    pub fn capture_count(&self) -> usize {
        self.trail.capture_count()
    }

    /// A capture of the last match, `whole`. If the pattern has no captures, the first is the whole match.
    pub fn capture(&self, index: usize, whole: &Range<usize>) -> mlua::Result<Capture<'a>> {
        match self.trail.capture(index, self.text) {
            Err(PatternError::NoSuchCapture) if index == 0 => Ok(Capture::Text(&self.text[whole.clone()])),
            capture => Ok(capture?),
        }
    }

    fn end_of_match_at(&mut self, start: usize) -> mlua::Result<Option<usize>> {
        self.trail.truncate(0);
        self.choices.clear();
        let mut cursor = Cursor { offset: start, pattern: self.pattern };
        while let Some((step, pattern)) = split_step(cursor.pattern)? {
            self.spend(cursor.pattern.len() - pattern.len())?;
            cursor.pattern = pattern;
            if let Some(length) = self.take(step, cursor)? {
                cursor.offset += length;
            } else if let Some(alternative) = self.backtrack()? {
                cursor = alternative;
            } else {
                return Ok(None);
            }
        }
        Ok(Some(cursor.offset))
    }

    /// How many bytes `step` takes at the cursor's offset; `None` if it fails. The cursor's pattern follows the step.
    #[inline]
    fn take(&mut self, step: Step<'a>, cursor: Cursor<'a>) -> mlua::Result<Option<usize>> {
        let (behind, ahead) = self.text.split_at(cursor.offset);
        Ok(match step {
            Step::One(class) => self.is_at(class, cursor.offset)?.then_some(1),
            Step::Greedy { class, count_min, count_max } => {
                let mut count = 0;
                while count < count_max && self.is_at(class, cursor.offset + count)? {
                    count += 1;
                }
                if count > count_min {
                    let shorter = Alternative::Shorter { offset_min: cursor.offset + count_min };
                    self.leave_choice(Cursor { offset: cursor.offset + count, ..cursor }, shorter)?;
                }
                (count >= count_min).then_some(count)
            }
            Step::Lazy(class) => self.leave_choice(cursor, Alternative::Longer(class)).map(|()| Some(0))?,
            Step::Balanced { open, close } if ahead.first() == Some(&open) => {
                let mut depth = 1_i64;
                let inner_length = ahead[1..].iter().position(|byte| {
                    depth += if *byte == close { -1 } else { i64::from(*byte == open) };
                    depth == 0
                });
                self.spend(inner_length.unwrap_or(ahead.len()))?;
                inner_length.map(|length| length + 2)
            }
            Step::Balanced { .. } => None,
            Step::Frontier(class) => {
                // Beyond both ends, the text counts as zero bytes.
                let is_inside = |byte: Option<&u8>| class.contains(byte.copied().unwrap_or(0));
                (!is_inside(behind.last()) && is_inside(ahead.first())).then_some(0)
            }
            Step::Backreference(index) => match self.trail.capture(index, self.text) {
                Ok(Capture::Text(earlier)) => {
                    self.spend(earlier.len() / BYTES_PER_WORK)?;
                    ahead.starts_with(earlier).then_some(earlier.len())
                }
                Ok(Capture::Position(_)) => None,
                Err(_) => return Err(PatternError::NoSuchCapture.into()),
            },
            Step::Parenthesis(parenthesis) => self.trail.push(parenthesis, cursor.offset).map(|()| Some(0))?,
            Step::EndOfText => ahead.is_empty().then_some(0),
        })
    }

    fn leave_choice(&mut self, cursor: Cursor<'a>, alternative: Alternative<'a>) -> Result<(), PatternError> {
        if self.choices.len() == CHOICES_MAX {
            return Err(PatternError::TooManyChoices);
        }
        self.choices.push(Choice { cursor, trail_len: self.trail.len(), alternative });
        Ok(())
    }

    /// Where the match goes on after a step has failed. `None` if no choice is left.
    fn backtrack(&mut self) -> mlua::Result<Option<Cursor<'a>>> {
        while let Some(Choice { mut cursor, trail_len, alternative }) = self.choices.pop() {
            match alternative {
                Alternative::Shorter { offset_min } if cursor.offset > offset_min => cursor.offset -= 1,
                Alternative::Longer(class) if self.is_at(class, cursor.offset)? => cursor.offset += 1,
                Alternative::Shorter { .. } | Alternative::Longer(_) => continue,
            }
            self.trail.truncate(trail_len);
            self.leave_choice(cursor, alternative)?;
            return Ok(Some(cursor));
        }
        Ok(None)
    }

    #[inline]
    fn is_at(&mut self, class: Class<'_>, offset: usize) -> mlua::Result<bool> {
        self.spend(class.cost())?;
        Ok(self.text.get(offset).is_some_and(|byte| class.contains(*byte)))
    }

    #[inline]
    fn spend(&mut self, work: usize) -> mlua::Result<()> {
        self.work += work;
        if self.work < POLL_WORK { Ok(()) } else { self.bridge.spend(std::mem::take(&mut self.work)) }
    }
}
