//! Makes the nodes' script caches look like one, for `--cluster-enabled no`. SCRIPT LOAD and FLUSH go to all reachable
//! nodes, and a node that lacks a script copies it from a peer. `scripts/flushes.rs` covers a missed flush.
//! In cluster mode only SCRIPT LOAD reaches the other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kvorum_command::{NodeCommand, Run, ScriptSource};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use kvorum_script::{Origin, Script};
use kvorum_topology::NodeId;

use crate::commands::peer_questions::{
    ANSWER_WAIT_MAX, PIECE_BYTES_MAX, Question, ScriptStart, ask, ask_all, ask_within,
};
use crate::commands::scripts::script::compile;
use crate::scripts::FlushStamp;
use crate::session::Queued;
use crate::shared::Shared;

/// SHA-1s in one question.
const SHAS_ASKED_MAX: usize = 1024;
const SHA_BYTES: usize = 40;
/// How much longer SCRIPT LOAD waits for a peer to copy and compile each piece of a source after the first.
const PIECE_WAIT: Duration = Duration::from_millis(100);

/// Prepares this node's cache for these commands: caches the source of each EVAL, and copies the script of each EVALSHA
/// from a peer if it is missing. Waits for nothing if all are cached. Errors are left for the command itself to report.
pub async fn fetch_scripts(shared: &Arc<Shared>, commands: &[Queued]) {
    let mut missing = Vec::new();
    for Queued { row, args } in commands {
        match (row.run, args.args().get(1)) {
            (Run::Node(NodeCommand::Eval(ScriptSource::Text)), Some(source)) if !shared.scripts.holds(source) => {
                cache(source.to_vec(), Origin::Eval, None, shared).await;
            }
            (Run::Node(NodeCommand::Eval(ScriptSource::Sha)), Some(sha)) if shared.scripts.get(sha).is_none() => {
                missing.push(sha);
            }
            _ => (),
        }
    }
    fetch(&missing, shared).await;
}

/// Whether [`fetch_scripts`] has anything to do.
pub fn lacks_scripts(shared: &Shared, commands: &[Queued]) -> bool {
    commands.iter().any(|Queued { row, args }| match (row.run, args.args().get(1)) {
        (Run::Node(NodeCommand::Eval(ScriptSource::Text)), Some(source)) => !shared.scripts.holds(source),
        (Run::Node(NodeCommand::Eval(ScriptSource::Sha)), Some(sha)) => shared.scripts.get(sha).is_none(),
        _ => false,
    })
}

/// Copies those of the scripts that this node lacks and a peer has.
pub async fn fetch(shas: &[&[u8]], shared: &Arc<Shared>) {
    let is_missing = |sha: &&&[u8]| sha.len() == SHA_BYTES && shared.scripts.get(sha).is_none();
    let missing: BTreeSet<&str> =
        shas.iter().filter(is_missing).filter_map(|sha| str::from_utf8(sha).ok()).collect_tree();
    let missing: Vec<String> = missing.into_iter().map(str::to_owned).collect();
    for shas in missing.chunks(SHAS_ASKED_MAX) {
        Box::pin(fetch_some(shas, shared)).await;
    }
}

/// Has every reachable node cache a script that SCRIPT LOAD has cached here.
///
/// § Also in cluster mode. A cluster client answers NOSCRIPT by loading the script on the nodes of its map, and tries
/// once more. A node that has just come back may lead already, and be missing from that map.
pub async fn spread(script: &Script, shared: &Arc<Shared>) {
    let flushed = shared.script_flushes.latest();
    let holder = shared.local.control.replicas.node();
    let question = Question::LoadScript { flushed, holder, start: start_of(script, shared) };
    let wait_max = ANSWER_WAIT_MAX + PIECE_WAIT * u32::try_from(script.source().len() / PIECE_BYTES_MAX).unwrap_or(0);
    let peers = shared.local.control.peers.responsive_peers();
    let asked = peers.into_iter().map(|node| ask_within::<FlushStamp>(&shared.local, node, &question, wait_max));
    if let Some(stamp) = join_all(asked).await.into_iter().flatten().max().filter(|stamp| *stamp > flushed) {
        // The flush that this node has missed came before this script.
        shared.script_flushes.catch_up(stamp, &shared.scripts);
        cache(script.source().to_vec(), Origin::ScriptLoad, None, shared).await;
    }
}

