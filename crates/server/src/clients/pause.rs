//! CLIENT PAUSE: commands wait until the pause ends. Hot path: one relaxed load per pipeline while nothing is paused.
//!
//! A node has a pause of its own, and a copy of its cluster's (`server/commands/clients/cluster_pause.rs`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_runtime::clock::Boottime;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// What a pause holds back. Each variant holds all that the earlier ones do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Paused {
    Writes,
    /// All but the commands that set up a connection, which include CLIENT UNPAUSE. § A cluster's pause outlasts
    /// restarts, so there has to be a way to end it.
    AllButSetup,
    All,
}

#[derive(Debug, Default)]
pub struct Pause {
    /// False if there is no hold. The fast check.
    may_hold: AtomicBool,
    holds: Mutex<Holds>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Holds {
    own: Option<Hold>,
    of_cluster: Option<Hold>,
}

#[derive(Debug, Clone, Copy)]
struct Hold {
    what: Paused,
    until: Boottime,
}

impl Pause {
    /// Pauses this node. As in Redis, a new pause never shortens or weakens one that is under way.
    pub fn start(&self, what: Paused, duration: Duration) {
        let new = Hold::from_now(what, duration);
        self.update(|holds| {
            let old = holds.own.unwrap_or(new);
            holds.own = Some(Hold { what: old.what.max(what), until: old.until.max(new.until) });
        });
        self.changed.notify_waiters();
    }

    /// Ends this node's own pause.
    pub fn end(&self) {
        self.update(|holds| holds.own = None);
        self.changed.notify_waiters();
    }

    /// Replaces the copy of the cluster's pause.
    pub(crate) fn follow(&self, pause: Option<(Paused, Duration)>) {
        let new = pause.map(|(what, duration)| Hold::from_now(what, duration));
        self.update(|holds| holds.of_cluster = new);
        self.changed.notify_waiters();
    }

    /// Whether the cluster's pause holds on this node.
    pub(crate) fn follows_cluster(&self) -> bool {
        self.update(|holds| holds.of_cluster.is_some())
    }

    /// What is held back now, if anything.
    pub fn paused(&self) -> Option<Paused> {
        self.strongest().map(|hold| hold.what)
    }

    /// Ends when any pause holds. Cancel-safe.
    pub(crate) async fn begun(&self) {
        loop {
            let changed = self.changed.notified();
            if self.paused().is_some() {
                return;
            }
            changed.await;
        }
    }

    /// Ends when no pause holds back as much as `what`. Cancel-safe.
    pub async fn outlast(&self, what: Paused) {
        loop {
            let changed = self.changed.notified();
            let Some(hold) = self.strongest().filter(|hold| hold.what >= what) else { return };
            let left = hold.until.saturating_since(Boottime::now());
            // Whichever comes first; the loop looks again.
            let _ = tokio::time::timeout(left.max(Duration::from_millis(1)), changed).await;
        }
    }

    fn strongest(&self) -> Option<Hold> {
        self.may_hold.load(Ordering::Relaxed).then_some(())?;
        self.update(|holds| holds.own.into_iter().chain(holds.of_cluster).max_by_key(|hold| hold.what))
    }

    /// `change` sees only the holds that are not over.
    fn update<T>(&self, change: impl FnOnce(&mut Holds) -> T) -> T {
        let mut holds = self.holds.lock();
        let now = Boottime::now();
        holds.own.take_if(|hold| hold.until <= now);
        holds.of_cluster.take_if(|hold| hold.until <= now);
        let result = change(&mut holds);
        self.may_hold.store(holds.own.is_some() || holds.of_cluster.is_some(), Ordering::Release);
        result
    }
}

impl Hold {
    fn from_now(what: Paused, duration: Duration) -> Self {
        Self { what, until: Boottime::now().saturating_add(duration) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_weaker_pause_does_not_weaken_the_one_under_way() {
        let pause = Pause::default();
        assert_eq!(pause.paused(), None);
        pause.start(Paused::All, MINUTE);
        pause.start(Paused::Writes, Duration::from_secs(1));
        assert_eq!(pause.paused(), Some(Paused::All));
        pause.end();
        assert_eq!(pause.paused(), None);
    }

    #[test]
    fn a_pause_ends_by_itself() {
        let pause = Pause::default();
        pause.start(Paused::Writes, Duration::ZERO);
        assert_eq!(pause.paused(), None);
    }

    #[tokio::test]
    async fn a_reader_wakes_when_the_nodes_pause_is_lifted_although_the_clusters_goes_on() {
        let pause = Pause::default();
        pause.start(Paused::All, MINUTE);
        pause.follow(Some((Paused::Writes, MINUTE)));
        let lift = async {
            tokio::task::yield_now().await;
            pause.end();
        };
        tokio::time::timeout(MINUTE / 2, async { tokio::join!(pause.outlast(Paused::All), lift) })
            .await
            .expect("wakes");
        assert_eq!(pause.paused(), Some(Paused::Writes));
        pause.follow(None);
        assert_eq!(pause.paused(), None);
    }
}
