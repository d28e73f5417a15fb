//! What to do with one request: the checks that need no key's value, then the route. Hot path.
//!
//! Nothing runs here. The outcome is a closed enum; `request_pipeline.rs` acts on it.

use std::sync::Arc;

use crate::command::{self, Category, Flag, NodeCommand, Row, Run, Target, WireError};
use crate::protocol::Args;
use crate::raft::{Group, Route};
use crate::server::client::Session;
use crate::server::commands;
use crate::server::pubsub::{ShardRoute, route_shard_command};
use crate::server::state::{Paused, Shared, moved};
use crate::slot::KeySlot;

/// The longest blocking command. Its attempts are added to entries of other commands.
const BLOCKING_BYTES_MAX: usize = 32 << 20;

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
    InPlace {
        row: &'static Row,
        command: NodeCommand,
    },
    /// Answered by this node after everything before it has been.
    Alone {
        row: &'static Row,
        command: NodeCommand,
    },
    Keyed(Keyed),
    /// A command that may wait for its keys; it stands alone.
    Blocking(Target),
    /// The group has no leader that is known: waits.
    Park(KeySlot),
    /// CLIENT PAUSE holds it back.
    Paused(&'static Row),
    /// MULTI, or what follows one that was refused: answered with an error, without running.
    Transaction,
    /// A browser's request, which a web page made: the connection is closed without a word, before what it smuggled in can run.
    CrossProtocol,
}

pub fn dispatch(args: &Args<'_>, shared: &Shared, session: &Session, paused: Option<Paused>) -> Dispatch {
    let row = match command::table::resolve(args) {
        Ok(_) if session.refused.is_some() && !is_named(args, &[b"reset", b"quit", b"auth", b"hello"]) => {
            return Dispatch::Transaction;
        }
        Ok(row) => row,
        Err(error) => return dispatch_unresolved(args, error, shared, session),
    };
    if session.must_authenticate(shared) && !row.flags.contains(&Flag::NoAuth) {
        return Dispatch::Refused { row: Some(row), error: WireError::NoAuth };
    }
    if session.client.is_listener()
        && let Some(error) = commands::refusal_to_listener(row, session)
    {
        return Dispatch::Refused { row: Some(row), error: error.into() };
    }
    if let Some(paused) = paused
        && is_held_back(row, paused)
    {
        return hold_back(row, args, shared, session);
    }
    dispatch_row(row, args, shared, session)
}

fn dispatch_row(row: &'static Row, args: &Args<'_>, shared: &Shared, session: &Session) -> Dispatch {
    match row.run {
        Run::Read(_) | Run::Write { .. } | Run::Logged { .. } => dispatch_keyed(row, args, shared),
        Run::Node(command @ (NodeCommand::Publish(_) | NodeCommand::Pubsub(_))) => {
            match route_shard_command(row, command, args, shared, &session.client) {
                ShardRoute::Refused(error) => Dispatch::Refused { row: Some(row), error },
                ShardRoute::Park(key_slot) => Dispatch::Park(key_slot),
                // A subscriber gets its own message before the next reply.
                ShardRoute::Here if commands::runs_in_place(command) && !session.client.is_listener() => {
                    Dispatch::InPlace { row, command }
                }
                ShardRoute::Here => Dispatch::Alone { row, command },
            }
        }
        Run::Node(command) if commands::runs_in_place(command) => Dispatch::InPlace { row, command },
        Run::Node(command) => Dispatch::Alone { row, command },
        Run::Container => Dispatch::Refused { row: Some(row), error: WireError::WrongArity(row.name) },
    }
}

/// As in Redis only what would run here waits for the end of the pause: who has to go to another node, or is refused, is told at once.
#[cold]
fn hold_back(row: &'static Row, args: &Args<'_>, shared: &Shared, session: &Session) -> Dispatch {
    let outcome = dispatch_row(row, args, shared, session);
    let would_run = matches!(
        outcome,
        Dispatch::InPlace { .. } | Dispatch::Alone { .. } | Dispatch::Keyed(_) | Dispatch::Blocking(_)
    );
    if would_run { Dispatch::Paused(row) } else { outcome }
}

/// What is in no row, or has the wrong number of words. MULTI counts where Redis would begin a transaction: not before AUTH, and not
/// with arguments. Those who send it then know that what follows runs.
#[cold]
fn dispatch_unresolved(args: &Args<'_>, error: WireError, shared: &Shared, session: &Session) -> Dispatch {
    let is_multi = args.len() == 1 && is_named(args, &[b"multi"]);
    if is_named(args, &[b"post", b"host:"]) {
        Dispatch::CrossProtocol
    } else if session.refused.is_some() || (is_multi && !session.must_authenticate(shared)) {
        Dispatch::Transaction
    } else if is_multi {
        Dispatch::Refused { row: None, error: WireError::NoAuth }
    } else {
        Dispatch::Refused { row: nearest_row(args), error }
    }
}

