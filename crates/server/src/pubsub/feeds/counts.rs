//! How many subscribers each channel and pattern has on one other node. Hot path.
//!
//! § The other node may have more memory than this one. Names for which this node has no memory are left out of the
//! counts until memory is free again. Their subscribers still get what is published, and
//! `server/commands/subscribers.rs` asks for them.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_command::{Audience, ChannelKind, SubscriptionKind, glob_matches};
use kvorum_runtime::ledger::{Ledger, signed};
use kvorum_runtime::task;
use tokio::time::Instant;

use crate::pubsub::subscriptions::{MATCH_STEPS_MAX, Name};

/// More names than this are freed on another thread.
const FREED_IN_PLACE_NAMES_MAX: usize = 10_000;
/// What a name takes beside its bytes.
const ENTRY_BYTES: usize = 64;
/// No name is left out while the counts take at most the working memory divided by this.
const ASSURED_PART: u64 = 64;
/// The least time before partial counts are asked for again.
const RENEWAL_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Counts {
    /// By [`SubscriptionKind`].
    by_name: [BTreeMap<Name, u32>; 3],
    /// The lengths of the patterns, each plus one.
    pattern_bytes: usize,
    bytes: usize,
    /// `Some` while new names are left out: when that began, or when they were last asked for.
    partial_since: Option<Instant>,
    /// The other node may not have sent all its names yet.
    is_arriving: bool,
    /// It is sending the names that were left out.
    is_renewing: bool,
}

impl Counts {
    /// Call this before an update that has counts.
    pub(super) fn check_capacity(&mut self, ledger: &Ledger) {
        if self.partial_since.is_none() && self.bytes as u64 > ledger.working_bytes() / ASSURED_PART {
            let balance = ledger.measure();
            if balance.critical_free_bytes() < signed(balance.reserve_bytes / 8 * 3) {
                tracing::warn!(
                    "no memory for a peer's further subscriptions: PUBLISH and PUBSUB will ask it each time"
                );
                self.partial_since = Some(Instant::now());
            }
        }
    }

    /// Whether to ask now for the names that were left out. True at most once in [`RENEWAL_WAIT`].
    pub(super) fn take_renewal(&mut self, ledger: &Ledger) -> bool {
        let is_due =
            self.partial_since.is_some_and(|since| since.elapsed() >= RENEWAL_WAIT && !ledger.balance().is_low());
        if is_due {
            self.partial_since = Some(Instant::now());
        }
        is_due
    }

    /// The other node lists all its names again.
    pub(super) fn begin_renewal(&mut self) {
        self.partial_since = None;
        self.is_renewing = true;
    }

    /// Call this at the end of each update. Its `ticket` is 0 while the other node has further names to list.
    pub(super) fn end_update(&mut self, ticket: u64) {
        self.is_arriving = ticket == 0;
        self.is_renewing &= self.is_arriving;
    }

    /// Whether names may be missing for lack of memory.
    pub(super) fn is_partial(&self) -> bool {
        self.partial_since.is_some() || self.is_renewing
    }

    pub fn set(&mut self, kind: SubscriptionKind, name: &[u8], count: u32) {
        let names = &mut self.by_name[kind as usize];
        if self.partial_since.is_some() && !names.contains_key(name) {
            return;
        }
        let old = if count == 0 { names.remove(name) } else { names.insert(name.into(), count) };
        self.bytes += usize::from(count > 0) * (name.len() + ENTRY_BYTES);
        self.bytes -= usize::from(old.is_some()) * (name.len() + ENTRY_BYTES);
        if kind == SubscriptionKind::Pattern {
            self.pattern_bytes += usize::from(count > 0) * (name.len() + 1);
            self.pattern_bytes -= usize::from(old.is_some()) * (name.len() + 1);
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.is_partial() && self.by_name.iter().all(BTreeMap::is_empty)
    }

    pub fn names(&self, kind: SubscriptionKind) -> impl Iterator<Item = &Name> {
        self.by_name[kind as usize].keys()
    }

    pub fn pattern_bytes(&self) -> usize {
        self.pattern_bytes
    }

    pub(super) fn count(&self, audience: Audience, kind: ChannelKind, channel: &[u8]) -> usize {
        match audience {
            Audience::Subscribers => self.subscriber_count(kind, channel),
            Audience::Receivers => self.receiver_count(kind, channel),
        }
    }

    fn subscriber_count(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        self.by_name[SubscriptionKind::from(kind) as usize].get(channel).map_or(0, |count| *count as usize)
    }

    /// Like [`Self::receiver_count`], but leaves the matching of patterns to the other node.
    pub fn may_receive(&self, kind: ChannelKind, channel: &[u8]) -> bool {
        self.may_receive_any() || self.subscriber_count(kind, channel) > 0
    }

    /// Whether [`Self::may_receive`] is true for every channel.
    pub(super) fn may_receive_any(&self) -> bool {
        self.pattern_bytes > 0 || (self.is_arriving && self.bytes > 0) || self.is_partial()
    }

    /// 0 if the patterns take too long to match, because the other node then drops the message.
    fn receiver_count(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        let mut steps = MATCH_STEPS_MAX;
        let mut total = self.subscriber_count(kind, channel);
        if kind == ChannelKind::Plain {
            for (pattern, count) in &self.by_name[SubscriptionKind::Pattern as usize] {
                let Ok(matches) = glob_matches(pattern, channel, &mut steps) else { return 0 };
                total += usize::from(matches) * *count as usize;
            }
        }
        total
    }
}

impl Drop for Counts {
    fn drop(&mut self) {
        if self.by_name.iter().map(BTreeMap::len).sum::<usize>() > FREED_IN_PLACE_NAMES_MAX {
            let names = std::mem::take(&mut self.by_name);
            task::drop_elsewhere(names);
        }
    }
}
