//! The limits on keys and commands, checked when a word's length is announced and before its bytes are buffered.
//!
//! `server/dispatch.rs` checks the same limits on complete requests, which covers keys whose position depends
//! on later words. The limits that need no knowledge of commands are in `protocol/limits.rs`.

use crate::command::op::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use crate::command::{self, Row, WireError};
use crate::protocol::{Args, AwaitedWord};

/// The error for a request that is certain to be too large, whatever follows.
pub fn check_announced(word: &AwaitedWord<'_>) -> Result<(), WireError> {
    let is_key = |row| command::key_positions(row, word.word_count).any(|position| position == word.before.len());
    if word.total_length > ARGUMENT_BYTES_MAX {
        Err(WireError::CommandTooLarge)
    } else if word.length > KEY_BYTES_MAX && row_of(&word.before).is_some_and(is_key) {
        Err(WireError::KeyTooLong)
    } else {
        Ok(())
    }
}

/// The command or subcommand that the first words of a request name.
pub fn row_of(words: &Args<'_>) -> Option<&'static Row> {
    let row = command::table::lookup(words.get(0)?)?;
    if row.is_container() { command::table::subcommand(row, words.get(1)?) } else { Some(row) }
}
