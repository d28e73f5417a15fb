//! One group's part of a command that is split by group, such as MGET, MSET or DEL.
//!
//! The part is the same command with only this group's keys. It runs as one joint op or one joint read, so it is
//! atomic. The client's node sends each leader its part, and asks again for the slots that no answer has covered.

use bytes::{Bytes, BytesMut};
use kvorum_command::op::OpWriter;
use kvorum_command::{Job, OpCode, Parts, ReadOutcome, Row, Run, Target, WireError};
use kvorum_group::{Chunk, ChunkOutcome, Group, NoLeader};
use kvorum_keyspace::{Marking, Time};
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_protocol::{Args, OwnedArgs, REPLY_BYTES_MAX, Replies, Reply};
use tokio::time::Instant;

use crate::clients::{ADMITTED_BYTES_MIN, Account, Peak, ReadReservation, Refusal, Shortage};
use crate::forward::refusal_at;
use crate::local_node::LocalNode;
use crate::per_group::executor::Executor;
use crate::per_group::question::{Covered, check_reply, owned_among};
use crate::per_group::reads::{ReadAllError, read_leading};
use crate::session::{Admitted, Session};

/// The copies of a command's bytes that the parts of a read take. Derived: one for the parts' words, and one for their
/// calls, which count again because the request's own reservation is settled.
const READ_PART_COPIES: usize = 2;
/// The same for a write. Derived: the buffer of its op doubles as it grows, and leaves one more copy behind.
const WRITE_PART_COPIES: usize = 3;
/// Derived: each word has a place in the list from which a part is built, and that list doubles as it grows.
const PART_WORD_BYTES: usize = 2 * size_of::<&[u8]>();
/// Derived: encoding the answer to a question copies its reply twice.
const ANSWER_COPIES: usize = 2;

/// What a read has got under the lock or from the log.
enum Taken {
    /// The reply, whose large values are still shared with the keyspace.
    Reply(Replies),
    /// The work that will write the reply.
    Job(Box<Job>),
}

/// Why a question has no answer.
#[derive(Debug)]
pub(super) enum Failure {
    Refused(WireError),
    /// Nothing has happened, so the origin may ask again.
    NotDone,
    /// A write may or may not have happened.
    Unknown,
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::Refused(error)
    }
}

impl From<NoLeader> for Failure {
    fn from(NoLeader: NoLeader) -> Self {
        Self::NotDone
    }
}

impl From<ReadAllError> for Failure {
    fn from(error: ReadAllError) -> Self {
        match error {
            ReadAllError::NoLeader => Self::NotDone,
            ReadAllError::Refused(error) => Self::Refused(error),
        }
    }
}

/// Waits for memory for the parts of a command: a copy of its words, and the lists from which they are built.
pub(crate) async fn admit_parts(row: &Row, args: &Args<'_>, account: &Account) -> Result<(), WireError> {
    let is_read = matches!(row.run, Run::Read(_));
    let copy_count = if is_read { READ_PART_COPIES } else { WRITE_PART_COPIES };
    let bytes = copy_count * args.span() + PART_WORD_BYTES * args.len();
    account.admit_copies(bytes, (!is_read).then(|| Peak::known(bytes + args.span()))).await
}

