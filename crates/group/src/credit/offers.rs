//! The offers that this node's leaders have received from their followers, and the loans that they ask for. Hot path.

use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Reservation, signed};
use kvorum_topology::{GroupId, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::credit::headroom::{Headroom, Spare};
use crate::credit::loans::Application;

/// A peer is silent when a report has had no answer for this long. Loans wait this long for a hung peer, but a much
/// shorter time would disregard the free memory of a peer that is only busy.
const SILENCE: Duration = Duration::from_millis(300);
/// § A loan waits this long for a peer that has made no offer, as under a new leader. Only an offer tells which writes
/// the peer could never hold, and such a write would stall its replica for good. The wait outlasts the second between
/// an idle node's reports.
const UNOFFERED_SILENCE: Duration = Duration::from_millis(1500);
/// An offer that is older than this is ignored. An idle node reports once a second, so an offer survives a missed
/// report.
const OFFER_AGE_MAX: Duration = Duration::from_secs(3);
/// The leader asks for a new offer once `1 / RENEWED_PART` of the offered free memory is spent. Asking sooner costs
/// more reports, and asking later lets the credit run out before the answer arrives.
const RENEWED_PART: i64 = 8;
/// Limit on the credit while some peer has made no offer. § That peer may be far smaller than this node, so a larger
/// write has to ask for a loan first. A lower limit would make more writes wait for loans after an election.
const UNOFFERED_CREDIT_BYTES_MAX: i64 = 32 << 20;

// A silent peer's offer must still be valid, since it rules out the writes that the peer could never hold.
const _: () = assert!(SILENCE.as_millis() < OFFER_AGE_MAX.as_millis());
// Going on without a peer is riskier if it has made no offer, so that peer gets more time.
const _: () = assert!(SILENCE.as_millis() < UNOFFERED_SILENCE.as_millis());

/// A node's answer to a leader's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub spare: Spare,
    /// The leader's groups in which this node has caught up, each with whether its loan is granted.
    pub groups: Vec<(GroupId, bool)>,
}

/// This node's counters at one moment. An offer is reduced by the amount that they have risen since it was asked for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tally {
    /// Rises with each change of an application.
    number: u64,
    /// The credit spent so far. It is counted beside `data_bytes`, because the writes of a full cache may take new
    /// pages although its data does not grow.
    spent_bytes: u64,
    data_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Credit(Mutex<Books>);

#[derive(Debug, Default)]
struct Books {
    tally: Tally,
    applications: SortedMap<GroupId, Application>,
    /// The other nodes that hold each local group.
    holders: SortedMap<GroupId, Vec<NodeId>>,
    peers: SortedMap<NodeId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    unanswered_since: Option<Instant>,
    /// This node's counters at the last report that the peer has answered.
    tally: Tally,
    offer: Option<(Instant, Offer)>,
}

/// A leader's request that all nodes of its group reserve memory for one entry. The loan ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Loan {
    credit: Arc<Credit>,
    group: GroupId,
    number: u64,
    asked: Instant,
    _local: Reservation,
}

impl Credit {
    /// The group's headroom, and whether an offer should be renewed. `data_bytes` is the size of this node's data.
    pub(crate) fn headroom(&self, group: GroupId, own: Spare, data_bytes: u64) -> (Headroom, bool) {
        let mut books = self.0.lock();
        let mut headroom = Headroom::local(own);
        let mut is_due = false;
        books.tally.data_bytes = data_bytes;
        let holders = books.holders.get(&group);
        let now = Instant::now();
        let mut is_complete = holders.is_some();
        for peer in holders.into_iter().flatten().map(|holder| books.peers.get(holder)) {
            let Some((peer, (mut spare, _))) = peer.and_then(|peer| Some((peer, peer.offer_for(group, now)?))) else {
                is_complete = false;
                continue;
            };
            let (grown_bytes, used_bytes) = peer.tally.until(books.tally);
            is_due |= used_bytes > spare.free_bytes / RENEWED_PART;
            spare.free_bytes = spare.free_bytes.saturating_sub(used_bytes);
            spare.growth_bytes = spare.growth_bytes.saturating_sub(grown_bytes);
            headroom = headroom.with_peer(if peer.is_silent(now) { spare.silent() } else { spare });
        }
        if !is_complete {
            headroom.credit_bytes = headroom.credit_bytes.min(UNOFFERED_CREDIT_BYTES_MAX);
        }
        (headroom, is_due)
    }

