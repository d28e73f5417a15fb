//! The commands of an evaluation that reach keys which they do not name. None of them is brief.

use kvorum_command::{OpCode, Target};
use kvorum_keyspace::MergedKeys;
use kvorum_protocol::Args;
use kvorum_protocol::slot::{KeySlot, Slot};

use crate::proposal::evaluation::{Evaluation, Halt};

impl Evaluation<'_> {
    /// All keys as they are now, for a command that lists or counts them.
    pub fn merged_keys(&mut self) -> Result<MergedKeys<'_>, Halt> {
        self.begin_reading_all()?;
        Ok(self.view.scratch.merged_with(self.view.source))
    }

    /// Like [`Self::merged_keys`], for a scan of the home keys. The group need not own any other slot.
    pub fn merged_home_keys(&mut self) -> Result<MergedKeys<'_>, Halt> {
        self.view.source.owns(KeySlot::HOME.slot()).then_some(()).ok_or(Halt::SlotMoved)?;
        self.begin_listing()?;
        Ok(self.view.scratch.merged_with(self.view.source).at_home())
    }

    /// Runs FLUSHDB, or FLUSHALL if `database` is `None`.
    pub fn flush(&mut self, database: Option<u8>) -> Result<(), Halt> {
        self.begin_reading_all()?;
        self.load_all_but(&|other| database.is_none_or(|database| database == other))?;
        let position = self.position(self.writes.chunk.op_count);
        let keyspace = self.view.scratch.keyspace();
        KeySlot::all().for_each(|key_slot| match database {
            Some(database) => keyspace.flush_database(key_slot, database, position),
            None => keyspace.flush(key_slot, position),
        });
        self.writes.chunk.database = database.unwrap_or(0);
        let code = if database.is_some() { OpCode::FLUSH } else { OpCode::FLUSH_ALL };
        self.writes.chunk.push_silent(code, KeySlot::new(0).expect("0 is a key slot"), |_| ());
        Ok(())
    }

    /// Loads the keys that a command such as SORT may read in addition to the keys that it names.
    #[cold]
    pub(super) fn load_reach(&mut self, target: Target, args: &Args<'_>) -> Result<(), Halt> {
        self.begin_long_work()?;
        if kvorum_command::check_reach(target.row, args).is_err() {
            return self.load_all_but(&|_| false);
        }
        self.reserve(self.view.scratch.sharing_bytes_max(self.view.source, Some(target.key_slot), &|_| false))?;
        Ok(self.view.scratch.load_key_slot(self.view.source, target.key_slot)?)
    }

    fn load_all_but(&mut self, is_flushed: &dyn Fn(u8) -> bool) -> Result<(), Halt> {
        self.reserve(self.view.scratch.sharing_bytes_max(self.view.source, None, is_flushed))?;
        Ok(self.view.scratch.load_all_but(self.view.source, is_flushed)?)
    }

    /// Fails unless the source owns every slot. That is checked only once, since a script may call SCAN a million
    /// times.
    fn begin_reading_all(&mut self) -> Result<(), Halt> {
        self.view.owns_all = self.view.owns_all || Slot::all().all(|slot| self.view.source.owns(slot));
        self.view.owns_all.then_some(()).ok_or(Halt::SlotMoved)?;
        self.begin_listing()
    }

    fn begin_listing(&mut self) -> Result<(), Halt> {
        self.begin_long_work()?;
        self.reserve(0)?;
        if self.view.has_due_keys.is_none() {
            self.view.has_due_keys = Some(self.view.source.has_due_key(self.stamp()));
        }
        self.note_read_of_copies();
        self.current.needs_entry |= self.view.has_due_keys == Some(true);
        Ok(())
    }
}
