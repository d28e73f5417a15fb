//! The commands of an evaluation that reach keys which they do not name. None of them is brief.

use kvorum_command::{OpCode, Target};
use kvorum_keyspace::{Keyspace, MergedKeys, NotOwned};
use kvorum_protocol::Args;
use kvorum_protocol::slot::{KeySlot, Slot};

use crate::proposal::evaluation::Evaluation;

impl Evaluation<'_> {
    /// All keys as they are now, for a command that lists or counts them.
    pub fn merged_keys(&mut self) -> Result<MergedKeys<'_>, NotOwned> {
        self.begin_reading_all()?;
        Ok(self.scratch.merged_with(self.source))
    }

    /// Like [`Self::merged_keys`], for a scan of the home keys. The group need not own any other slot.
    pub fn merged_home_keys(&mut self) -> Result<MergedKeys<'_>, NotOwned> {
        self.source.owns(KeySlot::HOME.slot()).then_some(()).ok_or(NotOwned)?;
        self.begin_listing()?;
        Ok(self.scratch.merged_with(self.source).at_home())
    }

    /// All keys as they are now, as one keyspace. Each later write of the entry has to copy its key's sub-table.
    pub fn whole(&mut self) -> Result<&Keyspace, NotOwned> {
        self.begin_reading_all()?;
        self.load_all_but(&|_| false)?;
        Ok(self.scratch.keyspace())
    }

    /// Runs FLUSHDB, or FLUSHALL if `database` is `None`.
    pub fn flush(&mut self, database: Option<u8>) -> Result<(), NotOwned> {
        self.begin_reading_all()?;
        self.load_all_but(&|other| database.is_none_or(|database| database == other))?;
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

    /// Loads the keys that a command such as SORT may read in addition to the keys that it names.
    #[cold]
    pub(super) fn load_reach(&mut self, target: Target, args: &Args<'_>) -> Result<(), NotOwned> {
        self.begin_long_work()?;
        if kvorum_command::check_reach(target.row, args).is_err() {
            return self.load_all_but(&|_| false);
        }
        self.reserve(self.scratch.sharing_bytes_max(self.source, Some(target.key_slot), &|_| false))?;
        self.scratch.load_key_slot(self.source, target.key_slot)
    }

    fn load_all_but(&mut self, is_flushed: &dyn Fn(u8) -> bool) -> Result<(), NotOwned> {
        self.reserve(self.scratch.sharing_bytes_max(self.source, None, is_flushed))?;
        self.scratch.load_all_but(self.source, is_flushed)
    }

    /// Fails unless the source owns every slot. That is checked only once, since a script may call SCAN a million
    /// times.
    fn begin_reading_all(&mut self) -> Result<(), NotOwned> {
        self.owns_all = self.owns_all || Slot::all().all(|slot| self.source.owns(slot));
        self.owns_all.then_some(()).ok_or(NotOwned)?;
        self.begin_listing()
    }

    fn begin_listing(&mut self) -> Result<(), NotOwned> {
        self.begin_long_work()?;
        self.reserve(0)?;
        if self.has_due_keys.is_none() {
            let mut due = Vec::new();
            self.source.collect_due_keys(self.stamp(), 1, &mut KeySlot::of_key(b""), &mut due);
            self.has_due_keys = Some(!due.is_empty());
        }
        self.note_read_of_copies();
        self.needs_entry |= self.has_due_keys == Some(true);
        Ok(())
    }
}