    pub fn spend(&self, bytes: u64) {
        let spent_bytes = &mut self.0.lock().tally.spent_bytes;
        *spent_bytes = spent_bytes.wrapping_add(bytes);
    }

    /// Asks the group's followers for `bytes`, with the next report. `local` is this node's part of the loan.
    pub(crate) fn borrow(self: &Arc<Self>, group: GroupId, bytes: u64, local: Reservation) -> Loan {
        let mut books = self.0.lock();
        books.tally.number += 1;
        let number = books.tally.number;
        debug_assert!(books.peers.values().all(|peer| peer.tally.number < number), "an old answer counts for a loan");
        let application = books.applications.entry(group).or_default();
        application.number = number;
        application.bytes = bytes;
        Loan { credit: self.clone(), group, number, asked: Instant::now(), _local: local }
    }

    /// Asks the group's followers to free `bytes` of memory for a waiting write; 0 withdraws the request.
    pub fn want(&self, group: GroupId, bytes: u64) {
        let mut books = self.0.lock();
        books.tally.number += 1;
        books.applications.entry(group).or_default().wanted_bytes = bytes;
    }

    /// Begins a round of reports. § Call it before [`Self::application`], so that no answer counts for a later loan.
    pub fn begin_reports(&self, holders: SortedMap<GroupId, Vec<NodeId>>, data_bytes: u64) -> Tally {
        let mut books = self.0.lock();
        books.peers.retain(|peer, _| holders.values().any(|holders| holders.contains(peer)));
        books.applications.retain(|group, _| holders.contains_key(group));
        books.holders = holders;
        books.tally.data_bytes = data_bytes;
        books.tally
    }

    pub fn application(&self, group: GroupId, applied_index: u64) -> Application {
        Application { applied_index, ..self.0.lock().applications.get(&group).copied().unwrap_or_default() }
    }

    /// Whether the peer has yet to hear of a changed application.
    pub fn has_news_for(&self, peer: NodeId) -> bool {
        let books = self.0.lock();
        books.peers.get(&peer).is_some_and(|peer| peer.tally.number < books.tally.number)
    }

    pub fn note_sent(&self, peer: NodeId) {
        self.0.lock().peers.entry(peer).or_default().unanswered_since.get_or_insert_with(Instant::now);
    }

    /// Records the peer's answer to the report that was sent at `tally`. A peer that is not connected, or of an older
    /// release, makes no offer.
    pub fn hear(&self, peer: NodeId, tally: Tally, offer: Option<Offer>) {
        let offer = offer.map(|offer| (Instant::now(), offer));
        self.0.lock().peers.insert(peer, Peer { unanswered_since: None, tally, offer });
    }
}

impl Tally {
    /// Returns how much the data has grown until `later`, which may be negative, and how much free memory that growth
    /// or the writes may have used.
    fn until(self, later: Self) -> (i64, i64) {
        let grown_bytes = signed(later.data_bytes) - signed(self.data_bytes);
        (grown_bytes, grown_bytes.max(signed(later.spent_bytes.wrapping_sub(self.spent_bytes))))
    }
}

impl Peer {
    fn offer_for(&self, group: GroupId, now: Instant) -> Option<(Spare, bool)> {
        let (_, offer) = self.offer.as_ref().filter(|(heard, _)| now < *heard + OFFER_AGE_MAX)?;
        offer.groups.iter().find(|(held, _)| *held == group).map(|(_, is_granted)| (offer.spare, *is_granted))
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.unanswered_since.is_some_and(|since| now >= since + SILENCE)
    }
}

