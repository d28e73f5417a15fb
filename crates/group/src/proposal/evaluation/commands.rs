//! Runs one command of an evaluation: loads its keys into the scratch copy, and reads them or appends its op.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{Mark, OpCode, ReadOutcome, Target, WireError, grows, op};
use kvorum_keyspace::{Bucket, Lookup, Marking, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs, Protocol, Reply, ReplyMeter};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};

use crate::proposal::evaluation::{Evaluation, Halt};

/// The memory that an argument list takes for each argument, apart from the argument's bytes.
const WORD_BYTES: usize = 48;
/// The most that an op takes for each argument apart from the argument's bytes, with a share of the op's header.
const OP_WORD_BYTES: usize = 24;

/// Limits the size of a reply. An evaluation holds up its group's writes, so its replies never wait for free memory.
#[derive(Debug)]
struct ReplyLimit(usize, Arc<dyn ReplyMeter>);

impl ReplyMeter for ReplyLimit {
    fn add(&self, bytes: usize) -> bool {
        self.1.add(bytes)
    }

    fn capacity_for(&self, bytes: usize) -> usize {
        self.1.capacity_for(bytes)
    }

    fn bytes_max(&self) -> usize {
        self.0
    }
}

/// Where a read finds its keys.
#[derive(Debug, Clone, Copy)]
enum Keys {
    Applied,
    Copies,
}

