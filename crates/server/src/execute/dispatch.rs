//! What to do with one request: the checks that need no key's value, then the route. Hot path.
//!
//! Nothing runs here. The outcome is a closed enum; `pipeline/request_pipeline.rs` acts on it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_command::op::ARGUMENT_BYTES_MAX;
use kvorum_command::{
    ClusterCommand, ConfigCommand, Flag, NodeCommand, Row, Run, Target, Timeout, TransactionCommand, WireError,
};
use kvorum_control::plane::{Route, RouteView};
use kvorum_group::Group;
use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::NodeId;

use crate::clients::Paused;
use crate::commands;
use crate::execute::evaluate::is_paused_as_write;
use crate::forward::{Detour, argument_bytes, refusal_at, target_of};
use crate::local_node::moved;
use crate::pubsub::{ShardRoute, route_shard_command};
use crate::session::{Queued, Session, Transaction};
use crate::shared::Shared;

/// The longest blocking command. Its attempts are added to entries of other commands.
const BLOCKING_BYTES_MAX: usize = 32 << 20;
/// With so many words, a request is checked by `lacks_memory_for_words`, at this size for each.
const MANY_WORDS_MIN: usize = 1024;
const WORD_BYTES: usize = 128;

/// A request for keys that this node's replica of a group answers.
#[derive(Debug)]
pub struct Keyed {
    pub target: Target,
    pub group: Arc<Group>,
}

