//! One request with keys in a pass of `request_batch.rs`. Hot path.
//!
//! A write is planned into its group's chunk. A read is answered under the lease, or rides along with the chunk.

use kvorum_command::op::OpWriter;
use kvorum_command::{ReadOutcome, Run, Target, WireError};
use kvorum_group::Group;
use kvorum_keyspace::{Keyspace, Marking, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs, REPLY_BYTES_MAX, Reply};
use kvorum_raft::LeaseGuard;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::planted::{self, Bug};

use crate::execute::batch::request_batch::{GroupPart, Trust};

/// One group's lease during a pass.
pub enum Lease<'g> {
    Untaken,
    /// Nothing was read yet, and a lease will not do.
    Unwanted,
    Held(LeaseGuard<'g>),
    /// A ReadIndex covers the reads.
    Covered,
    /// Something should have been read and could not be.
    Missing,
}

/// What a local read came to.
pub enum LocalRead {
    Answered,
    Due,
    NotOwned,
    Compute(Box<kvorum_command::Job>),
}

impl<'g> Lease<'g> {
    #[inline]
    pub fn of(trust: Trust) -> Self {
        match trust {
            Trust::Lease => Self::Untaken,
            Trust::NoLease | Trust::Doubtful => Self::Unwanted,
            Trust::Indexed => Self::Covered,
        }
    }

    /// Takes the lease the first time a pass reads from the group. False if there is none.
    fn take(&mut self, group: &'g Group) -> bool {
        match self {
            Self::Untaken => *self = group.lease().map_or(Self::Missing, Self::Held),
            Self::Unwanted => *self = Self::Missing,
            Self::Held(_) | Self::Covered | Self::Missing => (),
        }
        matches!(self, Self::Held(_) | Self::Covered)
    }

    /// § The second check, after all values were read.
    #[inline]
    pub fn confirm(self) -> bool {
        match self {
            Self::Held(guard) => guard.confirm(),
            Self::Untaken | Self::Unwanted | Self::Covered => true,
            Self::Missing => false,
        }
    }
}

pub struct KeyedStep<'a> {
    pub index: usize,
    pub target: Target,
    pub args: Args<'a>,
    pub marking: Marking,
    /// When the pass began.
    pub now: Boottime,
    /// In the batch, this one included.
    pub steps_left: usize,
    /// See `Group::awaits_fill`.
    pub awaits_fill: bool,
}

pub enum KeyedOutcome {
    /// The reply was appended.
    Answered,
    InChunk,
    /// Has to be tried again: there is no lease.
    Pending,
    Compute(Box<kvorum_command::Job>),
}

#[inline]
pub fn run_keyed<'g>(
    keyed: &KeyedStep<'_>,
    part: &mut GroupPart,
    group: &'g Group,
    lease: &mut Lease<'g>,
    reply: &mut Reply,
) -> KeyedOutcome {
    match keyed.target.row.run {
        Run::Write { .. } | Run::Logged { .. } => {
            if part.chunk.is_empty() {
                part.chunk.reserve(keyed.steps_left, keyed.args.span());
                part.items.reserve(keyed.steps_left.min(64));
            }
            match part.chunk.push_write(keyed.target, &keyed.args, group.time_at(keyed.now).moment()) {
                Ok(()) => {
                    part.wrote = true;
                    part.items.push(keyed.index);
                    KeyedOutcome::InChunk
                }
                // The level may be about to rise. As with a missing lease, the group's requests are run again, in
                // order, and only that second pass refuses the write.
                Err(WireError::FeatureLevel { .. }) if part.trust != Trust::Indexed => {
                    part.needs_level = true;
                    *lease = Lease::Missing;
                    KeyedOutcome::Pending
                }
                Err(error) => {
                    error.reply(reply);
                    KeyedOutcome::Answered
                }
            }
        }
        Run::Read(_) => {
            // § A read that follows a write of the same pipeline to the same group rides along with the write, and is
            // answered in order at apply.
            if part.logs_reads || keyed.awaits_fill || (!part.chunk.is_empty() && !planted::is(Bug::ReadOvertakesWrite))
            {
                return ride_along(keyed, part);
            }
            // A full disk takes no entry, and so no apply waits for the read.
            if keyed.target.has_many_keys(&keyed.args) && !group.refuses_expiry() {
                return ride_along(keyed, part);
            }
            if !lease.take(group) {
                return KeyedOutcome::Pending;
            }
            match read_locally(keyed, group, part.database, reply) {
                LocalRead::Answered => KeyedOutcome::Answered,
                // § Deleting the expired key needs a log entry. On a full disk that entry would fail, or use the space
                // that is reserved for votes.
                LocalRead::Due if group.refuses_expiry() => {
                    WireError::DiskFull.reply(reply);
                    KeyedOutcome::Answered
                }
                LocalRead::Due => ask_the_log(keyed, part),
                // Not re-tried beside the chunk: a later write to the slot in this pipeline might then overtake it.
                LocalRead::NotOwned => ride_along(keyed, part),
                LocalRead::Compute(job) => KeyedOutcome::Compute(job),
            }
        }
        Run::Node(_) | Run::Container => unreachable!("dispatch makes no keyed step of them"),
    }
}

fn ride_along(keyed: &KeyedStep<'_>, part: &mut GroupPart) -> KeyedOutcome {
    part.chunk.push_targeted_read(keyed.target, OwnedArgs::copy(&keyed.args), keyed.marking);
    part.items.push(keyed.index);
    KeyedOutcome::InChunk
}

/// § A read that finds a key expired by the clock does not decide that by itself. The log deletes the key, and the read
/// is answered after the deletion.
fn ask_the_log(keyed: &KeyedStep<'_>, part: &mut GroupPart) -> KeyedOutcome {
    for key in kvorum_command::keys_of(keyed.target.row, &keyed.args) {
        let body = |writer: &mut OpWriter<'_>| kvorum_command::plan_expire_due([key], writer);
        part.chunk.push_silent(kvorum_command::OpCode::EXPIRE_DUE, KeySlot::of_key(key), body);
    }
    ride_along(keyed, part)
}

fn read_locally(keyed: &KeyedStep<'_>, group: &Group, database: u8, reply: &mut Reply) -> LocalRead {
    // § The stamp is taken for each read: a later read must not be answered at an earlier stamp than one before it.
    let time = Time { marking: keyed.marking, ..group.time_at(keyed.now) };
    read_from(group.keyspace(), keyed.target, &keyed.args, database, time, reply)
}

#[inline]
pub fn read_from(
    keyspace: &Keyspace,
    target: Target,
    args: &Args<'_>,
    database: u8,
    time: Time,
    reply: &mut Reply,
) -> LocalRead {
    let start = reply.len();
    let before = reply.total_len();
    let outcome = target.read_on_worker(args, keyspace, database, time, reply);
    let local = match outcome {
        Some(ReadOutcome::Done) if reply.total_len() - before > REPLY_BYTES_MAX => {
            reply.truncate(start);
            WireError::ReplyTooLarge.reply(reply);
            return LocalRead::Answered;
        }
        Some(ReadOutcome::Done) => return LocalRead::Answered,
        Some(ReadOutcome::Due) => LocalRead::Due,
        Some(ReadOutcome::Compute(job)) => LocalRead::Compute(job),
        None => LocalRead::NotOwned,
    };
    reply.truncate(start);
    local
}
