//! Sums the worst-case allocations (*bounds*) of an entry's ops, as long as they fit the headroom. Hot path.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::op::{self, EntryFacts};
use kvorum_command::{Forecast, Outline, Precision, WorstCase, grows, is_amplifying, pinned_bytes};
use kvorum_keyspace::{Keyspace, Position, Scratch};
use kvorum_protocol::Reply;
use kvorum_runtime::ledger::{Ledger, MeteredReservation, Part};

use crate::credit::headroom::Headroom;
use crate::credit::long_strings::UncopiedOp;
use crate::credit::rehearsal::{copying_bytes, load_keys, loading_bytes};

/// An entry that is being formed. An op that was not added may still make the bounds of later ops higher.
#[derive(Debug)]
pub(crate) struct Fitting {
    pub forecast: Forecast,
    /// The headroom that is left after the entries in flight.
    pub headroom: Headroom,
    pub worst_case: WorstCase,
    last: WorstCase,
    uncopied: UncopiedOp,
    /// The sum of the ops' [`pinned_bytes`], if they are added one at a time.
    pinned_bytes: u64,
    /// How much the ops may add to the data beyond the size of their requests.
    pub unannounced_bytes: u64,
    /// Set when an op did not fit but may fit after a wait: the entry's worst case including that op.
    pub lacked: Option<WorstCase>,
    /// The ops will not be logged, and are added to find out their size. So they only have to fit after a wait.
    pub is_sizing: bool,
}

impl Fitting {
    pub fn new(forecast: Forecast, headroom: Headroom) -> Self {
        let (worst_case, last, uncopied) = Default::default();
        Self {
            forecast,
            headroom,
            worst_case,
            last,
            uncopied,
            pinned_bytes: 0,
            unannounced_bytes: 0,
            lacked: None,
            is_sizing: false,
        }
    }

    /// Adds the ops if they all fit without a loan.
    #[inline]
    pub fn try_add(&mut self, ops: &[u8], keyspace: &Keyspace) -> bool {
        let mut worst_case = self.worst_case;
        let mut unannounced_bytes = self.unannounced_bytes;
        let mut uncopied = self.uncopied;
        // The bounds of such ops look at their keys, and a pipeline's ops are mostly alike.
        if Outline::all(ops).next().is_some_and(is_amplifying) {
            op::warm_first(ops, keyspace);
        }
        for op in Outline::all(ops) {
            let mut own = self.forecast.add(op, keyspace);
            uncopied = uncopied.follow(op, worst_case, &mut own);
            (worst_case, unannounced_bytes) =
                (worst_case.then(own), unannounced_bytes.saturating_add(unannounced_by(op, own)));
        }
        let fits = self.headroom.is_within_credit(worst_case);
        if fits {
            self.worst_case = worst_case;
            self.unannounced_bytes = unannounced_bytes;
            self.uncopied = uncopied;
        }
        fits
    }

