//! Captures, kept as a trail of the parentheses that a match has passed. Backtracking cuts the trail short.

use super::syntax::{Parenthesis, PatternError};

const CAPTURES_MAX: usize = 32;

pub enum Capture<'a> {
    Text(&'a [u8]),
    /// Counted from 1.
    Position(usize),
}

/// Each parenthesis with its offset in the text.
#[derive(Default)]
pub struct Trail(Vec<(Parenthesis, usize)>);

impl Trail {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn truncate(&mut self, len: usize) {
        self.0.truncate(len);
    }

    pub fn push(&mut self, parenthesis: Parenthesis, offset: usize) -> Result<(), PatternError> {
        let is_close = parenthesis == Parenthesis::Close;
        if is_close && self.count(Parenthesis::Close) == self.count(Parenthesis::Open) {
            return Err(PatternError::UnopenedCapture);
        }
        if !is_close && self.capture_count() == CAPTURES_MAX {
            return Err(PatternError::TooManyCaptures);
        }
        self.0.push((parenthesis, offset));
        Ok(())
    }

    pub fn capture_count(&self) -> usize {
        self.len() - self.count(Parenthesis::Close)
    }

    /// Captures are numbered by their opening parentheses.
    pub fn capture<'a>(&self, index: usize, text: &'a [u8]) -> Result<Capture<'a>, PatternError> {
        let mut passed = self.0.iter().copied();
        let opening = passed.by_ref().filter(|(parenthesis, _)| *parenthesis != Parenthesis::Close).nth(index);
        let (parenthesis, start) = opening.ok_or(PatternError::NoSuchCapture)?;
        if parenthesis == Parenthesis::Empty {
            return Ok(Capture::Position(start + 1));
        }
        let mut nested_count = 0;
        for (parenthesis, end) in passed {
            match parenthesis {
                Parenthesis::Close if nested_count == 0 => return Ok(Capture::Text(&text[start..end])),
                Parenthesis::Close => nested_count -= 1,
                Parenthesis::Open => nested_count += 1,
                Parenthesis::Empty => (),
            }
        }
        Err(PatternError::UnclosedCapture)
    }

    fn count(&self, wanted: Parenthesis) -> usize {
        self.0.iter().filter(|(parenthesis, _)| *parenthesis == wanted).count()
    }
}
