//! A write that is split into one command for each key slot, such as JSON.MSET over several groups.
//!
//! Such a write can fail as a whole on its data, so a standby could not divide a joint op of it. The parts are ordinary
//! commands, which travel in rounds (`round.rs`) like the plain commands of a run. A leader needs to know nothing of
//! the split.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_command::acl::Permissions;
use kvorum_command::{Row, Split, WireError};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs, Reply};
use kvorum_raft::CHUNK_BYTES_MAX;
use tokio::time::Instant;

use super::mixed_run::{OpenRequest, RunRequest, State};
use super::round::{Rounds, UnknownOutcome};
use crate::commands::CommandContext;
use crate::execute::batch::STEP_COUNT_MAX;
use crate::execute::evaluate::{Piece, Request, Work};
use crate::per_group::{admit_parts, check_reply};
use crate::session::{Flow, Queued};

/// The codes of the errors that a part gets after it has waited in vain, for a leader or for memory. A part is never a
/// script, so it cannot make them up.
const WAIT_ERROR_CODES: [&[u8]; 2] = [b"-CLUSTERDOWN ", b"-OOM "];

/// Answers a command whose row has `Parts::PerKeySlot`.
pub(super) async fn run_by_key_slot(row: &'static Row, args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    let split = row.split.expect("the command is splittable");
    let admitted = match check_whole(row, split, args) {
        Ok(()) => admit_parts(row, args, &context.session.client.account).await,
        Err(error) => Err(error),
    };
    if let Err(error) = admitted {
        error.reply(context.reply);
        return Flow::Continue;
    }
    let Ok(replies) = send_parts(row, split, args, context).await else {
        context.shared.stats.node.unknown_outcomes.increment(1);
        return Flow::Close;
    };
    join_key_slot_parts(row, replies.iter().map(|reply| &reply[..]), context.reply);
    Flow::Continue
}

/// § A malformed command is refused before any part of it runs.
pub(super) fn check_whole(row: &Row, split: Split, args: &Args<'_>) -> Result<(), WireError> {
    if !split.has_whole_keys(args) {
        return Err(WireError::WrongArity(row.name));
    }
    kvorum_command::key_slots_of(row, args).map(drop)
}

/// Appends the command's reply. § Clients take a part's own error to mean that nothing has happened, so they get it
/// only if no part has succeeded. A wait's error is named before an error of the data, since it may have ended the
/// command early.
pub(super) fn join_key_slot_parts<'a>(row: &Row, replies: impl Iterator<Item = &'a [u8]> + Clone, reply: &mut Reply) {
    let has_effect = replies.clone().any(|part| !part.starts_with(b"-"));
    let waits = replies.clone().filter(|part| has_waited_in_vain(part));
    match waits.chain(replies).find_map(|part| check_reply(part).err()) {
        None => reply.ok(),
        Some(reason) if has_effect => WireError::PartlyDone { command: row.name, reason: reason.into() }.reply(reply),
        Some(error) => error.reply(reply),
    }
}

/// Returns the replies of the parts that were answered. § A part that fails on its data holds no other part back. But
/// each part might wait anew for a missing leader or for memory, so after one such wait the command is given up once it
/// has taken as long as a request may be parked.
async fn send_parts(
    row: &'static Row,
    split: Split,
    args: &Args<'_>,
    context: &mut CommandContext<'_>,
) -> Result<Vec<BytesMut>, UnknownOutcome> {
    let permissions = context.session.permissions.clone();
    let mut unsent = split.key_places_by(args, |key_slot| key_slot).into_iter().map(|(key_slot, places)| {
        let words = split.with_keys(args, places.into_iter(), |words| OwnedArgs::from_words(words));
        open_part(Queued { row, args: words }, key_slot, &permissions)
    });
    let mut rounds = Rounds::new(context.shared, true);
    let give_up = Instant::now() + context.shared.config.park_time_max();
    let mut replies = Vec::new();
    let mut may_give_up = false;
    let mut waiting = next_run(&mut unsent);
    while !waiting.is_empty() && (!may_give_up || Instant::now() < give_up) {
        rounds.attempt(&mut waiting, context.session).await?;
        rounds.outlast_client_pause(&waiting).await;
        while let Some(part) = waiting.pop_front_if(|part| !matches!(part.state, State::Open(_))) {
            let reply = reply_of(part).ok_or(UnknownOutcome)?;
            may_give_up |= has_waited_in_vain(&reply);
            replies.push(reply);
        }
        if waiting.is_empty() {
            waiting = next_run(&mut unsent);
        }
        // A round waits for nothing if the cluster is known to be down.
        tokio::task::consume_budget().await;
    }
    // § Parts behind one that is given up may have happened.
    for part in waiting.into_iter().filter(|part| !matches!(part.state, State::Open(_))) {
        replies.push(reply_of(part).ok_or(UnknownOutcome)?);
    }
    Ok(replies)
}

fn has_waited_in_vain(reply: &[u8]) -> bool {
    WAIT_ERROR_CODES.iter().any(|code| reply.starts_with(code))
}

/// `None` if the answer makes no sense.
fn reply_of(part: RunRequest) -> Option<BytesMut> {
    let State::Answered(_, mut answer) = part.state else { return None };
    match answer.pieces.pop()? {
        Piece::Reply(reply) => Some(reply),
        Piece::Command(_) => None,
    }
}

/// `permissions` are those that the whole command was checked against.
fn open_part(command: Queued, key_slot: KeySlot, permissions: &Arc<Permissions>) -> OpenRequest {
    let row = command.row;
    let bytes = Queued::bytes_of(&command.args.args());
    let request = Arc::new(Request { row, work: Work::Command(command), key_slot: Some(key_slot), bytes });
    OpenRequest { request, key_slot: Some(key_slot), permissions: permissions.clone(), is_joint: false }
}

/// Takes as many parts as a run of a pipeline could hold.
fn next_run(unsent: &mut impl Iterator<Item = OpenRequest>) -> VecDeque<RunRequest> {
    let mut waiting = VecDeque::new();
    let mut bytes = 0;
    while waiting.len() < STEP_COUNT_MAX
        && bytes < CHUNK_BYTES_MAX
        && let Some(part) = unsent.next()
    {
        bytes += part.request.bytes;
        waiting.push_back(RunRequest::of_part(part));
    }
    waiting
}
