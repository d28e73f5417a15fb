//! How a log that is in doubt (`doubt.rs`) is put to use again: with the votes and the floors (`floors.rs`) that the
//! other replicas' answers demand.

use std::io;
use std::path::Path;

use kvorum_runtime::planted::{self, Bug};
use openraft::storage::RaftLogStorage;

use crate::blocking::blocking;
use crate::disk::{is_full, named};
use crate::log::disk::Disk;
use crate::log::format::LogKey;
use crate::log::node_log::NodeLog;
use crate::log::segments::DISK_CHECK_INTERVAL;
use crate::log::{doubt, floors};
use crate::types::{LeaderId, LogId, Vote};

/// The most that one replica can have lost, according to the other replicas of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LossBound {
    pub key: LogKey,
    /// The greatest of their votes.
    pub vote: Option<LeaderId>,
    /// The last entry of the newest log among the voters.
    pub last: Option<LogId>,
}

impl NodeLog {
    /// Ends the doubt. Call this before any replica starts.
    ///
    /// § The lost batch may have held a vote, so a replica adopts a greater vote. It then refuses the appends and
    /// heartbeats of older leaders too. The vote is not stored as committed, which would claim that its leader had been
    /// heard here. § The marker goes last, so that after a crash the other replicas are asked again.
    pub async fn end_doubt(&self, bounds: &[LossBound]) -> io::Result<()> {
        for bound in bounds {
            let mut log = self.group(bound.key.0, bound.key.1);
            if let Some(leader_id) = bound.vote
                && log.vote().is_none_or(|own| own.leader_id < leader_id)
                && !planted::is(Bug::LostVoteIsIgnored)
            {
                log.save_vote(&Vote { leader_id, committed: false }).await?;
            }
            let floor = log.floor();
            floor.set(floor.get().max(bound.last).filter(|floor| Some(*floor) > log.last_log_id()));
        }
        self.store_floors(self.floors()).await?;
        self.change_files(doubt::clear).await
    }

    /// The floors that are not lifted yet.
    pub fn floors(&self) -> Vec<(LogKey, LogId)> {
        self.logs_on_disk().iter().filter_map(|log| Some((log.key(), log.floor().get()?))).collect()
    }

    /// Lifts the floors that their logs have reached. Once none is left, their file is removed.
    pub async fn lift_reached_floors(&self) -> io::Result<()> {
        for log in self.logs_on_disk() {
            if !log.floor().lets_stand() && log.floor().admits(log.last_log_id()) {
                log.flush().await?;
                log.floor().set(None);
            }
        }
        if self.floors().is_empty() {
            self.store_floors(Vec::new()).await?;
        }
        Ok(())
    }

    /// Lifts every floor, because the operator has accepted the loss.
    pub async fn give_up_floors(&self) -> io::Result<()> {
        self.store_floors(Vec::new()).await?;
        self.logs_on_disk().iter().for_each(|log| log.floor().set(None));
        Ok(())
    }

    async fn store_floors(&self, floors: Vec<(LogKey, LogId)>) -> io::Result<()> {
        self.change_files(move |disk, directory| floors::write(disk, directory, &floors)).await
    }

    /// Runs `change` on the log's directory, and again for as long as the disk is full.
    async fn change_files(
        &self,
        change: impl Fn(&dyn Disk, &Path) -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<()> {
        loop {
            let (disk, directory) = self.place();
            let change = change.clone();
            match blocking(move || change(&*disk, &directory).map_err(|error| named(&directory, &error))).await? {
                Err(error) if is_full(&error) => tokio::time::sleep(DISK_CHECK_INTERVAL).await,
                changed => return changed,
            }
        }
    }
}
