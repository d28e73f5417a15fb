//! Hands the writes over from the source to the cluster.
//!
//! 1. The source holds its writers. That ends by itself, so a command that dies here leaves the source as it was.
//! 2. The cluster reaches the source's offset.
//! 3. The source *retires*: it becomes a replica of port 0, which can never replace its data, and answers READONLY.
//! 4. The source saves that role, so that it takes no writes after a restart either.
//! 5. The cluster stops following, and the held writers are let go.
//!
//! § The cluster opens only after the retired source has named a last offset that the cluster has. So the two never
//! take writes at the same time, and none is lost even if the pause ends early.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use kvorum_topology::{FollowStatus, LinkState};

use super::checks::is_watched;
use super::error::MigrateError;
use super::sides::{Info, Sides};
use crate::client::ClientError;

pub const PAUSE: Duration = Duration::from_secs(5);
/// The writers are held once the cluster lags by less than this, or has tried for that so many times.
const LAG_MAX: Duration = Duration::from_millis(200);
const APPROACHES_MAX: usize = 20;
const POLL: Duration = Duration::from_millis(1);
/// The source pings its replicas also during a pause. Every write is longer.
const PING_BYTES: u64 = 14;
pub const DONE: &str =
    "The cluster takes writes, and the source refuses them. Point the applications at the cluster.\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Counts {
    Compared,
    Ignored,
}

pub fn is_retired(info: &Info) -> bool {
    info.field("master_port") == Some("0")
}

pub fn cut_over(sides: &mut Sides, counts: Counts) -> Result<String, MigrateError> {
    if is_watched(&mut sides.source)? {
        return Err(MigrateError::Sentinels);
    }
    approach(sides)?;
    let began = Instant::now();
    sides.source.request(&["CLIENT", "PAUSE", &PAUSE.as_millis().to_string(), "WRITE"])?;
    let switched = await_last_write(sides, counts, began + PAUSE).and_then(|following| switch(sides, &following));
    // If this fails, the pause runs out.
    let _ = sides.source.request(&["CLIENT", "UNPAUSE"]);
    let held_ms = began.elapsed().as_millis();
    let after_restart = switched?;
    Ok(format!("Cut over. Writers were held for {held_ms} ms.\n{DONE}{after_restart}"))
}

/// Catches up until that is quick.
pub fn approach(sides: &mut Sides) -> Result<(), MigrateError> {
    for _ in 0..APPROACHES_MAX {
        let began = Instant::now();
        sides.catch_up(&ProgressBar::hidden())?;
        if began.elapsed() < LAG_MAX {
            break;
        }
    }
    Ok(())
}

/// Completes a cut-over that was interrupted after the source had retired. § Each remaining step is repeated, because
/// nothing shows whether the source has saved its role.
pub fn finish(sides: &mut Sides, info: &Info) -> Result<String, MigrateError> {
    match sides.following() {
        Err(MigrateError::NotFollowing) if sides.cluster.was_empty && info.key_count() > 0 => {
            return Err(MigrateError::Retired);
        }
        Err(MigrateError::NotFollowing) => {
            return Ok(format!("The source has been cut over before.\n{DONE}{}", keep_retired(sides)));
        }
        following => following.and_then(|following| check_retired(info, &following)).map_err(halfway)?,
    }
    Ok(format!("Finished an interrupted cut-over.\n{DONE}{}", open_cluster(sides)?))
}

fn await_last_write(sides: &mut Sides, counts: Counts, deadline: Instant) -> Result<FollowStatus, MigrateError> {
    while Instant::now() < deadline {
        let following = sides.following()?;
        let info = sides.info()?;
        if following.link.state == LinkState::Connected && has_all_writes(&info, &following)? {
            // Several groups' counts are not read at the same instant as the offset.
            let theirs = info.key_count();
            let ours = if theirs == following.key_count { theirs } else { sides.following()?.key_count };
            let differs = counts == Counts::Compared && theirs != ours;
            return if differs { Err(MigrateError::Counts { theirs, ours }) } else { Ok(following) };
        }
        std::thread::sleep(POLL);
    }
    Err(MigrateError::Behind)
}

/// Returns what a restart of the source will do.
fn switch(sides: &mut Sides, following: &FollowStatus) -> Result<&'static str, MigrateError> {
    match sides.source.request(&["REPLICAOF", "127.0.0.1", "0"]) {
        Err(refusal @ ClientError::Refused { .. }) => return Err(refusal.into()),
        retired => retired.map_err(halfway)?,
    };
    if let Err(error) = check_retired(&sides.info().map_err(halfway)?, following) {
        sides.source.request(&["REPLICAOF", "NO", "ONE"]).map_err(halfway)?;
        return Err(error);
    }
    open_cluster(sides)
}

/// § The source saves its role first. Otherwise a command that died in between would leave both sides taking writes
/// after the source's next restart. Returns what that restart will do.
fn open_cluster(sides: &mut Sides) -> Result<&'static str, MigrateError> {
    let after_restart = keep_retired(sides);
    // § Without a reply the cluster may be open, so the source stays retired.
    sides.ask_cluster("REPLICAOF", &["NO", "ONE"]).map(|_| after_restart).map_err(halfway)
}

fn check_retired(info: &Info, following: &FollowStatus) -> Result<(), MigrateError> {
    if info.field("slave_read_only") != Some("1") {
        return Err(MigrateError::Writable);
    }
    if has_all_writes(info, following)? { Ok(()) } else { Err(MigrateError::Behind) }
}

fn has_all_writes(info: &Info, following: &FollowStatus) -> Result<bool, MigrateError> {
    let missing_bytes = info.offset()?.checked_sub(following.offset);
    Ok(info.field("master_replid") == Some(&following.replication_id) && matches!(missing_bytes, Some(0 | PING_BYTES)))
}

/// Saves the source's role in its config file, and says what a restart will do.
fn keep_retired(sides: &mut Sides) -> &'static str {
    match sides.source.request(&["CONFIG", "REWRITE"]) {
        Ok(_) => "The source's config file now has `replicaof 127.0.0.1 0`, so it stays read-only after a restart.\n",
        Err(_) => {
            "The source could not save its role: unless it restarts with `replicaof 127.0.0.1 0`, it takes writes again.\n"
        }
    }
}

pub fn halfway(error: impl Into<MigrateError>) -> MigrateError {
    MigrateError::Halfway(Box::new(error.into()))
}
