//! Hands the writes over from a Redis Cluster, whose nodes refuse REPLICAOF.
//!
//! 1. The primaries hold their writers, and the cluster catches up.
//! 2. Every node *retires*: it demands more replicas than it can have, answers NOREPLICAS, and saves that setting.
//!    § Replicas come first, or a failover would reopen a shard.
//! 3. § Only then are the last offsets and the layout read. So no write is lost, even if the pause has ended early.
//!    Later deletes by expiry do not matter.
//! 4. The cluster reaches those offsets and stops following, and the held writers are let go.
//!
//! Steps 2 to 4 are safe to repeat, which finishes an interrupted cut-over.

use std::time::Instant;

use indicatif::ProgressBar;

use super::checks::{refusal_of, setting};
use super::cut_over::{Counts, DONE, PAUSE, approach, halfway};
use super::error::MigrateError;
use super::sides::Sides;
use crate::client::{ClientError, Connection};
use crate::layout::{Layout, SourceNode};

const REPLICAS_SETTING: &str = "min-replicas-to-write";
const RETIRED: &str = "1000";
/// At 0 it turns the other setting off.
const LAG_SETTING: &str = "min-replicas-max-lag";

/// Whether a cut-over has begun to retire nodes.
pub fn has_begun(sides: &mut Sides, layout: &Layout) -> bool {
    layout.nodes.iter().any(|node| sides.shards().at(&node.address, &is_retired).unwrap_or(false))
}

/// Checks that every node can be made to refuse writes. § A node that is away might come back and take some.
pub fn check_nodes(sides: &mut Sides, layout: &Layout) -> Result<(), MigrateError> {
    let probes: [(&str, &[&[u8]]); 3] = [
        ("CONFIG GET", &[b"CONFIG", b"GET", REPLICAS_SETTING.as_bytes()]),
        ("CONFIG SET", &[b"CONFIG", b"SET", REPLICAS_SETTING.as_bytes(), b"probe"]),
        ("CLIENT PAUSE", &[b"CLIENT", b"PAUSE", b"probe"]),
    ];
    let obstacle = |source: &mut Connection| {
        source.request(&["INFO", "server"])?;
        Ok(probes.iter().find_map(|(command, probe)| {
            Some(MigrateError::Forbidden { command, refusal: refusal_of(source, probe)? })
        }))
    };
    layout.nodes.iter().try_for_each(|node| {
        sides.shards().at(&node.address, &obstacle).map_err(MigrateError::Unreachable)?.map_or(Ok(()), Err)
    })
}

pub fn cut_over(sides: &mut Sides, counts: Counts) -> Result<String, MigrateError> {
    approach(sides)?;
    let layout = sides.await_marks(None)?.layout;
    check_nodes(sides, &layout)?;
    let began = Instant::now();
    let switched = hold_writers(sides, &layout, counts).and_then(|()| switch(sides, layout.clone()).map_err(halfway));
    let_writers_go(sides, &layout);
    let held_ms = began.elapsed().as_millis();
    let after_restart = switched?;
    Ok(format!("Cut over. Writers were held for {held_ms} ms.\n{DONE}{after_restart}"))
}

pub fn finish(sides: &mut Sides, layout: &Layout, key_count: u64) -> Result<String, MigrateError> {
    if sides.status()?.following.is_some() {
        let after_restart = switch(sides, layout.clone()).map_err(halfway)?;
        let_writers_go(sides, layout);
        return Ok(format!("Finished an interrupted cut-over.\n{DONE}{after_restart}"));
    }
    let is_whole = layout.nodes.iter().all(|node| sides.shards().at(&node.address, &is_retired).unwrap_or(true));
    if !is_whole || (sides.cluster.was_empty && key_count > 0) {
        return Err(MigrateError::RetiredShards);
    }
    Ok(format!("The source has been cut over before.\n{DONE}"))
}

