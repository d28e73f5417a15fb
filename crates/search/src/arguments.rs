//! Reads a command's words from left to right. Keywords are case-insensitive.

use std::str::FromStr;

use super::error::SearchError;

pub(super) struct Arguments<'a, 'w>(pub &'w [&'a [u8]]);

impl<'a, 'w> Arguments<'a, 'w> {
    pub(super) fn next_word(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// Skips the next word if it is `keyword`.
    pub(super) fn accept(&mut self, keyword: &str) -> bool {
        self.0.first().is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes())) && self.next_word().is_some()
    }

    pub(super) fn value(&mut self, option: &'static str) -> Result<&'a [u8], SearchError> {
        self.next_word().ok_or(SearchError::MissingArgument(option))
    }

    pub(super) fn number<T: FromStr>(&mut self, option: &'static str) -> Result<T, SearchError> {
        let reason = "Could not convert argument to expected type";
        parse(self.value(option)?).ok_or(SearchError::BadArgument { option, reason })
    }

    /// A count, and then that many words.
    pub(super) fn counted(&mut self, option: &'static str) -> Result<&'w [&'a [u8]], SearchError> {
        let count: usize = self.number(option)?;
        self.0.split_off(..count).ok_or(SearchError::MissingArgument(option))
    }
}

pub(super) fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// A decimal number or an infinity, but never NaN. Negative zero becomes zero, so that the two sort as equal.
pub(super) fn parse_number(word: &[u8]) -> Option<f64> {
    parse::<f64>(word).filter(|number| !number.is_nan()).map(|number| number + 0.0)
}

/// The word in upper case, for matching against keywords. It is cut off behind the length of any keyword.
pub(super) fn keyword(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(32)]).to_ascii_uppercase()
}