/// Runs the command on its keys in the slots that the group owns now. Keys of a slot that is being handed to another
/// group are left out, so that a long run of moves cannot hold up a command with many keys.
pub(super) async fn run_command(
    executor: &Executor<'_>,
    session: &mut Session,
    group: &Group,
    wanted: &SlotSet,
    args: &Args<'_>,
) -> Result<Covered<Bytes>, Failure> {
    let row = kvorum_command::table::resolve(args)?;
    let slots = owned_among(wanted, group);
    let split = row.split.filter(|split| matches!(split.parts, Parts::PerGroup(_))).ok_or(WireError::Misunderstood)?;
    let part;
    let args = if kvorum_command::keys_of(row, args).all(|key| slots.contains_key(key)) {
        *args
    } else {
        admit_parts(row, args, &session.client.account).await?;
        part = split.with_slots(args, &slots, |words| OwnedArgs::from_words(words));
        part.args()
    };
    if !row.accepts(args.len()) {
        // The group owns none of the keys any more.
        return Err(Failure::NotDone);
    }
    let key_slots = kvorum_command::key_slots_of(row, &args)?;
    let key_slot = *key_slots.first().ok_or(Failure::NotDone)?;
    // The rule against joint ops in a cluster of several groups does not hold for a part.
    if let Some(error) = refusal_at(group, Target { row, key_slot, is_joint: false }, &args, executor.local) {
        return Err(error.into());
    }
    executor.local.control.routes.slot_requests().note(key_slot.slot(), 1);
    let target = Target { row, key_slot, is_joint: key_slots.len() > 1 };
    let reply = if matches!(row.run, Run::Read(_)) {
        let reply = read(executor, session, group, target, &args).await?;
        session.client.account.admit_read_copies(ANSWER_COPIES * reply.len()).await?;
        reply
    } else {
        let chunk = plan_write(executor.local, session, group, target, &args).await?;
        submit_write(session, group, chunk, &slots).await?
    };
    check_reply(&reply)?;
    Ok(Covered { slots, value: reply.freeze() })
}

async fn plan_write(
    local: &LocalNode,
    session: &Session,
    group: &Group,
    target: Target,
    args: &Args<'_>,
) -> Result<Chunk, WireError> {
    let plan = || {
        let mut chunk = group.new_chunk(session.protocol).in_database(session.database);
        if let Some(source) = session.notice_source(local) {
            for notice in source.notices(target.row, args, session.database) {
                chunk.push_notice(notice);
            }
        }
        chunk.push_write(target, args, group.time().moment()).map(|()| chunk)
    };
    local.plan_with_level(plan).await
}

/// § A read that lacks memory drops its values, and runs again once memory is reserved for it; see
/// `clients/budget/reads.rs`.
async fn read(
    executor: &Executor<'_>,
    session: &mut Session,
    group: &Group,
    target: Target,
    args: &Args<'_>,
) -> Result<BytesMut, Failure> {
    let mut marking = session.marking(executor.local);
    let mut reserved = None;
    loop {
        let shortage = match take_values(executor, session, group, target, args, marking).await? {
            Taken::Job(job) => {
                let jobs = std::slice::from_ref(&job);
                let account = &session.client.account;
                let began = Instant::now();
                let revocation = job.revocation();
                match Admitted::first_of(jobs, reserved.take(), &executor.limits, account).await {
                    Ok(admitted) => {
                        let reply = compute(executor, session, job, admitted).await;
                        if !session.client.account.repeats_revoked(&revocation, began) {
                            return reply;
                        }
                        Shortage::OF_MEMORY
                    }
                    Err(shortage) => shortage,
                }
            }
            Taken::Reply(replies) => match replies.total_len_of(&(0..replies.bytes().len())) {
                ..ADMITTED_BYTES_MIN => return Ok(filled_in(replies)),
                bytes => match session.client.account.admit_read(bytes, reserved.take()) {
                    Ok(_reservation) => return Ok(filled_in(replies)),
                    Err(Refusal::NoMemory) => return Err(WireError::NoMemoryLeft.into()),
                    Err(Refusal::Deferred(shortage)) => shortage,
                },
            },
        };
        reserved = Some(Box::pin(ReadReservation::wait(&session.client, shortage)).await);
        // The first try has counted as the keys' access.
        marking.untouched = true;
    }
}