/// What a request comes to before it runs.
#[derive(Debug)]
pub enum Dispatch {
    /// Answered with this error, without running. `row` is `None` for an unknown command.
    Refused {
        row: Option<&'static Row>,
        error: WireError,
    },
    /// Answered by this node at once, reading nothing replicated.
    Inline {
        row: &'static Row,
        command: NodeCommand,
    },
    /// Answered by this node after everything before it has been.
    Barrier {
        row: &'static Row,
        command: NodeCommand,
    },
    Keyed(Keyed),
    /// A read of a READONLY connection, for a follower on this node.
    AtReplica(Keyed),
    /// Sent to the node that leads its keys.
    Forwarded {
        target: Target,
        node: NodeId,
    },
    /// A command that is divided among several groups; it stands alone.
    Split(&'static Row),
    /// A command that may wait for its keys; it stands alone.
    Blocking(Target),
    /// The group has no leader that is known: waits.
    Park(KeySlot),
    /// CLIENT PAUSE holds it back.
    Paused(&'static Row),
    /// A script, or a request that opens, joins or closes a transaction.
    Transactional(&'static Row),
    /// An HTTP request that a web page made a browser send. The connection is closed without a reply, before any
    /// command hidden in the request can run.
    CrossProtocol,
}

/// What a batch's earlier requests have left for dispatching the next.
#[derive(Debug, Default)]
pub struct RouteCache {
    /// The last command with keys that has passed the checks which do not depend on its arguments.
    run: Option<&'static Row>,
    /// The routes, as the batch's first command with keys has found them.
    routes: Option<RouteView>,
    /// A handle that is no longer needed; see `RouteView::route`.
    pub group: Option<Arc<Group>>,
    /// The node that gets all commands with keys, because it leads a plain cluster's only group. § Only the route is
    /// reused. Every other check is made for each command.
    leader: Option<NodeId>,
}

/// In a run of like requests, only the first is looked up and checked against the state of the node and the session.
/// § Permissions are checked for each request, since they depend on its keys.
#[inline(always)]
pub fn dispatch(
    args: &Args<'_>,
    shared: &Shared,
    session: &Session,
    paused: Option<Paused>,
    cache: &mut RouteCache,
) -> Dispatch {
    match cache.run {
        Some(row) if continues_run(row, args) && session.check_next(row, args).is_ok() => {
            dispatch_or_split(row, args, shared, session, cache)
        }
        Some(_) | None => dispatch_first(args, shared, session, paused, cache),
    }
}

#[inline]
fn continues_run(row: &Row, args: &Args<'_>) -> bool {
    let is_named = args.get(0).is_some_and(|name| row.is_named(name));
    is_named && row.accepts(args.len()) && args.len() < MANY_WORDS_MIN
}

#[inline(never)]
fn dispatch_first(
    args: &Args<'_>,
    shared: &Shared,
    session: &Session,
    paused: Option<Paused>,
    cache: &mut RouteCache,
) -> Dispatch {
    let row = match kvorum_command::table::resolve(args) {
        Ok(row) => row,
        Err(_) if is_named(args, &[b"post", b"host:"]) => return Dispatch::CrossProtocol,
        Err(error) => return Dispatch::Refused { row: nearest_row(args), error },
    };
    if session.must_authenticate(&shared.access()) && !row.flags.contains(&Flag::NoAuth) {
        return Dispatch::Refused { row: Some(row), error: WireError::NoAuth };
    }
    if let Err(error) = session.check_next(row, args) {
        return Dispatch::Refused { row: Some(row), error: error.into() };
    }
    if shared.local.is_loading.load(Ordering::Acquire) && !runs_while_loading(row) {
        return Dispatch::Refused { row: Some(row), error: WireError::Loading };
    }
    if let Some(error) = shared.local.refusal_as_stranger()
        && !runs_at_stranger(row)
    {
        return Dispatch::Refused { row: Some(row), error };
    }
    if session.client.is_listener()
        && let Some(error) = commands::refusal_to_listener(row, session)
    {
        return Dispatch::Refused { row: Some(row), error: error.into() };
    }
    if args.len() >= MANY_WORDS_MIN && lacks_memory_for_words(row, args, shared) {
        return Dispatch::Refused { row: Some(row), error: WireError::NoMemoryLeft };
    }
    if let Some(transaction) = &session.transaction {
        return dispatch_in_transaction(row, args, transaction, paused, shared);
    }
    if let Some(paused) = paused
        && is_held_back(row, args, paused, shared)
    {
        return hold_back(row, args, shared, session);
    }
    dispatch_row(row, args, shared, session, cache)
}

/// Ops, reads and scripts have bounds and meters. Other commands list their words, as watches, waiters or a reply.
#[cold]
fn lacks_memory_for_words(row: &Row, args: &Args<'_>, shared: &Shared) -> bool {
    let is_local = matches!(row.run, Run::Node(command) if !matches!(command, NodeCommand::Eval(_)));
    let bytes = args.span() + WORD_BYTES * args.len();
    (is_local || may_block(row, args)) && shared.clients.budget.pool.is_endangered_by(bytes)
}

/// What clients send to set up a connection. § Nothing that is stored, because a load that fails is discarded.
#[cold]
fn runs_while_loading(row: &Row) -> bool {
    use NodeCommand::{Auth, Client, Cluster, Command, Config, Hello, Info, Quit, Reset, Select, Transaction};
    let Run::Node(command) = row.run else { return false };
    matches!(command, Auth | Client(_) | Command(_) | Hello | Info | Quit | Reset | Select | Transaction(_))
        || matches!(command, Config(ConfigCommand::Get) | Cluster(ClusterCommand::Peer))
}

/// What an operator needs to look at the node, save its keys and stop it. § Not the slot map, from which a cluster
/// client would learn that this node has all keys.
#[cold]
fn runs_at_stranger(row: &Row) -> bool {
    use NodeCommand::{Acl, Bgsave, Cluster, Config, Lastsave, Ping, Replconf, Save, Shutdown, Sync};
    let Run::Node(command) = row.run else { return false };
    runs_while_loading(row)
        || matches!(command, Acl(_) | Bgsave | Config(_) | Lastsave | Ping | Replconf | Save | Shutdown | Sync)
        || matches!(command, Cluster(ClusterCommand::Info | ClusterCommand::Kvorum | ClusterCommand::Myid))
}

fn dispatch_in_transaction(
    row: &'static Row,
    args: &Args<'_>,
    transaction: &Transaction,
    paused: Option<Paused>,
    shared: &Shared,
) -> Dispatch {
    let is_exec = matches!(row.run, Run::Node(NodeCommand::Transaction(TransactionCommand::Exec)));
    let waits = |paused| {
        let is_held = |queued: &Queued| is_held_back(queued.row, &queued.args.args(), paused, shared);
        is_held_back(row, args, paused, shared) || (is_exec && transaction.commands().iter().any(is_held))
    };
    match row.run {
        _ if paused.is_some_and(waits) => Dispatch::Paused(row),
        Run::Node(command @ (NodeCommand::Quit | NodeCommand::Reset)) => Dispatch::Barrier { row, command },
        Run::Container => Dispatch::Refused { row: Some(row), error: WireError::WrongArity(row.name) },
        Run::Node(_) | Run::Read(_) | Run::Write { .. } | Run::Logged { .. } => Dispatch::Transactional(row),
    }
}

fn dispatch_row(
    row: &'static Row,
    args: &Args<'_>,
    shared: &Shared,
    session: &Session,
    cache: &mut RouteCache,
) -> Dispatch {
    match row.run {
        Run::Read(_) if let Some(keyed) = at_replica(row, args, shared, session) => Dispatch::AtReplica(keyed),
        Run::Read(_) | Run::Write { .. } | Run::Logged { .. } => {
            // Whether a follower may answer depends on the key. A subcommand's row is not named by the first word.
            cache.run = Some(row).filter(|row| !session.reads_at_followers(&shared.local) && row.is_named(&args[0]));
            dispatch_or_split(row, args, shared, session, cache)
        }
        Run::Node(command @ (NodeCommand::Publish(_) | NodeCommand::Pubsub(_))) => {
            match route_shard_command(row, command, args, &shared.local, &session.client) {
                ShardRoute::Refused(error) => Dispatch::Refused { row: Some(row), error },
                ShardRoute::Park(key_slot) => Dispatch::Park(key_slot),
                // A subscriber gets its own message before the next reply, and earlier messages, early fills or a
                // peer's count may have to be waited for.
                ShardRoute::Here
                    if commands::runs_inline(command)
                        && !session.client.is_listener()
                        && session.publishers.is_empty()
                        && !session.fills.delay_messages
                        && !shared.remote_listeners.has_partial_counts() =>
                {
                    Dispatch::Inline { row, command }
                }
                ShardRoute::Here => Dispatch::Barrier { row, command },
            }
        }
        Run::Node(NodeCommand::Transaction(_) | NodeCommand::Eval(_)) => Dispatch::Transactional(row),
        Run::Node(command) if commands::runs_inline(command) => Dispatch::Inline { row, command },
        Run::Node(command) => Dispatch::Barrier { row, command },
        Run::Container => Dispatch::Refused { row: Some(row), error: WireError::WrongArity(row.name) },
    }
}

#[inline(always)]
fn dispatch_or_split(
    row: &'static Row,
    args: &Args<'_>,
    shared: &Shared,
    session: &Session,
    cache: &mut RouteCache,
) -> Dispatch {
    match dispatch_keyed(row, args, shared, session, cache) {
        Dispatch::Refused { error, .. } if !shared.config.cluster_enabled && is_splittable(row, args, &error) => {
            Dispatch::Split(row)
        }
        dispatch => dispatch,
    }
}

/// As in Redis, only a command that would run here waits for the pause to end. A redirect or a refusal is sent at once.
#[cold]
fn hold_back(row: &'static Row, args: &Args<'_>, shared: &Shared, session: &Session) -> Dispatch {
    let outcome = dispatch_row(row, args, shared, session, &mut RouteCache::default());
    let would_run = matches!(
        outcome,
        Dispatch::Inline { .. }
            | Dispatch::Barrier { .. }
            | Dispatch::Keyed(_)
            | Dispatch::AtReplica(_)
            | Dispatch::Forwarded { .. }
            | Dispatch::Split(_)
            | Dispatch::Blocking(_)
            | Dispatch::Transactional(_)
    );
    if would_run { Dispatch::Paused(row) } else { outcome }
}

/// The row that a refused request counts for: none for an unknown subcommand, as in Redis.
fn nearest_row(args: &Args<'_>) -> Option<&'static Row> {
    let row = args.get(0).and_then(kvorum_command::table::lookup)?;
    match args.get(1) {
        Some(word) if row.is_container() => kvorum_command::table::subcommand(row, word),
        Some(_) | None => Some(row),
    }
}

fn is_named(args: &Args<'_>, names: &[&[u8]]) -> bool {
    args.get(0).is_some_and(|name| names.iter().any(|known| name.eq_ignore_ascii_case(known)))
}

fn is_held_back(row: &Row, args: &Args<'_>, paused: Paused, shared: &Shared) -> bool {
    match paused {
        // The calls of other nodes wait in `commands/cluster/node_calls.rs`, unless they cannot wait.
        Paused::All => !matches!(row.run, Run::Node(NodeCommand::Cluster(ClusterCommand::Peer))),
        Paused::AllButSetup => {
            !runs_while_loading(row) && !matches!(row.run, Run::Node(NodeCommand::Cluster(ClusterCommand::Kvorum)))
        }
        Paused::Writes => is_paused_as_write(row, args, shared),
    }
}

#[inline(always)]
pub fn dispatch_keyed(
    row: &'static Row,
    args: &Args<'_>,
    shared: &Shared,
    session: &Session,
    cache: &mut RouteCache,
) -> Dispatch {
    let refused = |error| Dispatch::Refused { row: Some(row), error };
    if args.span() > ARGUMENT_BYTES_MAX && argument_bytes(args) > ARGUMENT_BYTES_MAX {
        return refused(WireError::CommandTooLarge);
    }
    let target = match target_of(row, args, &shared.local) {
        Ok(target) => target,
        Err(error) => return refused(error),
    };
    if let Some(node) = cache.leader.filter(|_| !may_block(row, args)) {
        return Dispatch::Forwarded { target, node };
    }
    let routes = cache.routes.get_or_insert_with(|| shared.local.control.routes.view());
    let dispatch = match routes.route(target.key_slot, &mut cache.group) {
        Route::Local(group) => match refusal_at(&group, target, args, &shared.local) {
            Some(error) => return refused(error),
            None => Dispatch::Keyed(Keyed { target, group }),
        },
        Route::Moved(address) if session.detour(row, target.key_slot, &shared.local) == Detour::Redirect => {
            session.note_redirect();
            return refused(moved(target.key_slot, &address));
        }
        Route::Moved(_) if let Some(node) = shared.local.control.routes.leader_of(target.key_slot) => {
            cache.leader = (!shared.config.cluster_enabled && shared.local.has_single_group()).then_some(node);
            Dispatch::Forwarded { target, node }
        }
        Route::Moved(_) | Route::Park => return Dispatch::Park(target.key_slot),
        Route::Down => return refused(WireError::ClusterDown),
    };
    if !may_block(row, args) {
        dispatch
    } else if argument_bytes(args) > BLOCKING_BYTES_MAX {
        refused(WireError::BlockingCommandTooLarge)
    } else {
        Dispatch::Blocking(target)
    }
}

/// § Only a leader tracks keys, reports misses and wakes blocked clients, so reads that need any of that go there.
#[inline]
fn at_replica(row: &'static Row, args: &Args<'_>, shared: &Shared, session: &Session) -> Option<Keyed> {
    if !session.reads_at_followers(&shared.local)
        || session.notice_source(&shared.local).is_some()
        || may_block(row, args)
    {
        return None;
    }
    let target = target_of(row, args, &shared.local).ok().filter(|_| argument_bytes(args) <= ARGUMENT_BYTES_MAX)?;
    Some(Keyed { target, group: shared.local.control.routes.follower_of(target.key_slot)? })
}

/// Whether the request may wait.
#[inline]
fn may_block(row: &Row, args: &Args<'_>) -> bool {
    row.has(Flag::Blocking)
        && (row.timeout() != Some(Timeout::BlockOption) || args.iter().any(|word| word.eq_ignore_ascii_case(b"block")))
}

/// Whether a node with `--cluster-enabled no` splits the command instead of refusing it with `error`.
pub fn is_splittable(row: &Row, args: &Args<'_>, error: &WireError) -> bool {
    error.is_cross_slot() && row.split.is_some_and(|split| split.allows(args))
}
