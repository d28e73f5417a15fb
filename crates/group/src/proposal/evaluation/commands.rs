//! Runs one command of an evaluation: loads its keys into the scratch copy, and reads them or appends its op.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{NeededStubs, OpCode, Outline, ReadOutcome, Target, WireError, op};
use kvorum_keyspace::{Keyspace, Lookup, Marking, NotOwned, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Protocol, Reply, ReplyMeter};
use kvorum_runtime::planted::{self, Bug};

use crate::proposal::evaluation::Evaluation;

/// Limit on the work of one write in a brief evaluation, in the unit of `op::extra_bytes_max`.
const BRIEF_WORK_BYTES_MAX: usize = 4 << 20;

/// An evaluation holds up its group's writes, so its replies are only limited, and never wait for room.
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
    pub fn exists(&mut self, key: &[u8], database: u8) -> Result<bool, NotOwned> {
        self.check_not_blocked(|| [KeySlot::of_key(key)])?;
        let keyspace = if self.reads_copy_of(key) { self.scratch.keyspace() } else { self.source };
        let time = Time::new(self.applied, self.stamp());
        let found = keyspace.read_owned(KeySlot::of_key(key), database, |bucket| match bucket.peek(key, time) {
            Lookup::Hit(_) => (true, false),
            Lookup::Miss => (false, false),
            Lookup::Due => (false, true),
        });
        let (exists, is_due) = found.ok_or(NotOwned)?;
        self.needs_entry |= is_due;
        Ok(exists)
    }

    /// All keys as they are now, for a command that reads the whole keyspace.
    pub fn whole(&mut self) -> Result<&Keyspace, NotOwned> {
        self.begin_long_work()?;
        self.scratch.load_all(self.source)?;
        self.note_read_of_copies();
        if !self.needs_entry {
            let mut due = Vec::new();
            self.source.collect_due_keys(self.stamp(), 1, &mut KeySlot::of_key(b""), &mut due);
            self.needs_entry = !due.is_empty();
        }
        Ok(self.scratch.keyspace())
    }

    /// Runs a command with keys, and appends its reply. A blocking command does not wait.
    pub fn run(
        &mut self,
        target: Target,
        args: &Args<'_>,
        (database, marking): (u8, Marking),
        reply: &mut Reply,
    ) -> Result<(), NotOwned> {
        let keys = || kvorum_command::keys_of(target.row, args);
        self.check_not_blocked(|| keys().map(KeySlot::of_key))?;
        if target.row.check_reach.is_some() {
            self.load_reach(target, args)?;
        } else if target.row.follows_links {
            keys().try_for_each(|key| self.load_with_links(key, database))?;
        } else if target.code().is_none() && !keys().any(|key| self.scratch.holds(key)) {
            // No evaluated write has changed these keys, so they need no copy.
            return self.read(Keys::Applied, target, args, (database, marking), reply);
        }
        keys().try_for_each(|key| self.scratch.load(self.source, key))?;
        if let Some(code) = target.code() {
            return self.write(code, target, args, database, reply);
        }
        self.note_read_of_copies();
        self.read(Keys::Copies, target, args, (database, marking), reply)?;
        let time = Time { marking, ..Time::new(self.stamp(), self.stamp()) };
        keys().for_each(|key| self.source.note_read(key, database, time));
        Ok(())
    }

    /// Runs FLUSHDB, or FLUSHALL if `database` is `None`.
    pub fn flush(&mut self, database: Option<u8>) -> Result<(), NotOwned> {
        self.whole()?;
        let (position, keyspace) = (self.position(self.chunk.op_count), self.scratch.keyspace());
        KeySlot::all().for_each(|key_slot| match database {
            Some(database) => keyspace.flush_database(key_slot, database, position),
            None => keyspace.flush(key_slot, position),
        });
        self.chunk.database = database.unwrap_or(0);
        let code = if database.is_some() { OpCode::FLUSH } else { OpCode::FLUSH_ALL };
        self.chunk.push_silent(code, KeySlot::new(0).expect("0 is a key slot"), |_| ());
        Ok(())
    }

    /// § A command on a time series may read and change the keys that it is linked to, without naming them.
    fn load_with_links(&mut self, key: &[u8], database: u8) -> Result<(), NotOwned> {
        self.scratch.load(self.source, key)?;
        let Some(series) = self.scratch.keyspace().stored_series(key, database) else { return Ok(()) };
        for other in series.linked_keys() {
            if self.source.links_across_slots() || KeySlot::of_key(other) == KeySlot::of_key(key) {
                self.check_not_blocked(|| [KeySlot::of_key(other)])?;
                self.scratch.load(self.source, other)?;
            }
        }
        Ok(())
    }

    /// Loads what a command such as SORT may read beside the keys that it names.
    #[cold]
    fn load_reach(&mut self, target: Target, args: &Args<'_>) -> Result<(), NotOwned> {
        self.begin_long_work()?;
        match kvorum_command::check_reach(target.row, args) {
            Ok(()) => self.scratch.load_key_slot(self.source, target.key_slot),
            Err(_) => self.scratch.load_all(self.source),
        }
    }

    fn write(
        &mut self,
        code: OpCode,
        target: Target,
        args: &Args<'_>,
        database: u8,
        reply: &mut Reply,
    ) -> Result<(), NotOwned> {
        let (start, number, stamp) = (self.chunk.ops.len(), self.chunk.op_count, self.stamp());
        self.chunk.database = database;
        let planned: Result<(), WireError> =
            self.chunk.push_op(code, target.key_slot, 0, |writer| target.plan(args, stamp, writer));
        if let Err(error) = planned {
            error.reply(reply);
            return Ok(());
        }
        if self.is_brief {
            let (bytes, keyspace) = (&self.chunk.ops[start..], self.scratch.keyspace());
            let work_bytes =
                op::extra_bytes_in(bytes, keyspace).saturating_add(op::expiry_bytes(bytes, keyspace, stamp));
            if work_bytes > BRIEF_WORK_BYTES_MAX {
                self.begin_long_work()?;
            }
        }
        if let Err(error) = self.fit_write(start).and_then(|()| self.fetch_for_write(start)) {
            // The op has not run, so the scratch copy is not spoiled by it.
            self.chunk.ops.truncate(start);
            self.chunk.op_count = number;
            return Err(error);
        }
        let op = op::decode(&mut Bytes::copy_from_slice(&self.chunk.ops[start..]));
        let mark = reply.len();
        let found_nothing = self.apply(&op.ok().flatten().expect("it was just encoded"), number, reply);
        // In RESP2 these two commands answer a timeout with a null array, but answer like LMOVE when they cannot wait.
        if found_nothing && reply.protocol() == Protocol::Resp2 && matches!(target.row.name, "blmove" | "brpoplpush") {
            reply.truncate(mark);
            reply.null();
        }
        Ok(())
    }

    fn check_not_blocked<I>(&mut self, key_slots: impl FnOnce() -> I) -> Result<(), NotOwned>
    where
        I: IntoIterator<Item = KeySlot>,
    {
        let blocked = self.blocked;
        if blocked.is_empty() || key_slots().into_iter().all(|key_slot| blocked.binary_search(&key_slot).is_err()) {
            return Ok(());
        }
        self.is_blocked = true;
        Err(NotOwned)
    }

    fn reads_copy_of(&mut self, key: &[u8]) -> bool {
        let is_held = self.scratch.holds(key);
        if is_held {
            self.note_read_of_copies();
        }
        is_held
    }

    fn note_read_of_copies(&mut self) {
        self.needs_entry |= (self.has_overlay || self.op_count() > 0) && !planted::is(Bug::UnloggedSeesUncommitted);
    }

    fn read(
        &mut self,
        keys: Keys,
        target: Target,
        args: &Args<'_>,
        (database, marking): (u8, Marking),
        reply: &mut Reply,
    ) -> Result<(), NotOwned> {
        let keyspace = match keys {
            Keys::Applied => self.source,
            Keys::Copies => self.scratch.keyspace(),
        };
        let stamp = if self.needs_entry || self.chunk_has_written() { self.stamp() } else { self.applied };
        let (mark, time) = (reply.len(), Time { marking, ..Time::new(stamp, self.stamp()) });
        match target.read(args, keyspace, database, time, reply).ok_or(NotOwned)? {
            ReadOutcome::Done => (),
            ReadOutcome::Compute(job) => {
                self.begin_long_work()?;
                if let Some(meter) = reply.meter() {
                    reply.set_meter(Arc::new(ReplyLimit(self.allowance.reply_bytes, meter)));
                }
                job.run(reply);
            }
            // § Only the log may say that a key has expired.
            ReadOutcome::Due => {
                assert!(!std::mem::replace(&mut self.needs_entry, true), "nothing is due at the entry's own stamp");
                reply.truncate(mark);
                return self.read(keys, target, args, (database, marking), reply);
            }
        }
        Ok(())
    }

    /// Makes the strings of the op at `start` hot in the scratch copy. § A worker must not wait for them.
    fn fetch_for_write(&mut self, start: usize) -> Result<(), NotOwned> {
        if self.source.does_any_replica_spill() {
            let mut needed = NeededStubs::new(self.scratch.keyspace());
            Outline::all(&self.chunk.ops[start..]).for_each(|op| needed.add_op(op));
            let stubs = needed.stubs;
            if !stubs.is_empty() {
                self.begin_long_work()?;
                self.scratch.keyspace().fetch_and_make_hot(stubs);
            }
        }
        Ok(())
    }

    /// § Checks the memory for the op at `start` before it runs on the scratch copy. Only an evaluation on another
    /// thread may go beyond the group's credit, since the proposer then asks for a loan. A request that has to wait for
    /// memory overruns.
    fn fit_write(&mut self, start: usize) -> Result<(), NotOwned> {
        let op = Outline::all(&self.chunk.ops[start..]).next().expect("it was just encoded");
        self.fitting.limit_kept(self.scratch.growth_bytes());
        if self.fitting.try_add_next(op, self.scratch.keyspace()) {
            return Ok(());
        }
        if !self.is_brief && self.fitting.try_add_measured(op, self.scratch.keyspace()) {
            return Ok(());
        }
        self.has_overrun |= self.is_brief || self.fitting.lacked.is_some();
        self.has_refused = !self.has_overrun;
        Err(NotOwned)
    }
}