impl Evaluation<'_> {
    /// Whether the key exists now.
    pub fn exists(&mut self, key: &[u8], database: u8) -> Result<bool, Halt> {
        self.check_not_blocked(|| [KeySlot::of_key(key)])?;
        let keyspace = if self.reads_copy_of(key) { self.view.scratch.keyspace() } else { self.view.source };
        let time = Time::new(self.view.applied, self.stamp());
        let found = keyspace.read_owned(KeySlot::of_key(key), database, |bucket| match bucket.peek(key, time) {
            Lookup::Hit(_) => (true, false),
            Lookup::Miss => (false, false),
            Lookup::Due => (false, true),
        });
        let (exists, is_due) = found.ok_or(Halt::SlotMoved)?;
        self.current.needs_entry |= is_due;
        Ok(exists)
    }

    /// Runs a command with keys, and appends its reply. A blocking command does not wait.
    pub fn run(
        &mut self,
        target: Target,
        args: &Args<'_>,
        (database, marking): (u8, Marking),
        reply: &mut Reply,
    ) -> Result<(), Halt> {
        let keys = || kvorum_command::keys_of(target.row, args);
        self.check_not_blocked(|| keys().map(KeySlot::of_key))?;
        if !self.pace.is_brief && target.row.deletes_keys() {
            return self.delete(target, args, database, reply);
        } else if target.row.check_reach.is_some() {
            self.load_reach(target, args)?;
        } else if target.row.follows_links {
            keys().try_for_each(|key| self.load_with_links(key, database))?;
        } else if target.code().is_none() && !keys().any(|key| self.view.scratch.holds(key)) {
            // No evaluated write has changed these keys, so they need no copy.
            return self.read(Keys::Applied, target, args, (database, marking), reply);
        }
        keys().try_for_each(|key| self.load(key))?;
        if let Some(code) = target.code() {
            return self.write(code, target, args, database, reply);
        }
        self.note_read_of_copies();
        self.read(Keys::Copies, target, args, (database, marking), reply)?;
        let time = Time { marking, offset: self.entry.offset, ..Time::new(self.stamp(), self.stamp()) };
        keys().for_each(|key| self.view.source.note_read(key, database, time));
        Ok(())
    }

    fn load(&mut self, key: &[u8]) -> Result<(), Halt> {
        self.reserve(0)?;
        Ok(self.view.scratch.load(self.view.source, key)?)
    }

    /// Runs a long DEL on those of its keys that may exist. § The entry is applied to the data that the evaluation saw,
    /// so missing keys need not be loaded into the scratch copy or logged. Scripts often name many missing keys for
    /// each key that they delete.
    fn delete(&mut self, target: Target, args: &Args<'_>, database: u8, reply: &mut Reply) -> Result<(), Halt> {
        self.reserve((2 * args.span() + args.len() * WORD_BYTES) as u64)?;
        let mut words = vec![&args[0]];
        let never = Time::new(Timestamp(0), Timestamp(0));
        for key in args.iter().skip(1) {
            let is_stored = |bucket: &Bucket| matches!(bucket.peek(key, never), Lookup::Hit(_));
            if self.reads_copy_of(key)
                || self.view.source.read_owned(KeySlot::of_key(key), database, is_stored).ok_or(Halt::SlotMoved)?
            {
                self.load_with_links(key, database)?;
                words.push(key);
            }
        }
        let Some(first) = words.get(1) else {
            reply.integer(0);
            return Ok(());
        };
        let target =
            Target { key_slot: KeySlot::of_key(first), is_joint: target.is_joint && words.len() > 2, ..target };
        let code = target.code().expect("a deletion is a write");
        self.write(code, target, &OwnedArgs::from_words(&words).args(), database, reply)
    }

    /// § A command on a time series may read and change the keys that it is linked to, without naming them.
    fn load_with_links(&mut self, key: &[u8], database: u8) -> Result<(), Halt> {
        self.load(key)?;
        let Some(series) = self.view.scratch.keyspace().stored_series(key, database) else { return Ok(()) };
        for other in series.linked_keys() {
            if self.view.source.links_across_slots() || KeySlot::of_key(other) == KeySlot::of_key(key) {
                self.check_not_blocked(|| [KeySlot::of_key(other)])?;
                self.view.scratch.load(self.view.source, other)?;
            }
        }
        Ok(())
    }

    fn write(
        &mut self,
        code: OpCode,
        target: Target,
        args: &Args<'_>,
        database: u8,
        reply: &mut Reply,
    ) -> Result<(), Halt> {
        let start = self.writes.chunk.ops.len();
        let number = self.writes.chunk.op_count;
        let now = self.entry.moment();
        self.memory.reservation.is_freeing = !grows(code) && self.growth_bytes() == 0;
        let op_bytes = args.span() + args.len() * OP_WORD_BYTES;
        self.reserve(op_bytes as u64)?;
        // § If the buffer grew behind a long value, that value would be copied without a reservation.
        self.writes.chunk.ops.reserve(op_bytes);
        self.writes.chunk.database = database;
        let planned: Result<(), WireError> =
            self.writes.chunk.push_op(code, target.key_slot, 0, |writer| target.plan(args, now, writer));
        // `finish` counts the ops in runs instead.
        self.writes.chunk.items.clear();
        if let Err(error) = planned {
            error.reply(reply);
            return Ok(());
        }
        if let Err(error) = self.make_room_for_write(start) {
            // The op has not run, so the scratch copy is not spoiled by it.
            self.writes.chunk.ops.truncate(start);
            self.writes.chunk.op_count = number;
            return Err(error);
        }
        let op = op::decode(&mut Bytes::copy_from_slice(&self.writes.chunk.ops[start..]));
        self.drop_op_if_sizing(start);
        let mark = reply.len();
        let found_nothing = self.apply(&op.ok().flatten().expect("it was just encoded"), number, reply);
        if found_nothing && reply.protocol() == Protocol::Resp2 && target.row.is(Mark::NullWithoutWait) {
            reply.truncate(mark);
            reply.null();
        }
        Ok(())
    }

    fn check_not_blocked<I>(&self, key_slots: impl FnOnce() -> I) -> Result<(), Halt>
    where
        I: IntoIterator<Item = KeySlot>,
    {
        let blocked = self.view.blocked;
        let is_free = |key_slot| blocked.binary_search(&key_slot).is_err();
        if blocked.is_empty() || key_slots().into_iter().all(is_free) { Ok(()) } else { Err(Halt::KeyInFlight) }
    }

    fn reads_copy_of(&mut self, key: &[u8]) -> bool {
        let is_held = self.view.scratch.holds(key);
        if is_held {
            self.note_read_of_copies();
        }
        is_held
    }

    pub(super) fn note_read_of_copies(&mut self) {
        self.current.needs_entry |=
            (self.view.has_overlay || self.op_count() > 0) && !planted::is(Bug::UnloggedSeesUncommitted);
    }

    fn read(
        &mut self,
        keys: Keys,
        target: Target,
        args: &Args<'_>,
        (database, marking): (u8, Marking),
        reply: &mut Reply,
    ) -> Result<(), Halt> {
        let keyspace = match keys {
            Keys::Applied => self.view.source,
            Keys::Copies => self.view.scratch.keyspace(),
        };
        let stamp = if self.current.needs_entry || self.chunk_has_written() { self.stamp() } else { self.view.applied };
        let mark = reply.len();
        let time = Time { marking, offset: self.entry.offset, ..Time::new(stamp, self.stamp()) };
        match target.read(args, keyspace, database, time, reply).ok_or(Halt::SlotMoved)? {
            ReadOutcome::Done => (),
            ReadOutcome::Compute(job) => {
                self.begin_long_work()?;
                if let Some(meter) = reply.meter() {
                    reply.set_meter(Arc::new(ReplyLimit(self.memory.allowance.reply_bytes, meter)));
                }
                job.run(reply);
            }
            // § Only the log may say that a key has expired.
            ReadOutcome::Due => {
                assert!(
                    !std::mem::replace(&mut self.current.needs_entry, true),
                    "nothing is due at the entry's own stamp"
                );
                reply.truncate(mark);
                return self.read(keys, target, args, (database, marking), reply);
            }
        }
        Ok(())
    }
}