/// The row that a refused request counts for: none for an unknown subcommand, as in Redis.
fn nearest_row(args: &Args<'_>) -> Option<&'static Row> {
    let row = args.get(0).and_then(command::table::lookup)?;
    match args.get(1) {
        Some(word) if row.is_container() => command::table::subcommand(row, word),
        Some(_) | None => Some(row),
    }
}

fn is_named(args: &Args<'_>, names: &[&[u8]]) -> bool {
    args.get(0).is_some_and(|name| names.iter().any(|known| name.eq_ignore_ascii_case(known)))
}

fn is_write(row: &Row) -> bool {
    row.run.plan().is_some()
}

fn bytes_of(args: &Args<'_>) -> usize {
    args.iter().map(<[u8]>::len).sum()
}

/// Why the group that a request is routed to cannot take it now. § This is decided before anything is proposed, so a
/// refused write certainly does not happen.
pub fn refusal_at(group: &Group, target: Target, args: &Args<'_>, shared: &Shared) -> Option<WireError> {
    if target.is_joint && !shared.has_single_group() {
        Some(WireError::CrossSlot)
    } else if finds_no_space(target.row, args, group, shared) {
        Some(WireError::DiskFull)
    } else if is_write(target.row) && group.lacks_memory(|| command::needed_bytes(target.row, args)) {
        Some(WireError::OutOfMemory)
    } else {
        None
    }
}

/// A write that could not be logged.
fn finds_no_space(row: &Row, args: &Args<'_>, group: &Group, shared: &Shared) -> bool {
    is_write(row) && (group.refuses_writes() || !shared.replication.space().fits(bytes_of(args) as u64))
}

fn is_held_back(row: &Row, paused: Paused) -> bool {
    match paused {
        Paused::All => true,
        Paused::Writes => row.flags.contains(&Flag::Write) || matches!(row.run, Run::Node(NodeCommand::Publish(_))),
    }
}

fn dispatch_keyed(row: &'static Row, args: &Args<'_>, shared: &Shared) -> Dispatch {
    let refused = |error| Dispatch::Refused { row: Some(row), error };
    if bytes_of(args) > command::op::ARGUMENT_BYTES_MAX {
        return refused(WireError::CommandTooLarge);
    }
    let target = match target_of(row, args, shared) {
        Ok(target) => target,
        Err(error) => return refused(error),
    };
    match shared.replication.route(target.key_slot) {
        Route::Local(group) => match refusal_at(&group, target, args, shared) {
            Some(error) => refused(error),
            None if !may_block(row, args) => Dispatch::Keyed(Keyed { target, group }),
            None if bytes_of(args) > BLOCKING_BYTES_MAX => refused(WireError::BlockingCommandTooLarge),
            None => Dispatch::Blocking(target),
        },
        Route::Moved(address) => refused(moved(target.key_slot, &address)),
        Route::Park => Dispatch::Park(target.key_slot),
        Route::Down => refused(WireError::ClusterDown),
    }
}

fn target_of(row: &'static Row, args: &Args<'_>, shared: &Shared) -> Result<Target, WireError> {
    let refusal = match (command::key_slot_of(row, args), command::check_reach(row, args)) {
        (Ok(Some(key_slot)), Ok(())) => return Ok(Target { row, key_slot, is_joint: false }),
        // Every row that reads or writes names a key; `resolve` has counted the words.
        (Ok(None), Ok(())) => return Err(WireError::WrongArity(row.name)),
        (Err(error @ WireError::CrossSlot), _) | (Ok(_), Err(error)) => error,
        (Err(error), _) => return Err(error),
    };
    if !shared.has_single_group() {
        return Err(refusal);
    }
    let key_slots = command::key_slots_of(row, args)?;
    // A redirect names the slot of the first key, which is the one that the client routed by.
    let key_slot = command::keys_of(row, args).next().map_or(key_slots[0], KeySlot::of_key);
    Ok(Target { row, key_slot, is_joint: true })
}

/// Whether the request may wait. XREAD and XREADGROUP do so only with BLOCK.
fn may_block(row: &Row, args: &Args<'_>) -> bool {
    row.has(Flag::Blocking)
        && (!row.categories.contains(&Category::Stream) || args.iter().any(|word| word.eq_ignore_ascii_case(b"block")))
}