/// Reads under the lease if it can, and through the log otherwise.
async fn take_values(
    executor: &Executor<'_>,
    session: &mut Session,
    group: &Group,
    target: Target,
    args: &Args<'_>,
    marking: Marking,
) -> Result<Taken, Failure> {
    let protocol = session.protocol;
    let database = session.database;
    let notice_source = session.notice_source(executor.local);
    let read = |group: &Group| {
        // § A tracked key is registered before it is read.
        if let Some(source) = notice_source {
            for notice in source.notices(target.row, args, database) {
                group.report_notice(notice);
            }
        }
        let mut reply = Reply::new(protocol);
        if target.has_many_keys(args) && !group.refuses_expiry() {
            return (None, reply);
        }
        reply.set_meter(executor.limits.budget.pool.replies.clone());
        let outcome = target.read(args, group.keyspace(), database, Time { marking, ..group.time() }, &mut reply);
        if !reply.end_meter(0) {
            WireError::NoMemoryLeft.reply(&mut reply);
        }
        (outcome, reply)
    };
    let mut chunk = group.new_chunk(protocol).in_database(database);
    match read_leading(group, read).await? {
        (Some(ReadOutcome::Done), reply) if reply.total_len() > REPLY_BYTES_MAX => {
            return Err(WireError::ReplyTooLarge.into());
        }
        (Some(ReadOutcome::Done), reply) => return Ok(Taken::Reply(reply.into_replies())),
        (Some(ReadOutcome::Compute(job)), _) => {
            group.state().register_job(&job);
            return Ok(Taken::Job(job));
        }
        (Some(ReadOutcome::Due), _) if group.refuses_expiry() => return Err(WireError::DiskFull.into()),
        // § The clock alone expires no key. The log deletes the keys that are due, and the read is answered after the
        // deletion.
        (Some(ReadOutcome::Due), _) => {
            for key in kvorum_command::keys_of(target.row, args) {
                let body = |writer: &mut OpWriter<'_>| kvorum_command::plan_expire_due([key], writer);
                chunk.push_silent(OpCode::EXPIRE_DUE, KeySlot::of_key(key), body);
            }
        }
        // The keys are many, a transaction is being applied to one, or a slot has just left. The log's order decides.
        (None, _) => (),
    }
    chunk.push_targeted_read(target, OwnedArgs::copy(args), marking);
    // A read has no effect, so it may be repeated whatever became of it.
    submit(session, group, chunk).await.map_err(|_| Failure::NotDone)
}

/// The reply as one buffer, with its shared values copied in.
fn filled_in(mut replies: Replies) -> BytesMut {
    replies.take_whole().unwrap_or_else(|| {
        let all = 0..replies.bytes().len();
        let mut reply = BytesMut::with_capacity(replies.total_len_of(&all));
        replies.append_to(&mut reply, all);
        reply
    })
}

/// Finishes a long read where it blocks nobody.
async fn compute(
    executor: &Executor<'_>,
    session: &mut Session,
    job: Box<Job>,
    admitted: Admitted,
) -> Result<BytesMut, Failure> {
    let revocation = job.revocation();
    let write = |reply: &mut Reply| {
        job.run(reply);
        reply.fill_in();
    };
    let computed = admitted.compute(write, Some(revocation), &executor.limits, session).await;
    let (mut reply, took) = computed.ok_or(Failure::NotDone)?;
    session.worked_on_parts += took;
    Ok(reply.take())
}

/// Like [`submit`], for a write that covers `slots`.
pub(super) async fn submit_write(
    session: &mut Session,
    group: &Group,
    mut chunk: Chunk,
    slots: &SlotSet,
) -> Result<BytesMut, Failure> {
    chunk.mark(session.ticket, || postcard::to_vec(slots).expect("plain data encodes").into());
    match submit(session, group, chunk).await? {
        Taken::Reply(replies) => Ok(filled_in(replies)),
        Taken::Job(_) => unreachable!("only a read leaves a job"),
    }
}

/// Proposes a chunk that has one answered item.
async fn submit(session: &mut Session, group: &Group, mut chunk: Chunk) -> Result<Taken, Failure> {
    session.describe_chunk(&mut chunk, group.id());
    match group.submit(chunk).await {
        // An empty reply means that a slot had left the group, and nothing happened.
        ChunkOutcome::Replied { replies, jobs, .. } if replies.is_empty() && jobs.is_empty() => Err(Failure::NotDone),
        ChunkOutcome::Replied { entry, replies, mut jobs, times, .. } => {
            session.worked_on_parts += times.total();
            session.note_answer(group.id(), entry);
            Ok(jobs.pop().map_or(Taken::Reply(replies), |job| Taken::Job(job.job)))
        }
        ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } | ChunkOutcome::Unlogged { .. } => {
            Err(Failure::NotDone)
        }
        ChunkOutcome::Unknown => Err(Failure::Unknown),
    }
}
