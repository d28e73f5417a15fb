//! Turns Redis's commands, and the keys of its snapshot, into ops. Hot path.

use std::sync::Arc;

use bytes::BytesMut;
use kvorum_command::op::{self, BODY_BYTES_MAX, OpWriter};
use kvorum_command::{
    ChannelKind, Flag, NodeCommand, OpCode, Parts, Row, Run, ScriptSource, Target, WireError, parse_integer, table,
};
use kvorum_group::plan_flush_of;
use kvorum_keyspace::rdb::file::StoredKey;
use kvorum_keyspace::{DATABASE_COUNT, NOTHING_DUE};
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_protocol::{Args, IntegerText, OwnedArgs};
use kvorum_runtime::clock::{Moment, Timestamp};

use super::error::ReplayError;
use super::indexes::IndexStep;
use super::json::JsonDialect;
use super::leftovers::without_leftovers;
use super::libraries::LibraryStep;
use super::share::Share;
use crate::rebuild::{Piece, rebuild};
use crate::time_series::{RuleReach, lost_rules, needs_pieces};

/// A batch is full at either number. One unit may take it beyond them.
const BATCH_COMMANDS_MAX: usize = 8000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A batch that is being collected.
#[derive(Default)]
pub struct Writes {
    pub ops: BytesMut,
    pub has_transaction: bool,
    pub library_steps: Vec<LibraryStep>,
    pub(crate) index_steps: Vec<IndexStep>,
    /// PUBLISH and SPUBLISH.
    pub messages: Vec<(ChannelKind, OwnedArgs)>,
    /// As the last SELECT has left it.
    pub database: u64,
    pub(crate) dialect: JsonDialect,
    /// `None` for a whole Redis and a group that has all slots.
    pub share: Option<Arc<Share>>,
    pub bytes_max: usize,
    /// The highest feature level that the ops may have.
    level: u16,
    command_count: usize,
    bytes: usize,
}

impl Writes {
    pub fn new(level: u16) -> Self {
        Self { level, bytes_max: BATCH_BYTES_MAX, ..Self::default() }
    }

    pub fn is_full(&self) -> bool {
        self.command_count >= BATCH_COMMANDS_MAX
            || self.bytes >= self.bytes_max
            || !self.library_steps.is_empty()
            || !self.index_steps.is_empty()
    }

    /// Returns the batch, and begins the next one.
    pub fn take(&mut self) -> Self {
        let Self { database, dialect, level, bytes_max, .. } = *self;
        std::mem::replace(self, Self { database, dialect, bytes_max, share: self.share.clone(), ..Self::new(level) })
    }