impl Loan {
    /// Whether no follower has refused the loan. `None` until each follower has answered or is silent.
    pub fn is_granted(&self) -> Option<bool> {
        let books = self.credit.0.lock();
        let now = Instant::now();
        let Some(holders) = books.holders.get(&self.group) else {
            return (now >= self.asked + SILENCE).then_some(true);
        };
        let answer_of = |holder| match books.peers.get(holder) {
            Some(peer) if peer.tally.number >= self.number => {
                Some(peer.offer_for(self.group, now).is_none_or(|(_, is_granted)| is_granted))
            }
            peer => {
                let has_offered = peer.is_some_and(|peer| peer.offer_for(self.group, now).is_some());
                let since = peer.and_then(|peer| peer.unanswered_since).unwrap_or(self.asked).min(self.asked);
                (now >= since + if has_offered { SILENCE } else { UNOFFERED_SILENCE }).then_some(true)
            }
        };
        holders.iter().try_fold(true, |all, holder| Some(answer_of(holder)? && all))
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut books = self.credit.0.lock();
        books.tally.number += 1;
        if let Some(application) = books.applications.get_mut(&self.group).filter(|own| own.number == self.number) {
            application.number = 0;
            application.bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_command::WorstCase;
    use kvorum_runtime::ledger::{Ledger, Part};

    use super::*;

    const MB: u64 = 1 << 20;
    const PEER: NodeId = NodeId([7; 20]);
    const GROUP: GroupId = GroupId(1);

    /// A cache with a limit of 1 GiB.
    fn spare(free_mb: u64) -> Spare {
        let ledger = Ledger::new(1024 * MB, None);
        let data_bytes = (992 - free_mb) * MB;
        ledger.note_size(data_bytes, 0);
        Spare::new(&ledger.balance(), data_bytes, 1)
    }

    fn answer(credit: &Credit, free_mb: u64, groups: &[(GroupId, bool)]) {
        let tally = credit.begin_reports([(GROUP, vec![PEER])].into(), 0);
        credit.hear(PEER, tally, Some(Offer { spare: spare(free_mb), groups: groups.to_vec() }));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_withholds_credit_only_while_it_keeps_up_and_answers() {
        let credit = Credit::default();
        let headroom = || credit.headroom(GROUP, spare(500), 0).0;
        assert_eq!(headroom().credit_bytes(), 32 * MB, "before the first offer");
        answer(&credit, 100, &[(GROUP, true)]);
        assert_eq!(headroom().credit_bytes(), 50 * MB);
        credit.spend(100 * MB);
        assert!(!headroom().fits(WorstCase::default()) && headroom().for_freeing().fits(WorstCase::default()));
        credit.note_sent(PEER);
        tokio::time::advance(SILENCE).await;
        assert_eq!(headroom().free_bytes(), 500 * MB);
        answer(&credit, 0, &[]);
        assert_eq!(headroom().free_bytes(), 500 * MB);
    }

    #[tokio::test(start_paused = true)]
    async fn a_loan_waits_longer_for_a_follower_that_has_made_no_offer() {
        for (groups, silence) in [(&[(GROUP, true)][..], SILENCE), (&[], UNOFFERED_SILENCE)] {
            let credit = Arc::new(Credit::default());
            answer(&credit, 100, groups);
            let loan = credit.borrow(GROUP, 80 * MB, Reservation::new(&Arc::default(), Part::Writes));
            credit.note_sent(PEER);
            tokio::time::advance(silence - Duration::from_millis(1)).await;
            assert_eq!(loan.is_granted(), None);
            tokio::time::advance(Duration::from_millis(1)).await;
            assert_eq!(loan.is_granted(), Some(true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_loan_needs_an_answer_to_a_later_report() {
        let credit = Arc::new(Credit::default());
        answer(&credit, 100, &[(GROUP, true)]);
        let loan = credit.borrow(GROUP, 80 * MB, Reservation::new(&Arc::default(), Part::Writes));
        assert_eq!(loan.is_granted(), None);
        for is_granted in [false, true] {
            answer(&credit, 100, &[(GROUP, is_granted)]);
            assert_eq!(loan.is_granted(), Some(is_granted));
        }
        drop(loan);
        assert!(credit.has_news_for(PEER) && credit.application(GROUP, 0) == Application::default());
    }
}
