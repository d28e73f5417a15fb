//! Sums the bounds of an entry's ops, as long as they fit. Hot path.

use bytes::Bytes;
use kvorum_command::op::{self, EntryFacts};
use kvorum_command::{Forecast, Outline, Peak, Precision, is_amplifying};
use kvorum_keyspace::{Keyspace, Position, Scratch};
use kvorum_protocol::Reply;

use crate::credit::room::{Room, needed_bytes};

/// An entry that is being formed. An op that was not added may still make the bounds of later ops higher.
#[derive(Debug)]
pub(crate) struct Fitting {
    pub forecast: Forecast,
    /// What is left behind the entries in flight.
    pub room: Room,
    pub peak: Peak,
    /// What the ops may add to the data beyond the size of their requests.
    pub unannounced_bytes: u64,
    /// The peak with an op that did not fit, if waiting may help and it needs at most `awaited_bytes_max`.
    pub lacked: Option<Peak>,
    pub awaited_bytes_max: u64,
}

impl Fitting {
    pub fn new(forecast: Forecast, room: Room) -> Self {
        Self { forecast, room, peak: Peak::default(), unannounced_bytes: 0, lacked: None, awaited_bytes_max: 0 }
    }

    /// Adds the ops if they all fit without a loan.
    #[inline]
    pub fn try_add(&mut self, ops: &[u8], keyspace: &Keyspace) -> bool {
        let (mut peak, mut unannounced_bytes) = (self.peak, self.unannounced_bytes);
        for op in Outline::all(ops) {
            let own = self.forecast.add(op, keyspace);
            (peak, unannounced_bytes) = (peak.then(own), unannounced_bytes.saturating_add(unannounced_by(op, own)));
        }
        let fits = self.room.is_within_credit(peak);
        if fits {
            (self.peak, self.unannounced_bytes) = (peak, unannounced_bytes);
        }
        fits
    }

    /// Adds the op if it fits with a loan, or is none of a client's.
    pub fn try_add_lent(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> bool {
        let own = self.forecast.add(op, keyspace);
        self.keep_if(own == Peak::default() || self.room.admits(op, self.peak, own), op, own)
    }

    /// Like [`Self::try_add`], for a keyspace that holds all the ops ahead.
    #[inline]
    pub fn try_add_next(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> bool {
        let own = self.forecast.add_next(op, keyspace, Precision::Quick);
        self.keep_if(self.room.is_within_credit(self.peak.then(own)), op, own)
    }

    /// Like [`Self::try_add_next`], with a loan and by the exact bound. This may take as long as the op.
    pub fn try_add_measured(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> bool {
        let precision = Precision::Exact { bytes_max: self.room.behind(self.peak).for_freeing().free_bytes() };
        let mut own = self.forecast.add_next(op, keyspace, precision);
        // An evaluation does copy each key, into its scratch keyspace.
        if op.deletes_keys() && !self.room.is_for_evaluation {
            own.working_bytes = 0;
        }
        let (fits, peak) = (self.room.admits(op, self.peak, own), self.peak.then(own));
        let may_wait = needed_bytes(peak) <= self.awaited_bytes_max && self.room.hoped().admits(op, self.peak, own);
        self.lacked = (!fits && may_wait).then_some(peak);
        self.keep_if(fits, op, own)
    }

    /// The ops so far have run, and have added `growth_bytes` to the data. That replaces their bounds.
    #[inline]
    pub fn limit_kept(&mut self, growth_bytes: u64) {
        self.peak.kept_bytes = self.peak.kept_bytes.min(growth_bytes);
        self.peak.shared_bytes = self.peak.shared_bytes.min(growth_bytes);
    }

    /// Whether ops that cannot be parted fit, if they are next to be applied to `keyspace`. Unless their quick bounds
    /// fit, they are rehearsed on a scratch copy, so that each can be measured exactly. § This may block for long.
    pub fn fits_whole(mut self, ops: &[u8], keyspace: &Keyspace, entry: EntryFacts) -> bool {
        if self.try_add(ops, keyspace) {
            return true;
        }
        let mut scratch = Scratch::new(keyspace);
        scratch.begin_entry(entry.seq);

        scratch.link_like(keyspace);
        // In one of several groups, an op reaches only the key slots that it names.
        if scratch.load_all(keyspace).is_err() {
            for key_slot in op::key_slots_of(ops) {
                let _ = scratch.load_key_slot(keyspace, key_slot);
            }
        }
        let (mut rest, count) = (ops, Outline::all(ops).count());
        Outline::all(ops).enumerate().all(|(number, outline)| {
            let own = rest.split_off(..op::HEADER_BYTES + outline.body.len()).expect("the op was found in these bytes");
            self.limit_kept(scratch.growth_bytes());
            let fits = self.try_add_measured(outline, scratch.keyspace());
            if fits && number + 1 < count && !outline.header.code.is_group_wide() {
                let op = op::decode(&mut Bytes::copy_from_slice(own)).ok().flatten().expect("it was encoded here");
                let position = Position { index: entry.seq, op: number as u32 };
                let _ = op::apply_or_wait(&op, position, entry, scratch.keyspace(), &mut Reply::discard(), &mut None);
            }
            fits
        })
    }

    #[inline]
    fn keep_if(&mut self, fits: bool, op: Outline<'_>, own: Peak) -> bool {
        if fits {
            self.peak = self.peak.then(own);
            self.unannounced_bytes = self.unannounced_bytes.saturating_add(unannounced_by(op, own));
        }
        fits
    }
}

#[inline]
fn unannounced_by(op: Outline<'_>, peak: Peak) -> u64 {
    if is_amplifying(op) { peak.counted_bytes } else { 0 }
}
