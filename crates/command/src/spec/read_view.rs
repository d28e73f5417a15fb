//! The data as a read command sees it. Hot path.
//!
//! The view does what every read would otherwise repeat: expiry, the check of the value's type, access marks, and
//! moving long work out of the bucket's lock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kvorum_keyspace::{
    Bucket, Collection, CollectionType, Dice, Entry, FIELD_REMOVAL_BYTES, Lookup, ReadBuckets, Time, Value,
};
use kvorum_protocol::{OwnedArgs, Reply};
use smallvec::SmallVec;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::cold_read::ColdRead;
use crate::spec::job::{Job, LOCKED_BYTES_MAX};
use crate::spec::replies::reply_or_error;
use crate::spec::wait::Wait;

/// What one change to a clone of a collection may copy.
pub(crate) const EDIT_COPY_BYTES: usize = 4 << 10;

pub type ViewFn = fn(Argv<'_>, &mut Db<'_>, &mut Reply) -> Result<(), WireError>;

/// What became of a read.
#[derive(Debug)]
#[must_use = "a read that is Due has not been answered"]
pub enum ReadOutcome {
    /// The reply is complete.
    Done,
    /// A key is past due by the clock but not yet by the log: the caller rolls the reply back and sends the read
    /// through the log. § No read answers "expired" from a clock alone, or a later leader could bring the key back.
    /// A worker's read that would hold its locks for long goes the same way.
    Due,
    /// The values were taken. The caller runs the job after it has released the bucket's lock.
    Compute(Box<Job>),
}

/// The buckets of a read under their read locks, at one time.
#[derive(Debug)]
pub struct Db<'a> {
    source: Source<'a>,
    time: Time,
    needs_log: bool,
    /// A cold string was wanted.
    needs_fetch: bool,
    is_on_worker: bool,
    /// A collection was wanted without its due elements.
    has_thinned: bool,
    job: Option<Job>,
    wait: Option<Box<Wait>>,
    /// The collections that were found, and the work announced on them.
    found: SmallVec<Entry<'a>, 2>,
    work_bytes: usize,
}

