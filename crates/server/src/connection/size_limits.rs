//! The limits on keys and commands, checked when an argument's length is announced and before its bytes are buffered.
//!
//! `server/execute/dispatch.rs` checks the same limits on complete requests, which covers keys whose position depends
//! on later arguments. The limits that need no knowledge of commands are in `protocol/limits.rs`.

use kvorum_command::op::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use kvorum_command::{Flag, NodeCommand, Row, Run, WireError, WorstCase, request_worst_case};
use kvorum_control::plane::Route;
use kvorum_group::{needed_bytes, script_peak_bytes};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, AwaitedWord, LINE_BYTES_MAX};

use crate::clients::{Need, Peak, Use};
use crate::forward::peak_at_leader;
use crate::local_node::LocalNode;
use crate::session::{Session, Transaction};

/// The most options that a command has after its value. A request with more arguments to come is assumed to repeat the
/// pattern of its first arguments, which gives an estimate of its size.
const OPTION_COUNT_MAX: usize = 8;

/// The memory that a connection has to reserve before it reads on. Its buffer needs `announced_bytes` to hold the
/// request through the awaited argument. `begun` has the words that have arrived, and the announced number of words.
#[cold]
pub(super) fn need_of(
    begun: Option<(Args<'_>, usize)>,
    announced_bytes: usize,
    session: &Session,
    local: &LocalNode,
) -> Need {
    let may_write = |(words, _): (Args<'_>, usize)| {
        let writes = |row: &&Row| row.has(Flag::Write) || matches!(row.run, Run::Node(NodeCommand::Eval(_)));
        row_of(&words).filter(writes).is_some_and(|row| session.permissions.allows_command(row, &words))
    };
    let expected_bytes = match begun {
        Some((words, word_count)) if word_count > words.len() + OPTION_COUNT_MAX => {
            (announced_bytes.div_ceil(words.len() + 1) * word_count).min(ARGUMENT_BYTES_MAX)
        }
        // An inline command announces no length.
        None if announced_bytes > 0 => announced_bytes.max(LINE_BYTES_MAX),
        Some(_) | None => announced_bytes,
    };
    let word_count = begun.map_or(0, |(_, word_count)| word_count.min(expected_bytes));
    let is_write = begun.is_some_and(may_write) || session.has_queued_write();
    // A command that is queued, or split among groups, is copied more often.
    let is_whole = session.transaction.is_none() && (local.config.cluster_enabled || local.has_single_group());
    let purpose = match begun.and_then(|(words, _)| row_of(&words)) {
        Some(row) if is_write && is_whole && row.deletes_keys() => Use::Delete,
        _ if is_write => Use::Write,
        _ => Use::Other,
    };
    Need { announced_bytes, expected_bytes, word_count, queued_bytes: session.queued_bytes(), purpose }
}

/// The most memory that a write which is being read will take, together with its transaction. The bound is the
/// proposer's, so that a cache does not evict for a request which the proposer then refuses.
#[cold]
pub(super) fn peak_of(word: Option<AwaitedWord<'_>>, transaction: Option<&Transaction>, local: &LocalNode) -> Peak {
    let commands = transaction.map(Transaction::commands);
    let queued = commands.map(|commands| commands.worst_case()).unwrap_or_default();
    let queued_words = commands.and_then(|commands| commands.first()).map(|first| first.args.args());
    let is_forwarded =
        queued_words.or(word.map(|word| word.before)).is_some_and(|words| is_led_elsewhere(&words, local));
    let peak_bytes = |worst_case: WorstCase| {
        let at_leader_bytes = if is_forwarded { peak_at_leader(worst_case.logged_bytes as usize) } else { 0 };
        needed_bytes(worst_case).max(at_leader_bytes as u64)
    };
    let Some((word, row)) = word.and_then(|word| Some((word, row_of(&word.before)?))) else {
        return Peak::known(peak_bytes(queued) as usize);
    };
    let lengths = || word.before.iter().skip(1).map(<[u8]>::len).chain([word.length]);
    let own = request_worst_case(row, lengths());
    // A command that is split among groups is held once more.
    let is_split = row.split.is_some() && !local.config.cluster_enabled && !local.has_single_group();
    let bytes_of =
        |own: WorstCase| peak_bytes(own).max(needed_bytes(own) + if is_split { own.logged_bytes } else { 0 });
    let least_bytes = bytes_of(queued.then(own));
    // One long value says nothing about the arguments to come.
    let longest = lengths().max().unwrap_or(0);
    let longest_bytes = bytes_of(request_worst_case(row, std::iter::once(longest)));
    let seen_count = word.before.len() as u64;
    let left_count = (word.word_count - word.before.len() - 1) as u64;
    let likely_bytes = least_bytes + bytes_of(own).saturating_sub(longest_bytes) / seen_count * left_count;
    let likely_bytes = if matches!(row.run, Run::Node(NodeCommand::Eval(_))) {
        likely_bytes.max(script_peak_bytes(own.logged_bytes))
    } else if transaction.is_some() {
        // If EXEC follows in the same pipeline, the command is still in the connection's buffer when it runs.
        likely_bytes + own.logged_bytes
    } else {
        likely_bytes
    };
    Peak { least_bytes, likely_bytes, held_bytes: 0 }
}

/// Whether another node leads the first key of the request that begins with `words`.
fn is_led_elsewhere(words: &Args<'_>, local: &LocalNode) -> bool {
    let position = row_of(words).and_then(|row| usize::try_from(row.keys.first).ok()).filter(|position| *position > 0);
    let key = position.and_then(|position| words.get(position));
    key.is_some_and(|key| matches!(local.control.routes.route(KeySlot::of_key(key)), Route::Moved(_)))
}

/// The error for a request that is certain to be too large, whatever follows.
pub fn check_announced(word: &AwaitedWord<'_>) -> Result<(), WireError> {
    let is_key =
        |row| kvorum_command::key_positions(row, word.word_count).any(|position| position == word.before.len());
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
    let row = kvorum_command::table::lookup(words.get(0)?)?;
    if row.is_container() { kvorum_command::table::subcommand(row, words.get(1)?) } else { Some(row) }
}