fn hold_writers(sides: &mut Sides, layout: &Layout, counts: Counts) -> Result<(), MigrateError> {
    let deadline = Instant::now() + PAUSE;
    let pause_ms = PAUSE.as_millis().to_string();
    for primary in layout.primaries() {
        sides.shards().at(&primary.address, &|source| source.request(&["CLIENT", "PAUSE", &pause_ms, "WRITE"]))?;
    }
    let mut differing = None;
    // The groups' counts are not read at the same instant as the links' offsets, so a first difference proves nothing.
    for _ in 0..2 {
        let reached = sides.reach_shards(&ProgressBar::hidden(), Some(deadline))?;
        let theirs = reached.marks.key_count();
        let ours = reached.key_count;
        if !reached.marks.layout.has_shards_of(layout) {
            return Err(MigrateError::Behind);
        }
        differing = (counts == Counts::Compared && theirs != ours).then_some(MigrateError::Counts { theirs, ours });
        if differing.is_none() {
            break;
        }
    }
    differing.map_or(Ok(()), Err)
}

/// If this fails, the pause runs out.
fn let_writers_go(sides: &mut Sides, layout: &Layout) {
    for primary in layout.primaries() {
        let _ = sides.shards().at(&primary.address, &|source| source.request(&["CLIENT", "UNPAUSE"]));
    }
}

/// Returns what a restart of the source will do.
fn switch(sides: &mut Sides, mut layout: Layout) -> Result<String, MigrateError> {
    loop {
        let mut unsaved = Vec::new();
        for SourceNode { address, .. } in layout.nodes.iter().rev() {
            if !sides.shards().at(address, &retire).map_err(MigrateError::Unreachable)? {
                unsaved.push(address.to_string());
            }
        }
        layout = sides.reach_shards(&ProgressBar::hidden(), None)?.marks.layout;
        // § A node may have joined meanwhile, or restarted without the setting.
        if layout.nodes.iter().all(|node| sides.shards().at(&node.address, &is_retired).unwrap_or(false)) {
            sides.ask_cluster("REPLICAOF", &["NO", "ONE"])?;
            for primary in layout.primaries() {
                // The cut-over is done, even if the user may not list clients.
                let _ = sides.shards().at(&primary.address, &release_blocked);
            }
            let line = format!("`{REPLICAS_SETTING} {RETIRED}`");
            return Ok(match unsaved.join(", ").as_str() {
                "" => format!("The source's config files now have {line}, so it stays read-only after a restart.\n"),
                nodes => {
                    format!("These nodes could not save {line}, and take writes again after a restart: {nodes}.\n")
                }
            });
        }
    }
}

/// No write will ever wake a client that is blocked at a retired node, so each gets an error.
fn release_blocked(source: &mut Connection) -> Result<(), ClientError> {
    source.request(&["CLIENT", "UNPAUSE"])?;
    for client in source.request(&["CLIENT", "LIST", "TYPE", "normal"])?.lines() {
        let field = |name| client.split(' ').find_map(|field| field.strip_prefix(name));
        if let Some(id) = field("id=").filter(|_| field("flags=").is_some_and(|flags| flags.contains('b'))) {
            source.request(&["CLIENT", "UNBLOCK", id, "ERROR"])?;
        }
    }
    Ok(())
}

/// Returns whether the node has saved that.
fn retire(source: &mut Connection) -> Result<bool, ClientError> {
    if setting(source, LAG_SETTING)?.is_none_or(|seconds| seconds == "0") {
        source.request(&["CONFIG", "SET", LAG_SETTING, "10"])?;
    }
    source.request(&["CONFIG", "SET", REPLICAS_SETTING, RETIRED])?;
    if !is_retired(source)? {
        return Err(source.refused("CONFIG GET does not show the new setting"));
    }
    Ok(source.try_call(&[b"CONFIG", b"REWRITE"])?.is_some())
}

fn is_retired(source: &mut Connection) -> Result<bool, ClientError> {
    Ok(setting(source, REPLICAS_SETTING)?.as_deref() == Some(RETIRED))
}
