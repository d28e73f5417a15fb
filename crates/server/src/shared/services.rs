//! Which parts of [`Shared`] each service gets. A service is a struct of references, so it costs no allocation.

use crate::access::Access;
use crate::backup::Backups;
use crate::clients::ReplyLimits;
use crate::forward::Forwarder;
use crate::per_group::Executor;
use crate::pubsub::Messaging;
use crate::resharding::Resharding;
use crate::shared::diagnostics::Diagnostics;
use crate::shared::parts::Shared;

impl Shared {
    #[inline]
    pub fn messaging(&self) -> Messaging<'_> {
        Messaging {
            local: &self.local,
            clients: &self.clients,
            subscriptions: &self.pubsub,
            monitors: &self.monitors,
            tracker: &self.tracker,
            key_events: &self.key_events,
            relay: &self.relay,
            remote_listeners: &self.remote_listeners,
            seen_messages: &self.seen_messages,
            sent_numbers: &self.sent_numbers,
        }
    }

    #[inline]
    pub fn access(&self) -> Access<'_> {
        Access {
            local: &self.local,
            users: &self.users,
            acl_log: &self.acl_log,
            clients: &self.clients,
            subscriptions: &self.pubsub,
            stats: &self.stats,
        }
    }

    #[inline]
    pub(crate) fn reply_limits(&self) -> ReplyLimits<'_> {
        let Self { local, clients, output_bytes, computing, .. } = self;
        ReplyLimits { local, budget: &clients.budget, output_bytes, computing }
    }

    #[inline]
    pub(crate) fn forwarder(&self) -> Forwarder<'_> {
        let Self { local, parking, pause, tickets, departures, relay, tracker, stats, latency, .. } = self;
        Forwarder { local, parking, pause, tickets, departures, relay, tracker, stats, latency }
    }

    pub fn executor(&self) -> Executor<'_> {
        let forwarder = self.forwarder();
        let access = self.access();
        let limits = self.reply_limits();
        Executor { local: &self.local, forwarder, access, limits, searches: &self.searches }
    }

    pub(crate) fn backups(&self) -> Backups<'_> {
        Backups { local: &self.local, saves: &self.saves, stats: &self.stats }
    }

    pub(crate) fn resharding(&self) -> Resharding<'_> {
        Resharding { local: &self.local, migrations: &self.migrations }
    }

    pub fn diagnostics(&self) -> Diagnostics<'_> {
        let Self {
            local, clients, stats, slowlog, searches, hot_keys, scanning_sizes, key_sampler, sampling_keys, ..
        } = self;
        Diagnostics { local, clients, stats, slowlog, searches, hot_keys, scanning_sizes, key_sampler, sampling_keys }
    }
}
