//! Turns Redis's commands, and the keys of its snapshot, into the ops of a group that has all slots. Hot path.

use bytes::BytesMut;

use super::error::ReplayError;
use super::indexes::IndexStep;
use super::json::JsonDialect;
use super::libraries::LibraryStep;
use crate::clock::Timestamp;
use crate::command::op::{self, BODY_BYTES_MAX, OpWriter};
use crate::command::{self, ChannelKind, NodeCommand, OpCode, Row, Run, Target, WireError, parse_integer, table};
use crate::keyspace::{DATABASE_COUNT, NOTHING_DUE};
use crate::protocol::{Args, IntegerText, OwnedArgs};
use crate::rdb::file::StoredKey;
use crate::slot::KeySlot;
use crate::transfer::rebuild::{Piece, rebuild};
use crate::transfer::time_series::{RuleReach, lost_rules, needs_pieces};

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
    /// The highest feature level that the ops may have.
    level: u16,
    command_count: usize,
    bytes: usize,
}

impl Writes {
    pub fn new(level: u16) -> Self {
        Self { level, ..Self::default() }
    }

    pub fn is_full(&self) -> bool {
        self.command_count >= BATCH_COMMANDS_MAX
            || self.bytes >= BATCH_BYTES_MAX
            || !self.library_steps.is_empty()
            || !self.index_steps.is_empty()
    }

    /// Returns the batch, and begins the next one.
    pub fn take(&mut self) -> Self {
        std::mem::replace(self, Self { database: self.database, dialect: self.dialect, ..Self::new(self.level) })
    }

    /// Adds all of the commands or none. Only Redis 6.2 sends expiry times that count from `now`.
    pub fn add_unit<'a>(
        &mut self,
        mut commands: impl ExactSizeIterator<Item = Args<'a>>,
        now: Timestamp,
    ) -> Result<(), ReplayError> {
        let (bytes, steps, messages) = (self.ops.len(), self.library_steps.len(), self.messages.len());
        let (database, index_steps) = (self.database, self.index_steps.len());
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
        // § Without the rule, the later writes to its source would not reach its destination.
        if let Some(rule) = lost_rules(key, RuleReach::of_cluster(1, self.level)).into_iter().next() {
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
        if let Some(step) = IndexStep::of(args) {
            self.index_steps.push(step);
            return Ok(());
        }
        // The flush that precedes a snapshot does not come this way, so the indexes outlast a new copy of the keys.
        if args[0].eq_ignore_ascii_case(b"flushall") || (self.database == 0 && args[0].eq_ignore_ascii_case(b"flushdb"))
        {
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
                let trimmed = without_trim_limit(row, args);
                let args = &trimmed.as_ref().map_or(*args, OwnedArgs::args);
                let target = target_of(row, args).map_err(|error| ReplayError::failed(row.name, error))?;
                let code = target.code().expect("a write has an op code");
                self.encode(row, code, target.key_slot, |op| target.plan(args, now, op))?;
            }
            Run::Node(NodeCommand::Flushall) => {
                self.encode(row, OpCode::FLUSH_ALL, KeySlot::of_key(b""), |_| Ok(()))?
            }
            Run::Node(NodeCommand::Flushdb) => self.encode(row, OpCode::FLUSH, KeySlot::of_key(b""), |_| Ok(()))?,
            Run::Node(NodeCommand::Select) => {
                self.database = parse_integer(&args[1]).ok_or_else(unknown)?.cast_unsigned()
            }
            Run::Node(NodeCommand::Function(command)) => self.library_steps.extend(LibraryStep::of(command, args)),
            Run::Node(NodeCommand::Publish(kind)) => self.messages.push((kind, OwnedArgs::copy(args))),
            // These change only the link or a cache. The one read that Redis passes on is PFCOUNT.
            Run::Node(NodeCommand::Ping | NodeCommand::Replconf | NodeCommand::Script(_)) | Run::Read(_) => (),
            Run::Node(_) if matches!(row.name, "eval" | "evalsha") => {
                return Err(ReplayError::Script(row.name.to_uppercase()));
            }
            Run::Node(_) | Run::Container => return Err(unknown()),
        }
        Ok(())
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
            let (needed, current) = (op.level(code), self.level);
            if needed <= current { Ok(()) } else { Err(WireError::FeatureLevel { needed, current }) }
        });
        encoded.map_err(|error| ReplayError::failed(row.name, error))?;
        if self.ops.len() <= BODY_BYTES_MAX { Ok(()) } else { Err(ReplayError::TooLarge) }
    }
}

fn target_of(row: &'static Row, args: &Args<'_>) -> Result<Target, WireError> {
    match (command::key_slot_of(row, args), command::check_reach(row, args)) {
        (Ok(Some(key_slot)), Ok(())) => Ok(Target { row, key_slot, is_joint: false }),
        (Ok(None), Ok(())) => Err(WireError::WrongArity(row.name)),
        (Err(WireError::CrossSlot), _) | (Ok(_), Err(_)) => {
            Ok(Target { row, key_slot: command::key_slots_of(row, args)?[0], is_joint: true })
        }
        (Err(error), _) => Err(error),
    }
}

/// Redis makes an approximate trim exact but leaves its LIMIT in, which no client may send and which no longer counts.
fn without_trim_limit(row: &Row, args: &Args<'_>) -> Option<OwnedArgs> {
    if !matches!(row.name, "xadd" | "xtrim") {
        return None;
    }
    let (mut words, mut at) = (args.iter().collect::<Vec<_>>(), 2);
    while at + 1 < words.len() {
        match &words[at].to_ascii_lowercase()[..] {
            b"limit" => drop(words.drain(at..at + 2)),
            b"maxlen" | b"minid" => at += if matches!(words[at + 1], b"=" | b"~") { 3 } else { 2 },
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => at += 1,
            b"idmpauto" => at += 2,
            b"idmp" => at += 3,
            _ => break,
        }
    }
    (words.len() < args.len()).then(|| OwnedArgs::from_words(&words))
}
