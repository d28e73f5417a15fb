//! One Sentinel client's channels and patterns. They have nothing in common with the data port's.

use std::collections::BTreeSet;

use kvorum_command::{GLOB_STEPS_MAX, PubsubError, WireError, glob_matches};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::metrics::NodeMetrics;

use crate::sentinel::view::Event;

/// Channels and patterns together. This is enough for a client that names every event of Redis's Sentinel.
const SUBSCRIPTION_COUNT_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Channel,
    Pattern,
}

#[derive(Default)]
pub struct Subscriptions(BTreeSet<(Kind, Vec<u8>)>);

impl Subscriptions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Subscribes to all of `names`, or to none.
    pub fn add(&mut self, kind: Kind, command: &str, names: &Args<'_>, reply: &mut Reply) -> Result<(), WireError> {
        self.check_capacity(kind, names)
            .inspect_err(|_| NodeMetrics::limit_reached("sentinel-subscriptions").increment(1))?;
        for name in names.iter() {
            self.0.insert((kind, name.to_vec()));
            self.confirm(command, Some(name), reply);
        }
        Ok(())
    }

    /// Without `names`, ends all subscriptions of this kind.
    pub fn remove(&mut self, kind: Kind, command: &str, names: &Args<'_>, reply: &mut Reply) {
        let ended: Vec<_> = match names.is_empty() {
            true => self.0.iter().filter(|(held, _)| *held == kind).cloned().collect(),
            false => names.iter().map(|name| (kind, name.to_vec())).collect(),
        };
        if ended.is_empty() {
            self.confirm(command, None, reply);
        }
        for subscription in ended {
            self.0.remove(&subscription);
            self.confirm(command, Some(&subscription.1), reply);
        }
    }

    pub fn deliver(&self, event: &Event, reply: &mut Reply) {
        let channel = event.channel.as_bytes();
        let text = event.text.as_bytes();
        let mut steps = GLOB_STEPS_MAX;
        for (kind, name) in &self.0 {
            let words: &[&[u8]] = match kind {
                Kind::Channel if name == channel => &[b"message", channel, text],
                Kind::Pattern if glob_matches(name, channel, &mut steps).unwrap_or(false) => {
                    &[b"pmessage", name, channel, text]
                }
                Kind::Channel | Kind::Pattern => continue,
            };
            reply.push(words.len());
            words.iter().for_each(|word| reply.bulk(word));
        }
    }

    fn check_capacity(&self, kind: Kind, names: &Args<'_>) -> Result<(), PubsubError> {
        let wanted = names.iter().map(|name| (kind, name.to_vec())).collect_tree();
        if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            Err(PubsubError::NameTooLong(NAME_BYTES_MAX))
        } else if self.0.union(&wanted).count() > SUBSCRIPTION_COUNT_MAX {
            Err(PubsubError::TooManySubscriptions(SUBSCRIPTION_COUNT_MAX))
        } else {
            Ok(())
        }
    }

    fn confirm(&self, command: &str, name: Option<&[u8]>, reply: &mut Reply) {
        reply.push(3);
        reply.bulk(command.as_bytes());
        match name {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        reply.integer(self.0.len() as i64);
    }
}
