//! KEYS, SCAN, RANDOMKEY, DBSIZE and the flushes inside a transaction or script, where they see its earlier writes.
//!
//! They need a single group. With `--spread`, a request at home may run KEYS and SCAN for home keys.

use kvorum_command::{Flag, NodeCommand, Row, TransactionError, WireError, glob_reaches_prefix};
use kvorum_group::Halt;
use kvorum_keyspace::Time;
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::random;

use crate::commands::{is_flush_mode, keys_at, scan_at, scan_pattern};
use crate::execute::evaluate::run::{Interruption, Place, RunningRequest};
use crate::forward::refusal_of_flush;

/// A pattern is compared with every prefix, perhaps on the group's worker. A longer one is refused.
const HOME_PATTERN_BYTES_MAX: usize = 4096;

pub fn is_whole_keyspace(command: NodeCommand) -> bool {
    use NodeCommand::{Dbsize, Flushall, Flushdb, Keys, Randomkey, Scan};
    matches!(command, Keys | Scan | Randomkey | Dbsize | Flushall | Flushdb)
}

impl RunningRequest<'_, '_> {
    /// § An entry belongs to one group. With several, these commands would silently miss the keys of the others.
    pub fn check_whole(&self, row: &'static Row, args: &Args<'_>) -> Result<(), WireError> {
        if self.place.as_ref().is_none_or(|place| place.key_slot == KeySlot::HOME) && lists_only_home_keys(row, args) {
            return Ok(());
        }
        if !self.caller.shared.local.has_single_group() {
            return Err(self.caller.shared.local.advise(TransactionError::NeedsSingleGroup(row.name).into()));
        }
        let written = self.place.as_ref().filter(|_| row.has(Flag::Write));
        written.and_then(|place| refusal_of_flush(place.group, &self.caller.shared.local)).map_or(Ok(()), Err)
    }

    pub fn whole(&mut self, command: NodeCommand, args: &Args<'_>, reply: &mut Reply) -> Result<(), Interruption> {
        let reply_memory = self.reply_memory();
        // With a single group, any key slot will do.
        let Place { evaluation, .. } = self.place.as_mut().ok_or(Interruption::NeedsKeys(KeySlot::HOME))?;
        let database = self.database;
        let stamp = evaluation.stamp();
        if !matches!(command, NodeCommand::Flushall | NodeCommand::Flushdb) {
            let all = if Spread::is_on() { evaluation.merged_home_keys()? } else { evaluation.merged_keys()? };
            reply.set_meter(reply_memory);
            if command == NodeCommand::Keys {
                keys_at(all, (database, stamp), args, reply);
            } else if command == NodeCommand::Scan {
                scan_at(all, (database, stamp), args, reply);
            } else if command == NodeCommand::Dbsize {
                reply.integer(all.count(database).cast_signed());
            } else if let Some(key) = all.random(database, random::draw_u64(), Time::new(stamp, stamp)) {
                reply.bulk(&key);
            } else {
                reply.null();
            }
            if !reply.end_meter(0) {
                return Err(Halt::NoMemoryForReply.into());
            }
        } else if is_flush_mode(&args.behind(1)) {
            evaluation.flush((command == NodeCommand::Flushdb).then_some(database))?;
            reply.ok();
        } else {
            WireError::Syntax.reply(reply);
        }
        Ok(())
    }
}

/// With `--spread`: whether the command is a KEYS or SCAN whose pattern can match no spread key. § That depends only on
/// the pattern and the prefixes, never on which keys exist or where their slots lie.
fn lists_only_home_keys(row: &Row, args: &Args<'_>) -> bool {
    let Some(spread) = Spread::in_force() else { return false };
    let stays_home = |pattern: &[u8]| {
        pattern.len() <= HOME_PATTERN_BYTES_MAX
            && !spread.prefixes().iter().any(|prefix| glob_reaches_prefix(pattern, prefix.as_bytes()))
    };
    match row.node_command() {
        Some(NodeCommand::Keys) => stays_home(&args[1]),
        // A malformed SCAN lists nothing, and answers with its own error.
        Some(NodeCommand::Scan) => scan_pattern(args).ok().is_none_or(|pattern| pattern.is_some_and(stays_home)),
        _ => false,
    }
}
