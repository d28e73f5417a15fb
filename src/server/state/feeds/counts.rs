//! How many subscribers each channel and pattern has on one other node. Hot path.

use std::collections::BTreeMap;

use crate::command::{ChannelKind, SubscriptionKind, glob_matches};
use crate::server::state::subscriptions::{MATCH_STEPS_MAX, Name};
use crate::task;

/// More names than this are freed on another thread.
const FREED_IN_PLACE_NAMES_MAX: usize = 10_000;

/// Bounded by the other node's own limits on subscriptions.
#[derive(Debug, Default)]
pub struct Counts {
    /// By [`SubscriptionKind`].
    by_name: [BTreeMap<Name, u32>; 3],
    /// The lengths of the patterns, each plus one.
    pattern_bytes: usize,
}

impl Counts {
    pub fn set(&mut self, kind: SubscriptionKind, name: &[u8], count: u32) {
        let names = &mut self.by_name[kind as usize];
        let old = if count == 0 { names.remove(name) } else { names.insert(name.into(), count) };
        if kind == SubscriptionKind::Pattern {
            self.pattern_bytes += usize::from(count > 0) * (name.len() + 1);
            self.pattern_bytes -= usize::from(old.is_some()) * (name.len() + 1);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.iter().all(BTreeMap::is_empty)
    }

    pub fn names(&self, kind: SubscriptionKind) -> impl Iterator<Item = &Name> {
        self.by_name[kind as usize].keys()
    }

    pub fn pattern_bytes(&self) -> usize {
        self.pattern_bytes
    }

    /// Subscribers of exactly this channel.
    pub fn subscriber_count(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        self.by_name[SubscriptionKind::from(kind) as usize].get(channel).map_or(0, |count| *count as usize)
    }

    /// Like [`Self::receiver_count`] for a plain channel, but leaves the matching of patterns to the other node.
    pub fn may_receive(&self, channel: &[u8]) -> bool {
        self.pattern_bytes > 0 || self.subscriber_count(ChannelKind::Plain, channel) > 0
    }

    /// 0 if the patterns take too long to match, because the other node then drops the message.
    pub fn receiver_count(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        let (mut steps, mut total) = (MATCH_STEPS_MAX, self.subscriber_count(kind, channel));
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