    /// Adds all of the commands or none. Only Redis 6.2 sends expiry times that count from `now`.
    pub fn add_unit<'a>(
        &mut self,
        mut commands: impl ExactSizeIterator<Item = Args<'a>>,
        now: Timestamp,
    ) -> Result<(), ReplayError> {
        let bytes = self.ops.len();
        let steps = self.library_steps.len();
        let messages = self.messages.len();
        let database = self.database;
        let index_steps = self.index_steps.len();
        self.has_transaction |= commands.len() > 1;
        commands.try_for_each(|args| self.add_translated(&args, now)).inspect_err(|_| {
            self.ops.truncate(bytes);
            self.library_steps.truncate(steps);
            self.index_steps.truncate(index_steps);
            self.messages.truncate(messages);
            self.database = database;
        })
    }

    /// Adds a key of a snapshot, also if it is due. Calls `empty` whenever the batch is full.
    pub fn add_key<E: From<ReplayError>>(
        &mut self,
        key: &StoredKey,
        mut empty: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.is_foreign(&key.name) {
            return Ok(());
        }
        // § Without the rule, the later writes to its source would not reach its destination.
        let reach = RuleReach::of_cluster(self.group_count());
        if let Some(rule) = lost_rules(key, reach, Spread::in_force().unwrap_or(&Spread::default())).into_iter().next()
        {
            return Err(ReplayError::LostRule(rule.text).into());
        }
        self.database = key.database;
        let mut run = |command: &[u8], arguments: &[&[u8]]| {
            self.add_words(&[&[command, &key.name], arguments].concat())?;
            if self.is_full() { empty(self) } else { Ok(()) }
        };
        if needs_pieces(key) {
            let mut send = |piece: Piece<'_>| match piece {
                Piece::Write(command, arguments) => run(command, arguments),
                Piece::Measure(..) => Ok(()),
            };
            rebuild(key, &key.name, NOTHING_DUE, &mut send).map_err(ReplayError::Rdb)??;
        } else if let Some(string) = key.string() {
            run(b"SET", &[&string])?;
        } else {
            run(b"RESTORE", &[b"0", &key.payload()])?;
        }
        key.expire_at.map_or(Ok(()), |at| run(b"PEXPIREAT", &[IntegerText::new(at.as_ms()).as_bytes()]))
    }

    /// Adds a command that has no relative time.
    pub fn add_words(&mut self, words: &[&[u8]]) -> Result<(), ReplayError> {
        self.add(&OwnedArgs::from_words(words).args(), NOTHING_DUE)
    }

    fn add_translated(&mut self, args: &Args<'_>, now: Timestamp) -> Result<(), ReplayError> {
        if self.share.as_ref().is_some_and(|share| share.is_move(args)) {
            return Err(ReplayError::SlotMove);
        } else if let Some(step) = IndexStep::of(args) {
            self.index_steps.push(step);
            return Ok(());
        }
        // The flush that precedes a snapshot does not come this way, so the indexes outlast a new copy of the keys.
        let command = table::lookup(&args[0]).and_then(Row::node_command);
        if command == Some(NodeCommand::Flushall) || (self.database == 0 && command == Some(NodeCommand::Flushdb)) {
            self.index_steps.push(IndexStep::DropAll);
        }
        if let Some(commands) = self.dialect.translate(args) {
            self.has_transaction |= commands.len() > 1;
            return commands.iter().try_for_each(|command| self.add(&command.args(), now));
        }
        self.add(args, now)
    }

    fn add(&mut self, args: &Args<'_>, now: Timestamp) -> Result<(), ReplayError> {
        (self.command_count, self.bytes) = (self.command_count + 1, self.bytes + args.span());
        // The table's error would repeat the arguments, which are users' data.
        let unknown = || ReplayError::Unknown(args[0].to_vec());
        let row = table::resolve(args).map_err(|_| unknown())?;
        match row.run {
            Run::Write { .. } | Run::Logged { .. } => {
                let tidied = without_leftovers(row, args);
                let args = &tidied.as_ref().map_or(*args, OwnedArgs::args);
                let target = target_of(row, args).map_err(|error| ReplayError::failed(row.name, error))?;
                let is_divided = target.is_joint && (self.group_count() > 1 || Spread::is_on());
                let Some(share) = self.share.as_ref().filter(|_| is_divided) else {
                    return self.add_write(target, args, now);
                };
                let parts = share.divide(row, args)?;
                // Readers see a group's share of the write at once, also if that share is several ops.
                self.has_transaction |= row.split.is_some_and(|split| split.parts == Parts::PerKeySlot);
                for part in parts {
                    let target = target_of(row, &part.args()).map_err(|error| ReplayError::failed(row.name, error))?;
                    self.add_write(target, &part.args(), now)?;
                }
            }
            Run::Node(NodeCommand::Flushall) => self.add_flush(row, OpCode::FLUSH_ALL)?,
            Run::Node(NodeCommand::Flushdb) => self.add_flush(row, OpCode::FLUSH)?,
            Run::Node(NodeCommand::Select) => {
                self.database = parse_integer(&args[1]).ok_or_else(unknown)?.cast_unsigned()
            }
            Run::Node(NodeCommand::Function(command)) => self.library_steps.extend(LibraryStep::of(command, args)),
            Run::Node(NodeCommand::Publish(kind)) => self.messages.push((kind, OwnedArgs::copy(args))),
            // These change only the link or a cache. The one read that Redis passes on is PFCOUNT.
            Run::Node(NodeCommand::Ping | NodeCommand::Replconf | NodeCommand::Script(_)) | Run::Read(_) => (),
            Run::Node(NodeCommand::Eval(ScriptSource::Text | ScriptSource::Sha)) if !row.has(Flag::Readonly) => {
                return Err(ReplayError::Script(row.name.to_uppercase()));
            }
            Run::Node(_) | Run::Container => return Err(unknown()),
        }
        Ok(())
    }

    fn add_write(&mut self, target: Target, args: &Args<'_>, now: Timestamp) -> Result<(), ReplayError> {
        if kvorum_command::keys_of(target.row, args).next().is_some_and(|key| self.is_foreign(key)) {
            // A shard may still be deleting the keys that it gave away before this stream began.
            return if target.row.deletes_keys() { Ok(()) } else { Err(ReplayError::SlotMove) };
        }
        let code = target.code().expect("a write has an op code");
        // § A group that follows a Redis has no clock offset; see `group/replica/timekeeper.rs`.
        self.encode(target.row, code, target.key_slot, |op| target.plan(args, Moment::at_wall(now), op))
    }

    /// § A shard's flush empties only its own key slots.
    fn add_flush(&mut self, row: &Row, code: OpCode) -> Result<(), ReplayError> {
        let shard = self.share.clone().filter(|share| share.is_of_cluster());
        self.encode(row, if shard.is_some() { OpCode::FLUSH_SLOTS } else { code }, KeySlot::of_key(b""), |op| {
            shard.iter().for_each(|shard| plan_flush_of(&shard.key_slots, code == OpCode::FLUSH_ALL, op));
            Ok(())
        })
    }

    fn is_foreign(&self, key: &[u8]) -> bool {
        self.share.as_ref().is_some_and(|share| !share.key_slots.contains(KeySlot::by_hash(key)))
    }

    fn group_count(&self) -> usize {
        self.share.as_ref().map_or(1, |share| share.topology.groups().len())
    }

    fn encode(
        &mut self,
        row: &Row,
        code: OpCode,
        key_slot: KeySlot,
        plan: impl FnOnce(&mut OpWriter<'_>) -> Result<(), WireError>,
    ) -> Result<(), ReplayError> {
        if self.database >= DATABASE_COUNT as u64 {
            return Err(ReplayError::Database(self.database));
        }
        let encoded = op::encode(&mut self.ops, code, key_slot, |op| {
            op.set_database(self.database as u8);
            plan(op)?;
            let needed = op.level(code);
            let current = self.level;
            if needed <= current { Ok(()) } else { Err(WireError::FeatureLevel { needed, current }) }
        });
        encoded.map_err(|error| ReplayError::failed(row.name, error))?;
        if self.ops.len() <= BODY_BYTES_MAX { Ok(()) } else { Err(ReplayError::TooLarge) }
    }
}

fn target_of(row: &'static Row, args: &Args<'_>) -> Result<Target, WireError> {
    match (kvorum_command::key_slot_of(row, args), kvorum_command::check_reach(row, args)) {
        (Ok(Some(key_slot)), Ok(())) => Ok(Target { row, key_slot, is_joint: false }),
        (Ok(None), Ok(())) => Err(WireError::WrongArity(row.name)),
        (Err(WireError::CrossSlot), _) | (Ok(_), Err(_)) => {
            Ok(Target { row, key_slot: kvorum_command::key_slots_of(row, args)?[0], is_joint: true })
        }
        (Err(error), _) => Err(error),
    }
}
