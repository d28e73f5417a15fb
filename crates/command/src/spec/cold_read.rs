//! A read that has met cold strings. It runs again, on clones of its records, once the strings are fetched.
//!
//! § The read takes effect when the records are cloned, between the two checks of the lease. It never looks at the
//! keyspace again, so its wait needs no lease, and it cannot see a write that follows it in its pipeline.

use bytes::Bytes;
use kvorum_keyspace::{Bucket, Entry, Place, SPILLED_BYTES_MAX, Time};
use kvorum_protocol::{OwnedArgs, Reply};

use crate::parse::Argv;
use crate::spec::job::Job;
use crate::spec::read_view::{Db, ViewFn};

/// A reply copies a string of up to this length each time that it is named.
const COPIED_BYTES_MAX: usize = 4 << 10;
/// What a job takes for each argument, beside a copy of it: a `Missing`, a place in the bucket of clones, and the lists
/// from which both are made. About 70 bytes of that were measured to stay.
const JOB_BYTES_PER_WORD: usize = 160;

pub struct ColdRead {
    function: ViewFn,
    words: OwnedArgs,
    time: Time,
    bucket: Bucket,
    missing: Vec<Missing>,
    /// The length of the cold strings.
    pub bytes: usize,
    /// The length of the other strings that may spill. The clones keep them in memory, and the reply may copy them.
    pub hot_bytes: usize,
    /// The length of the further copies of strings that are named several times.
    repeated_bytes: usize,
}

struct Missing {
    /// The key's index in `words`.
    word: usize,
    place: Place,
    returns_to_memory: bool,
}

impl ColdRead {
    /// The memory that [`Self::job`] may allocate. § The caller asks the reply's meter for it first.
    #[cold]
    pub(super) fn job_bytes_max(args: &Argv<'_>) -> usize {
        args.clone().map(|word| JOB_BYTES_PER_WORD + word.len()).sum()
    }

    /// `found` has the entries that the arguments name, each with the argument's index.
    #[cold]
    pub fn job(function: ViewFn, args: &Argv<'_>, mut found: Vec<(usize, Entry<'_>)>, mut time: Time) -> Job {
        // In this order each clone is appended to its sub-table, and a key that is named twice is fetched once.
        found.sort_unstable_by_key(|(_, entry)| (entry.address().hash, entry.key()));
        let repeats = found.windows(2).filter(|pair| pair[0].1.key() == pair[1].1.key() && pair[1].1.is_string());
        let repeated_bytes = repeats.map(|pair| pair[1].1.value_len()).filter(|bytes| *bytes <= COPIED_BYTES_MAX).sum();
        found.dedup_by_key(|(_, entry)| entry.key());
        let missing_of = |(word, entry): &(usize, Entry<'_>)| {
            let place = entry.place()?.clone();
            Some(Missing { word: *word, place, returns_to_memory: !time.marking.untouched && entry.note_cold_read() })
        };
        let missing: Vec<_> = found.iter().filter_map(missing_of).collect();
        let bucket = Entry::detach(&found.iter().map(|(_, entry)| *entry).collect::<Vec<_>>());
        let bytes = missing.iter().map(|missing| missing.place.bytes().len()).sum();
        let hot = found.iter().filter(|(_, entry)| entry.is_string() && entry.place().is_none());
        let hot_bytes = hot.map(|(_, entry)| entry.value_len()).filter(|bytes| *bytes <= SPILLED_BYTES_MAX).sum();
        time.marking.untouched = true;
        let words = args.to_owned_words();
        Job::of_cold(Self { function, words, time, bucket, missing, bytes, hot_bytes, repeated_bytes })
    }

    /// About how much memory a reply of all its strings holds.
    pub fn reply_bytes(&self) -> usize {
        self.bytes + self.hot_bytes + self.repeated_bytes
    }

    /// None once the strings are filled in.
    pub fn places(&self) -> impl ExactSizeIterator<Item = Place> {
        self.missing.iter().map(|missing| missing.place.clone())
    }

    /// Takes one value for each place.
    pub fn fill_in(&mut self, values: &mut dyn Iterator<Item = Bytes>) {
        for (Missing { word, returns_to_memory, .. }, value) in self.missing.drain(..).zip(values) {
            self.bucket.fill_in(&self.words.args()[word], value, returns_to_memory);
        }
    }

    /// Whether [`Self::answer`] is short enough for a worker, and needs no meter.
    pub fn is_brief(&self) -> bool {
        self.missing.is_empty() && self.words.args().len() <= 64
    }

    /// Appends the reply, or returns the long work that is left.
    pub fn answer(&self, reply: &mut Reply) -> Option<Box<Job>> {
        Db::answer_detached(&self.bucket, self.time, self.function, &self.words, reply)
    }
}