#[derive(Debug, Clone, Copy)]
enum Source<'a> {
    One(&'a Bucket),
    Several(&'a ReadBuckets<'a>),
    /// Clones of the collections, for the second run of a long read. No lock is held.
    Detached(&'a Bucket),
}

impl<'a> Db<'a> {
    pub fn new(bucket: &'a Bucket, time: Time) -> Self {
        Self::of(Source::One(bucket), time)
    }

    pub fn of_several(buckets: &'a ReadBuckets<'a>, time: Time) -> Self {
        Self::of(Source::Several(buckets), time)
    }

    fn of(source: Source<'a>, time: Time) -> Self {
        let found = SmallVec::new();
        Self {
            source,
            time,
            needs_log: false,
            needs_fetch: false,
            is_on_worker: false,
            has_thinned: false,
            job: None,
            wait: None,
            found,
            work_bytes: 0,
        }
    }

    /// For a caller that can send the read through the log instead.
    pub(crate) fn on_worker(self) -> Self {
        Self { is_on_worker: true, ..self }
    }

    pub(crate) fn is_on_worker(&self) -> bool {
        self.is_on_worker
    }

    /// On a worker, gives up a read that needs its locks for long. Apply then answers it on another thread.
    pub(crate) fn leave_worker(&mut self) {
        self.needs_log |= self.is_on_worker;
    }

    /// Runs a read command's function.
    #[inline]
    pub fn answer(&mut self, function: ViewFn, args: Argv<'_>, reply: &mut Reply) -> ReadOutcome {
        let mark = reply.len();
        reply_or_error(reply, |reply| function(args.clone(), self, reply));
        if self.needs_fetch {
            reply.truncate(mark);
            if !reply.admit_scratch(ColdRead::job_bytes_max(&args)) {
                return ReadOutcome::Done;
            }
            self.job = Some(self.run_again_with_strings(function, &args));
        }
        // § The function saw a due key as missing. Its answer is thrown away, so no command can get this wrong.
        if self.needs_log {
            return ReadOutcome::Due;
        }
        if self.work_bytes > LOCKED_BYTES_MAX {
            reply.truncate(mark);
            self.job = Some(self.run_again_later(function, &args));
        }
        self.job.take().map_or(ReadOutcome::Done, |job| ReadOutcome::Compute(Box::new(job)))
    }

    pub fn time(&self) -> Time {
        self.time
    }

    /// The key's string, marked as used.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<Value<'a>>, WireError> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        entry.note_read(self.time);
        self.if_hot(entry).map(string_of).transpose()
    }

    /// Like [`Self::string`], for a caller that needs no bytes, or fetches them itself.
    pub(crate) fn string_entry(&mut self, key: &[u8]) -> Result<Option<Entry<'a>>, WireError> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        entry.note_read(self.time);
        if entry.is_string() { Ok(Some(entry)) } else { Err(WireError::WrongType) }
    }

    /// Whether the function has met a cold string, so that its answer will be thrown away.
    pub(crate) fn needs_fetch(&self) -> bool {
        self.needs_fetch
    }

    /// § A cold string seems to be missing. The function's answer is then thrown away, and it runs again later.
    #[inline]
    pub(crate) fn if_hot(&mut self, entry: Entry<'a>) -> Option<Entry<'a>> {
        self.needs_fetch |= entry.place().is_some();
        entry.place().is_none().then_some(entry)
    }

    /// A clone of the key's collection, marked as used. That takes O(1), or copies a few kilobytes.
    pub fn get<T: CollectionType>(&mut self, key: &[u8]) -> Result<Option<T>, WireError> {
        let Some(found) = self.get_with_due::<T>(key)? else { return Ok(None) };
        self.without_due(found.into()).map(|collection| Some(collection.into()))
    }

    /// Like [`Self::get`], for a collection of any type.
    pub fn collection(&mut self, key: &[u8]) -> Result<Option<Collection>, WireError> {
        self.collection_with_due(key)?.map(|collection| self.without_due(collection)).transpose()
    }

    /// Like [`Self::get`], for a caller that skips the elements which are due at the stamp. There may be millions, so a
    /// read of single elements should not pay for removing them.
    pub(crate) fn get_with_due<T: CollectionType>(&mut self, key: &[u8]) -> Result<Option<T>, WireError> {
        match self.collection_with_due(key)? {
            Some(collection) if collection.value_type() != T::TYPE => Err(WireError::WrongType),
            found => Ok(found.map(T::from)),
        }
    }

    fn collection_with_due(&mut self, key: &[u8]) -> Result<Option<Collection>, WireError> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        entry.note_read(self.time);
        let collection = entry.collection().ok_or(WireError::WrongType)?;
        self.found.push(entry);
        // § An element's expiry follows a key's rules: only the log's stamp makes it absent.
        let due_count = collection.due_count(self.time.clock);
        self.needs_log |= due_count > 0 && due_count > collection.due_count(self.time.stamp);
        Ok(Some(collection).filter(|collection| !collection.is_empty()))
    }

    /// Some element stays, or the key would not have been found.
    fn without_due(&mut self, mut collection: Collection) -> Result<Collection, WireError> {
        if let due_count @ 1.. = collection.due_count(self.time.stamp) {
            self.has_thinned = true;
            self.work(due_count.saturating_mul(FIELD_REMOVAL_BYTES))?;
            collection.remove_due(self.time.stamp);
        }
        Ok(collection)
    }

    /// The key's entry, of any type. It counts as a hit or a miss, and is not marked as used.
    pub fn entry(&mut self, key: &[u8]) -> Option<Entry<'a>> {
        match self.source {
            Source::Detached(_) => self.peek(key),
            Source::One(_) | Source::Several(_) => self.unless_due(self.bucket_of(key).get(key, self.time)),
        }
    }

    /// Like [`Self::entry`], without counting a hit or a miss.
    pub fn peek(&mut self, key: &[u8]) -> Option<Entry<'a>> {
        self.unless_due(self.bucket_of(key).peek(key, self.time))
    }

    /// Like [`Self::peek`], for a key that the request does not name. It counts as absent outside the read's buckets.
    pub(crate) fn peek_linked(&mut self, key: &[u8]) -> Option<Entry<'a>> {
        match self.source {
            Source::Several(buckets) if !buckets.has_bucket_of(key) => None,
            Source::One(_) | Source::Several(_) | Source::Detached(_) => self.peek(key),
        }
    }

    /// The memory of the collections that were fetched.
    pub(crate) fn found_bytes(&self) -> usize {
        self.found.iter().map(Entry::memory_bytes).sum()
    }

    /// Announces work on collections that takes about as long as copying `bytes` bytes (see `Tree::work_bytes`). If
    /// that is too long for the lock, this fails, and the function is run again without the lock.
    ///
    /// The second run sees only the collections that were fetched before this call, so fetch all keys first.
    pub fn work(&mut self, bytes: usize) -> Result<(), WireError> {
        if !matches!(self.source, Source::Detached(_)) && !self.found.is_empty() {
            self.work_bytes = self.work_bytes.saturating_add(bytes);
        }
        // `answer` takes this error back.
        if self.work_bytes > LOCKED_BYTES_MAX { Err(WireError::TryAgain) } else { Ok(()) }
    }

    /// Lets `work`, which takes about as long as reading `bytes` bytes, write the whole reply: at once if that is
    /// short, else after the lock is released. It must be the function's last step.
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

    /// What this replica has derived from its keyspace, if anything, and the key's database.
    pub(crate) fn attached<T: std::any::Any>(&self, key: &[u8]) -> Option<(&'a T, u8)> {
        self.bucket_of(key).attached()
    }

    /// Random numbers for a reply. They differ from call to call.
    pub fn dice(&self) -> Dice {
        static CALLS: AtomicU64 = AtomicU64::new(0);
        Dice::new(Dice::new(self.time.clock.0.cast_unsigned()).roll() ^ CALLS.fetch_add(1, Relaxed))
    }

    /// Says that a blocking command has found nothing. The reply that it writes is the one for a timeout.
    pub fn wait(&mut self, wait: Wait) {
        self.wait = Some(Box::new(wait));
    }

    pub fn take_wait(&mut self) -> Option<Box<Wait>> {
        self.wait.take()
    }

    /// The second run of a read, on clones of its keys. Returns the long work that is left.
    pub(super) fn answer_detached(
        bucket: &'a Bucket,
        time: Time,
        function: ViewFn,
        words: &OwnedArgs,
        reply: &mut Reply,
    ) -> Option<Box<Job>> {
        match Self::of(Source::Detached(bucket), time).answer(function, Argv::of_words(words.args()), reply) {
            ReadOutcome::Done => None,
            ReadOutcome::Compute(job) => Some(job),
            ReadOutcome::Due => unreachable!("nothing was due at this time in the first run"),
        }
    }

    /// Every argument is taken for a key, since the first run may have ended early.
    #[cold]
    fn run_again_with_strings(&mut self, function: ViewFn, args: &Argv<'_>) -> Job {
        let found =
            args.clone().enumerate().filter_map(|(index, word)| Some((index, self.peek_linked(word)?))).collect();
        ColdRead::job(function, args, found, self.time)
    }

    #[cold]
    fn run_again_later(&self, function: ViewFn, args: &Argv<'_>) -> Job {
        let bucket = Entry::detach(&self.found);
        let words = args.to_owned_words();
        let mut time = self.time;
        time.marking.untouched = true;
        // The second run removes the due elements from its clones.
        let copied = |found: Collection| found.memory_bytes().min(found.due_count(time.stamp) * EDIT_COPY_BYTES);
        let thinned = self.found.iter().filter(|_| self.has_thinned);
        let copied_bytes = thinned.filter_map(|entry| entry.collection()).map(copied).sum();
        Job::new(move |reply| {
            if !reply.admit_scratch(copied_bytes) {
                return;
            }
            Db::answer_detached(&bucket, time, function, &words, reply).into_iter().for_each(|rest| rest.run(reply));
        })
    }

    #[inline]
    fn bucket_of(&self, key: &[u8]) -> &'a Bucket {
        match self.source {
            Source::One(bucket) | Source::Detached(bucket) => bucket,
            Source::Several(buckets) => buckets.of(key),
        }
    }

    fn unless_due(&mut self, found: Lookup<'a>) -> Option<Entry<'a>> {
        match found {
            Lookup::Hit(entry) => Some(entry),
            Lookup::Miss => None,
            Lookup::Due => {
                self.needs_log = true;
                None
            }
        }
    }
}

/// The entry's value if it is a string, else WRONGTYPE.
#[inline]
pub(super) fn string_of(entry: Entry<'_>) -> Result<Value<'_>, WireError> {
    if entry.is_string() { Ok(entry.value()) } else { Err(WireError::WrongType) }
}
