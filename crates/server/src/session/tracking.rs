//! A connection's side of client tracking: which of its commands the node's observer has to hear of. Hot path.

use bytes::Bytes;
use kvorum_command::{ClientCommand, Mark, Row, Run, table};
use kvorum_group::{Observation, TrackingNotice};
use kvorum_protocol::Args;

use crate::local_node::LocalNode;
use crate::pubsub::{Tracker, TrackingMode};
use crate::session::state::Session;

/// The session's copy of what the tracker knows of it.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct SessionTracking {
    pub mode: TrackingMode,
    pub skips_own_writes: bool,
    /// CLIENT CACHING has reversed the mode's default for the next command or transaction.
    pub has_exception: bool,
}

/// Makes the notices for a connection's commands.
#[derive(Debug, Clone, Copy)]
pub struct NoticeSource {
    client: u64,
    tracking: Option<SessionTracking>,
    reports_misses: bool,
}

impl Session {
    /// `None` for the usual connection, none of whose commands needs a notice.
    #[inline]
    pub fn notice_source(&self, local: &LocalNode) -> Option<NoticeSource> {
        let events = local.parameters.keyspace_events();
        let reports_misses = events.is_on() && events.has('m');
        (self.tracking.is_some() || reports_misses).then(|| NoticeSource {
            client: self.client.id,
            tracking: self.tracking,
            reports_misses,
        })
    }

    /// Whether CLIENT CACHING applies to the next command. That command must then run by itself.
    #[inline]
    pub fn has_caching_exception(&self) -> bool {
        self.tracking.is_some_and(|tracking| tracking.has_exception)
    }

    /// To be called after that command. As in Redis, CLIENT's subcommands do not count, and a transaction counts as one
    /// command.
    pub fn end_caching_exception(&mut self, args: &Args<'_>) {
        let is_kept = args.get(0).and_then(table::lookup).is_some_and(|row| row.is(Mark::KeepsCaching));
        if let Some(tracking) = self.tracking.as_mut().filter(|_| !is_kept && self.transaction.is_none()) {
            tracking.has_exception = false;
        }
    }

    /// To be called after a transaction's CLIENT subcommand, which has run after the transaction's reads.
    pub fn settle_queued(&mut self, command: ClientCommand, tracker: &Tracker) {
        let Some(tracking) = &mut self.tracking else { return };
        tracking.has_exception = false;
        // § Those reads were not tracked.
        if command == ClientCommand::Tracking {
            tracker.invalidate_for(&self.client, None);
        }
    }

    /// Registers the keys of a blocking read. The result is for [`Self::end_blocking_read`].
    pub fn begin_blocking_read(&self, row: &'static Row, args: &Args<'_>, tracker: &Tracker) -> Option<u64> {
        let tracking = self.tracking.filter(|_| matches!(row.run, Run::Read(_)))?;
        let invalidation_count = tracker.invalidation_count(&self.client);
        if tracking.tracks_reads() {
            tracker.observe(vec![Observation::Read { client: self.client.id, keys: keys_of(row, args) }]);
        }
        (tracking.tracks_reads() || tracking.mode == TrackingMode::Broadcast).then_some(invalidation_count)
    }

    /// § Pushes pass a command that waits, so an invalidation may have overtaken the reply that it concerns. If any was
    /// sent meanwhile, the keys are invalidated again behind the reply.
    pub fn end_blocking_read(&self, invalidation_count: u64, row: &'static Row, args: &Args<'_>, tracker: &Tracker) {
        if tracker.invalidation_count(&self.client) != invalidation_count {
            tracker.invalidate_for(&self.client, Some(&kvorum_command::keys_of(row, args).collect::<Vec<_>>()));
        }
    }

    pub fn stop_tracking(&mut self, tracker: &Tracker) {
        self.tracking = None;
        tracker.stop(&self.client);
    }
}

impl NoticeSource {
    /// For CLIENT CACHING inside a transaction. Its NO is ignored there, which only costs needless invalidations.
    pub fn opt_in(&mut self) {
        if let Some(tracking) = self.tracking.as_mut().filter(|tracking| tracking.mode == TrackingMode::OptIn) {
            tracking.has_exception = true;
        }
    }

    /// The notices that go ahead of a command with keys.
    pub fn notices(
        self,
        row: &'static Row,
        args: &Args<'_>,
        database: u8,
    ) -> impl Iterator<Item = TrackingNotice> + use<> {
        let client = self.client;
        let is_read = matches!(row.run, Run::Read(_));
        let notices = [
            (is_read && self.tracking.is_some_and(SessionTracking::tracks_reads))
                .then(|| TrackingNotice::Read { client, keys: keys_of(row, args) }),
            (is_read && self.reports_misses).then(|| TrackingNotice::Lookup { database, keys: keys_of(row, args) }),
            self.tracking
                .filter(|tracking| tracking.skips_own_writes && !is_read)
                .map(|_| TrackingNotice::Author(client)),
        ];
        notices.into_iter().flatten()
    }
}

impl SessionTracking {
    fn tracks_reads(self) -> bool {
        match self.mode {
            TrackingMode::Default => true,
            TrackingMode::OptIn => self.has_exception,
            TrackingMode::OptOut => !self.has_exception,
            TrackingMode::Broadcast => false,
        }
    }
}

fn keys_of(row: &'static Row, args: &Args<'_>) -> Vec<Bytes> {
    kvorum_command::keys_of(row, args).map(Bytes::copy_from_slice).collect()
}
