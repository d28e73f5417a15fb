//! The data as a read command sees it. Hot path.
//!
//! The view does what every read would otherwise repeat: expiry, the check of the value's type, access marks, and
//! moving long work out of the bucket's lock.

use crate::command::errors::WireError;
use crate::command::parse::Argv;
use crate::command::spec::job::{Job, LOCKED_BYTES_MAX};
use crate::command::spec::replies::reply_or_error;
use crate::keyspace::{Bucket, Entry, Lookup, Time, Value, ValueType};
use crate::protocol::Reply;

/// What became of a read.
#[derive(Debug)]
#[must_use = "a read that is Due has not been answered"]
pub enum ReadOutcome {
    /// The reply is complete.
    Done,
    /// A key is past due by the clock but not yet by the log: the caller rolls the reply back and sends the read
    /// through the log. § No read answers "expired" from a clock alone, or a later leader could bring the key back.
    Due,
    /// The values were taken. The caller runs the job after it has released the bucket's lock.
    Compute(Box<Job>),
}

/// One bucket under its read lock, at one time.
#[derive(Debug)]
pub struct Db<'a> {
    bucket: &'a Bucket,
    time: Time,
    met_due_key: bool,
    job: Option<Job>,
}

impl<'a> Db<'a> {
    pub fn new(bucket: &'a Bucket, time: Time) -> Self {
        Self { bucket, time, met_due_key: false, job: None }
    }

    /// Runs a read command's function.
    pub fn answer(
        mut self,
        function: fn(Argv<'_>, &mut Db<'_>, &mut Reply) -> Result<(), WireError>,
        args: Argv<'_>,
        reply: &mut Reply,
    ) -> ReadOutcome {
        reply_or_error(reply, |reply| function(args, &mut self, reply));
        // § The function saw a due key as missing. Its answer is thrown away, so no command can get this wrong.
        if self.met_due_key {
            return ReadOutcome::Due;
        }
        self.job.map_or(ReadOutcome::Done, |job| ReadOutcome::Compute(Box::new(job)))
    }

    pub fn time(&self) -> Time {
        self.time
    }

    /// The key's string, marked as used.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<Value<'a>>, WireError> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        entry.note_read(self.time);
        string_of(entry).map(Some)
    }

    /// The key's entry, of any type. It counts as a hit or a miss, and is not marked as used.
    pub fn entry(&mut self, key: &[u8]) -> Option<Entry<'a>> {
        self.unless_due(self.bucket.get(key, self.time))
    }

    /// Like [`Self::entry`], without counting a hit or a miss.
    pub fn peek(&mut self, key: &[u8]) -> Option<Entry<'a>> {
        self.unless_due(self.bucket.peek(key, self.time))
    }

    /// Lets `work`, which takes about as long as reading `bytes` bytes, write the whole reply: at once if that is short,
    /// else after the lock is released. It must be the function's last step.
    pub fn compute(&mut self, bytes: usize, reply: &mut Reply, work: impl FnOnce(&mut Reply) + Send + Sync + 'static) {
        if bytes <= LOCKED_BYTES_MAX {
            work(reply);
        } else {
            self.defer(work);
        }
    }

    /// Lets `work` write the whole reply after the lock is released. It must be the function's last step.
    pub fn defer(&mut self, work: impl FnOnce(&mut Reply) + Send + Sync + 'static) {
        self.job = Some(Job::new(work));
    }

    fn unless_due(&mut self, found: Lookup<'a>) -> Option<Entry<'a>> {
        match found {
            Lookup::Hit(entry) => Some(entry),
            Lookup::Miss => None,
            Lookup::Due => {
                self.met_due_key = true;
                None
            }
        }
    }
}

/// The entry's value if it is a string, else WRONGTYPE.
pub(super) fn string_of(entry: Entry<'_>) -> Result<Value<'_>, WireError> {
    match entry.value_type() {
        ValueType::String => Ok(entry.value()),
    }
}
