//! Finds the leader, and tries again while an attempt is not done.
//!
//! A request calls [`Retry::next_leader`] before each attempt. Requests for several groups find their leaders
//! themselves, and call [`Retry::pause`] between attempts. A batch has its own loop, with the same [`Backoff`].

use std::time::Duration;

use kvorum_command::WireError;
use kvorum_protocol::slot::KeySlot;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clients::Paused;
use crate::forward::deadline::Deadline;
use crate::forward::forwarder::Forwarder;
use crate::forward::route::{Detour, Leader, Subject, find_leader};
use crate::local_node::LocalNode;

pub struct Retry<'a> {
    local: &'a LocalNode,
    pub deadline: Deadline,
    backoff: Backoff,
    changes: watch::Receiver<u64>,
    attempt_began: Option<Instant>,
}

/// The pause between two attempts. It doubles each time, and a change of routes cuts it short.
#[derive(Debug, Clone, Copy)]
pub struct Backoff(Duration);

impl<'a> Retry<'a> {
    pub fn new(local: &'a LocalNode) -> Self {
        let changes = local.control.routes.changes();
        Self { local, deadline: Deadline::default(), backoff: Backoff::MIN, changes, attempt_began: None }
    }

    /// The leader for the next attempt of a request of `bytes`. The error is MOVED or CLUSTERDOWN.
    pub async fn next_leader(
        &mut self,
        key_slot: KeySlot,
        detour: Detour,
        bytes: usize,
        forwarder: &Forwarder<'_>,
    ) -> Result<Leader, WireError> {
        if self.attempt_began.is_some() {
            self.pause().await?;
        }
        let leader = find_leader(Subject::KeySlot(key_slot), detour, bytes, forwarder, &mut self.deadline).await?;
        self.deadline.check(self.local)?;
        self.begin_attempt();
        Ok(leader)
    }

    /// The attempt that begins now may wait behind a leader's long work; see [`Deadline::note_attempt`].
    pub fn begin_attempt(&mut self) {
        self.attempt_began = Some(Instant::now());
    }

    /// A leader has served the request in part, so the time to find the next one starts anew.
    pub fn note_progress(&mut self) {
        self.deadline = Deadline::default();
        self.begin_attempt();
    }

    /// For a write that was not done: waits while CLIENT PAUSE holds back writes. The time to find a leader then starts
    /// anew. Cancel-safe.
    pub async fn outlast_client_pause(&mut self, forwarder: &Forwarder<'_>) {
        if forwarder.pause.paused().is_some() {
            Box::pin(forwarder.pause.outlast(Paused::Writes)).await;
            self.note_progress();
        }
    }

    /// Follows an attempt that was not done. Fails with CLUSTERDOWN once the deadline has passed.
    pub async fn pause(&mut self) -> Result<(), WireError> {
        if let Some(began) = self.attempt_began.take() {
            self.deadline.note_attempt(began);
        }
        self.deadline.check(self.local)?;
        self.backoff.pause(&mut self.changes, self.deadline.until(self.local)).await;
        Ok(())
    }
}

impl Backoff {
    pub const NONE: Self = Self(Duration::ZERO);
    pub const MIN: Self = Self(Duration::from_millis(1));
    const MAX: Self = Self(Duration::from_millis(50));

    pub async fn pause(&mut self, changes: &mut watch::Receiver<u64>, give_up: Instant) {
        if !self.0.is_zero() {
            let _ = tokio::time::timeout_at(give_up.min(Instant::now() + self.0), changes.changed()).await;
        }
        self.0 = (2 * self.0).clamp(Self::MIN.0, Self::MAX.0);
    }
}