    /// Adds the op if it fits with a loan, or does not come from a client's command.
    pub fn try_add_lent(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> bool {
        let mut own = self.forecast.add(op, keyspace);
        let is_from_client = own != WorstCase::default();
        let uncopied = self.uncopied.follow(op, self.worst_case, &mut own);
        self.keep_if(!is_from_client || self.headroom.admits(op, self.worst_case, own), op, own, uncopied)
    }

    /// Like [`Self::try_add`], for one op and a keyspace to which all earlier ops have been applied.
    #[inline]
    pub fn try_add_next(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> bool {
        let mut own = self.forecast.add_next(op, keyspace, Precision::Quick);
        let uncopied = self.uncopied.follow(op, self.worst_case, &mut own);
        self.keep_if(self.headroom.is_within_credit(self.worst_case.then(own)), op, own, uncopied)
    }

    /// Like [`Self::try_add_next`], with a loan and by the exact bound. This may take as long as the op.
    pub fn try_add_measured(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> bool {
        let precision =
            Precision::Exact { bytes_max: self.headroom.behind(self.worst_case).for_freeing().free_bytes() };
        let mut own = self.forecast.add_next(op, keyspace, precision);
        let uncopied = self.uncopied.follow(op, self.worst_case, &mut own);
        // A deletion needs working memory only in an evaluation, which copies each key into its scratch keyspace.
        if op.deletes_keys() && !self.headroom.is_for_evaluation {
            own.working_bytes = 0;
        }
        let may_wait = self.headroom.hoped().admits(op, self.worst_case, own);
        let fits = self.headroom.admits(op, self.worst_case, own) || (self.is_sizing && may_wait);
        self.lacked = (!fits && may_wait).then(|| self.worst_case.then(own));
        self.keep_if(fits, op, own, uncopied)
    }

    /// Lowers the bounds of the ops so far to what they really kept when they ran on `scratch`.
    #[inline]
    pub fn limit_kept(&mut self, scratch: &Scratch) {
        self.worst_case.kept_bytes = self.worst_case.kept_bytes.min(scratch.kept_bytes_max() + self.pinned_bytes);
        self.worst_case.shared_bytes = self.worst_case.shared_bytes.min(scratch.growth_bytes());
    }

    /// Adds ops that must stay in one entry, by their quick bounds and with a loan. They must be the entry's only ops.
    pub fn try_add_whole(&mut self, ops: &[u8], keyspace: &Keyspace) -> bool {
        self.forecast.count_all_words();
        let mut strictest = None;
        for op in Outline::all(ops) {
            let mut own = self.forecast.add(op, keyspace);
            if grows(op.header.code) {
                // A long string that shares its entry with other ops is copied out of it.
                own.kept_bytes = own.kept_bytes.max(own.counted_bytes.min(own.logged_bytes));
                strictest = Some(op);
            } else if op.deletes_keys() {
                own.working_bytes = 0;
            }
            self.keep_if(true, op, own, UncopiedOp::default());
        }
        let Some(op) = strictest.or_else(|| Outline::all(ops).next()) else { return true };
        let admits = |headroom: Headroom| headroom.admits(op, WorstCase::default(), self.worst_case);
        let fits = admits(self.headroom.for_built_entry(self.worst_case));
        self.lacked = (!fits && admits(self.headroom.hoped())).then_some(self.worst_case);
        fits
    }

    /// Whether ops that must stay in one entry fit, if they are next to be applied to `keyspace`. Unless their quick
    /// bounds fit, they are rehearsed on a scratch copy, so that each can be measured exactly. § This may block for
    /// long.
    pub fn fits_whole(mut self, ops: &[u8], keyspace: &Keyspace, entry: EntryFacts, ledger: &Arc<Ledger>) -> bool {
        if self.try_add(ops, keyspace) {
            return true;
        }
        let unrehearsed = Self::new(Forecast::new(entry.level, []), self.headroom);
        // Apply changes the values in place, so ops may fit although their rehearsal does not.
        self.rehearse(ops, keyspace, entry, ledger).unwrap_or_else(|| { unrehearsed }.try_add_whole(ops, keyspace))
    }

    /// Runs the ops on a scratch keyspace, and returns whether they fit by their exact bounds. `None` if this node has
    /// no memory for the rehearsal.
    fn rehearse(
        mut self,
        mut ops: &[u8],
        keyspace: &Keyspace,
        entry: EntryFacts,
        ledger: &Arc<Ledger>,
    ) -> Option<bool> {
        let mut reservation = MeteredReservation::new(ledger, Part::Writes);
        let mut scratch = Scratch::new(keyspace);
        scratch.begin_entry(entry.seq);
        scratch.link_like(keyspace);
        for (outline, number) in Outline::all(ops).zip(0..) {
            let own = ops.split_off(..op::HEADER_BYTES + outline.body.len()).expect("the op was found in these bytes");
            let runs = !outline.header.code.is_group_wide() && {
                reservation.reserve(loading_bytes(&scratch, keyspace, outline))?;
                load_keys(&mut scratch, keyspace, outline).is_ok()
            };
            self.limit_kept(&scratch);
            if !self.try_add_measured(outline, scratch.keyspace()) {
                return Some(false);
            }
            if runs && !ops.is_empty() {
                reservation.reserve(self.scratch_bytes(outline) + copying_bytes(&scratch, outline, entry.stamp))?;
                let op = op::decode(&mut Bytes::copy_from_slice(own)).ok().flatten().expect("it was encoded here");
                let position = Position { index: entry.seq, op: number };
                let _ = op::apply_or_wait(&op, position, entry, scratch.keyspace(), &mut Reply::discard(), &mut None);
            }
        }
        Some(true)
    }

    /// The most that the op that was added last allocates on a scratch keyspace, apart from the copies of shared
    /// values.
    #[inline]
    pub fn scratch_bytes(&self, op: Outline<'_>) -> u64 {
        op.body.len() as u64 + self.last.kept_bytes + self.last.working_bytes
    }

    #[inline]
    fn keep_if(&mut self, fits: bool, op: Outline<'_>, own: WorstCase, uncopied: UncopiedOp) -> bool {
        if fits {
            self.uncopied = uncopied;
            self.pinned_bytes += pinned_bytes(op);
            self.worst_case = self.worst_case.then(own);
            self.last = own;
            self.unannounced_bytes = self.unannounced_bytes.saturating_add(unannounced_by(op, own));
        }
        fits
    }
}

#[inline]
fn unannounced_by(op: Outline<'_>, worst_case: WorstCase) -> u64 {
    if is_amplifying(op) { worst_case.counted_bytes } else { 0 }
}