/// Empties the cache here, and with `--cluster-enabled no` on every reachable node.
pub async fn flush(shared: &Shared) {
    if shared.config.cluster_enabled {
        return shared.scripts.flush();
    }
    let stamp = shared.script_flushes.flush(&shared.scripts, Timestamp::wall_now());
    ask_all::<()>(&shared.local, &Question::FlushScripts(stamp)).await;
}

/// Reads the rest of a script from `holder`, and caches it under the SHA-1 of what has arrived. § It is dropped if
/// this node's cache has been flushed since `flush_count` was read, or a slow copy would undo that flush.
pub async fn copy(start: ScriptStart, holder: NodeId, flush_count: u64, shared: &Arc<Shared>) {
    let ScriptStart { sha, origin, source_bytes, piece } = start;
    if shared.scripts.get(sha.as_bytes()).is_some_and(|script| shared.scripts.origin_of(&script) == origin) {
        return;
    }
    let mut source = piece.to_vec();
    while source.len() < source_bytes {
        let question = Question::ReadScript { sha: sha.clone(), offset: source.len() };
        match ask::<Option<Bytes>>(&shared.local, holder, &question).await.flatten() {
            Some(piece) if !piece.is_empty() => source.extend_from_slice(&piece),
            Some(_) | None => return,
        }
    }
    cache(source, origin, Some(flush_count), shared).await;
}

pub fn start_of(script: &Script, shared: &Shared) -> ScriptStart {
    let sha = script.sha().to_owned();
    let origin = shared.scripts.origin_of(script);
    ScriptStart { sha, origin, source_bytes: script.source().len(), piece: piece_of(script, 0) }
}

pub fn piece_of(script: &Script, offset: usize) -> Bytes {
    let rest = script.source().get(offset..).unwrap_or_default();
    Bytes::copy_from_slice(&rest[..rest.len().min(PIECE_BYTES_MAX)])
}

/// Tries all peers at once, so a paused peer delays only a search for a script that no other peer has.
async fn fetch_some(shas: &[String], shared: &Arc<Shared>) {
    // Also in cluster mode: this node may lead for a plain one.
    let peers = shared.local.control.peers.responsive_peers();
    let mut tries: FuturesUnordered<_> = peers.into_iter().map(|node| fetch_from(node, shas, shared)).collect();
    while shas.iter().any(|sha| shared.scripts.get(sha.as_bytes()).is_none()) && tries.next().await.is_some() {}
}

/// `None` if the peer stops answering.
async fn fetch_from(holder: NodeId, shas: &[String], shared: &Arc<Shared>) -> Option<()> {
    let question = Question::FindScripts { flushed: shared.script_flushes.latest(), shas: shas.to_vec() };
    let (flushed, found): (FlushStamp, Vec<String>) = ask(&shared.local, holder, &question).await?;
    shared.script_flushes.catch_up(flushed, &shared.scripts);
    let flush_count = shared.scripts.flush_count();
    for sha in found {
        // Another peer may know of a later flush than this one does.
        if flushed >= shared.script_flushes.latest()
            && shared.scripts.get(sha.as_bytes()).is_none()
            && let Some(start) = ask(&shared.local, holder, &Question::ReadScriptStart { sha }).await?
        {
            copy(start, holder, flush_count, shared).await;
        }
    }
    Some(())
}

/// A script that does not compile or does not fit in the cache stays uncached.
async fn cache(source: Vec<u8>, origin: Origin, flush_count: Option<u64>, shared: &Arc<Shared>) {
    let _ = compile(shared, move |shared| shared.scripts.load_unless_flushed(&source, origin, flush_count)).await;
}
