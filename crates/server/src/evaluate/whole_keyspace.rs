//! KEYS, SCAN, RANDOMKEY, DBSIZE and the flushes inside a transaction or script, where they see its earlier writes.

use kvorum_command::{Flag, NodeCommand, Row, TransactionError, WireError};
use kvorum_keyspace::Time;
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::random;

use crate::commands::{is_flush_mode, keys_at, scan_at};
use crate::evaluate::run::{Interruption, Place, Running};
use crate::leader::refusal_of_flush;

pub fn is_whole_keyspace(command: NodeCommand) -> bool {
    use NodeCommand::{Dbsize, Flushall, Flushdb, Keys, Randomkey, Scan};
    matches!(command, Keys | Scan | Randomkey | Dbsize | Flushall | Flushdb)
}

impl Running<'_, '_> {
    /// § An entry belongs to one group. With several, these commands would silently miss the keys of the others.
    pub fn check_whole(&self, row: &'static Row) -> Result<(), WireError> {
        if !self.caller.shared.has_single_group() {
            return Err(self.caller.shared.advise(TransactionError::NeedsSingleGroup(row.name).into()));
        }
        let written = self.place.as_ref().filter(|_| row.has(Flag::Write));
        written.and_then(|place| refusal_of_flush(place.group, &self.caller.shared)).map_or(Ok(()), Err)
    }

    pub fn whole(&mut self, command: NodeCommand, args: &Args<'_>, reply: &mut Reply) -> Result<(), Interruption> {
        let (any_key_slot, reply_room) = (KeySlot::new(0).expect("0 is a key slot"), self.reply_room());
        let Place { evaluation, .. } = self.place.as_mut().ok_or(Interruption::NeedsKeys(any_key_slot))?;
        let (database, stamp) = (self.database, evaluation.stamp());
        if !matches!(command, NodeCommand::Flushall | NodeCommand::Flushdb) {
            let Ok(all) = evaluation.merged_keys() else { return Err(self.interruption()) };
            reply.set_meter(reply_room);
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
                return Err(self.lack_of_memory());
            }
        } else if is_flush_mode(&args.behind(1)) {
            evaluation.flush((command == NodeCommand::Flushdb).then_some(database)).map_err(|_| self.interruption())?;
            reply.ok();
        } else {
            WireError::Syntax.reply(reply);
        }
        Ok(())
    }
}
