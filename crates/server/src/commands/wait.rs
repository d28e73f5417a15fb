//! WAIT and WAITAOF: how many other replicas hold this connection's writes.
//!
//! An acknowledged write is on a majority already, so these commands tell about the other replicas. They run after all
//! earlier requests of the connection have been answered, so a log index that a group's leader chooses now covers the
//! connection's writes to that group. A connection that has not written asks about all groups that the node answers
//! for.
//!
//! § An early fill is on no majority when it is acknowledged, and its leader's successor cannot tell whether it was
//! lost. So the answer is 0 if a leader has changed since a fill (`session/own_fills.rs`).

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::{WireError, integer_argument, parse_integer};
use kvorum_config::Storage;
use kvorum_protocol::Args;
use kvorum_raft::MembershipStatus;
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::GroupId;
use tokio::time::Instant;

use crate::clients::{Signal, Unblocked};
use crate::commands::context::CommandContext;
use crate::local_node::LocalNode;
use crate::per_group::{Durability, Executor, Progress, Question, ask_once, progress_of};
use crate::session::Session;

/// The pause between two looks at the replicas' progress, which is not announced.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// How long one look waits for another node. It may make WAIT overrun its timeout by this much.
const LOOK_WAIT_MAX: Duration = Duration::from_millis(500);

/// The copies of a write that there are, or that the client asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Copies {
    /// 1 if the group's leader has it.
    local: i64,
    replicas: i64,
}

#[derive(Debug, PartialEq, Eq)]
struct Request {
    wanted: Copies,
    durability: Durability,
    /// Zero means no limit.
    timeout: Duration,
}

/// What is known about one group.
struct Watched {
    group: GroupId,
    index: Option<u64>,
    copies: Copies,
    /// This node will learn no more, because it is in cluster mode and does not lead the group.
    is_final: bool,
}

pub async fn wait(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let request = match parse(args) {
        Ok(request) => request,
        Err(error) => return error.reply(context.reply),
    };
    if request.durability == Durability::Synced
        && context.shared.local.control.replicas.topology().storage() == Storage::Memory
    {
        if request.wanted.local > 0 {
            return WireError::WaitAofWithoutLog.reply(context.reply);
        }
        // No replica will ever sync the writes, so waiting is of no use.
        context.reply.array(2);
        return (0..2).for_each(|_| context.reply.integer(0));
    }
    match (wait_for(&request, &context.shared.executor(), context.session).await, request.durability) {
        (Ok(copies), Durability::Acknowledged) => context.reply.integer(copies.replicas),
        (Ok(copies), Durability::Synced) => {
            context.reply.array(2);
            context.reply.integer(copies.local);
            context.reply.integer(copies.replicas);
        }
        (Err(error), _) => error.reply(context.reply),
    }
}

/// `WAIT replicas timeout`, or `WAITAOF local replicas timeout`.
fn parse(args: &Args<'_>) -> Result<Request, WireError> {
    if args.len() == 3 {
        let wanted = Copies { local: 0, replicas: integer_argument(&args[1])? };
        return Ok(Request { wanted, durability: Durability::Acknowledged, timeout: timeout_argument(&args[2])? });
    }
    let local = integer_argument(&args[1])?;
    if !(0..=1).contains(&local) {
        return Err(WireError::OutOfRange { min: 0, max: 1 });
    }
    let replicas = parse_integer(&args[2]).filter(|count| *count >= 0).ok_or(WireError::NotPositive)?;
    let wanted = Copies { local, replicas };
    Ok(Request { wanted, durability: Durability::Synced, timeout: timeout_argument(&args[3])? })
}

/// A timeout in milliseconds. Its end must be a time that fits a timestamp.
pub fn timeout_argument(word: &[u8]) -> Result<Duration, WireError> {
    let timeout_ms = parse_integer(word).ok_or(WireError::TimeoutNotAnInteger)?;
    if timeout_ms > i64::MAX.saturating_sub(Timestamp::wall_now().as_ms()) {
        return Err(WireError::TimeoutOutOfRange);
    }
    u64::try_from(timeout_ms).map(Duration::from_millis).map_err(|_| WireError::TimeoutNegative)
}

/// Returns the fewest copies that any of the groups has. It fails only if CLIENT UNBLOCK asks for an error.
async fn wait_for(request: &Request, executor: &Executor<'_>, session: &mut Session) -> Result<Copies, WireError> {
    let Request { wanted, durability, timeout } = *request;
    let client = session.client.clone();
    let blocked = client.block();
    let deadline = if timeout.is_zero() { None } else { Instant::now().checked_add(timeout) };
    let new = |group| Watched { group, index: None, copies: Copies::default(), is_final: false };
    let mut groups: Vec<Watched> = groups_of(session, executor.local).into_iter().map(new).collect();
    loop {
        if executor.local.config.cluster_enabled && !session.has_flushed {
            join_all(groups.iter_mut().map(|watched| watched.look_here(durability, executor.local))).await;
        } else {
            for watched in &mut groups {
                watched.ask_leader(durability, executor, session).await;
            }
        }
        if session.fills.may_be_lost(executor.local.control.routes.leader_change_count()) {
            return Ok(Copies::default());
        }
        // A leader chooses its index behind all fills.
        if groups.iter().all(|watched| watched.index.is_some()) {
            session.fills.confirm();
        }
        let copies = groups.iter().map(|watched| watched.copies).reduce(Copies::least).unwrap_or_default();
        // Waiting for more copies than a final count is of no use.
        let finals = groups.iter().filter(|watched| watched.is_final).map(|watched| watched.copies);
        let wanted = finals.fold(wanted, Copies::least);
        let is_over = deadline.is_some_and(|deadline| Instant::now() >= deadline) || client.signal() >= Signal::Drain;
        match blocked.unblocked() {
            _ if copies.least(wanted) == wanted || is_over || groups.is_empty() => return Ok(copies),
            Some(Unblocked::TimedOut) => return Ok(copies),
            Some(Unblocked::Refused) => return Err(WireError::Unblocked),
            None => (),
        }
        let pause = Instant::now() + LOOK_INTERVAL;
        tokio::time::sleep_until(deadline.map_or(pause, |deadline| deadline.min(pause))).await;
    }
}

fn groups_of(session: &Session, local: &LocalNode) -> Vec<GroupId> {
    let topology = local.control.replicas.topology();
    // The keys of a group that was dissolved have moved to other groups.
    let written = session.written.iter().map(|(group, _)| *group).filter(|group| topology.group(*group).is_some());
    let written: Vec<GroupId> = written.collect();
    match local.config.cluster_enabled {
        true if session.written.is_empty() => {
            local.control.replicas.led_groups().iter().map(|group| group.id()).collect()
        }
        false if written.is_empty() => topology.groups_in_use().collect(),
        true | false => written,
    }
}

impl Copies {
    fn least(self, other: Self) -> Self {
        Self { local: self.local.min(other.local), replicas: self.replicas.min(other.replicas) }
    }
}

impl Watched {
    async fn look_here(&mut self, durability: Durability, local: &LocalNode) {
        let Some(group) = local.control.replicas.group(self.group).filter(|_| !self.is_final) else {
            self.is_final = true;
            return;
        };
        match progress_of(&group, self.index, durability).await {
            Ok(progress) => self.note(progress),
            Err(_) => {
                self.is_final = true;
                let is_committed = self.index.is_some() || !local.parameters.tunables().has_early_fills;
                if durability == Durability::Acknowledged && is_committed {
                    self.copies.replicas = count_implied_by_quorum(&group.membership());
                }
            }
        }
    }

    /// While the group has no leader, the last answer stands. The next leader is asked about the same index.
    async fn ask_leader(&mut self, durability: Durability, executor: &Executor<'_>, session: &mut Session) {
        let question = Question::Progress(self.index, durability);
        if let Some(progress) = ask_once(executor, session, self.group, question, LOOK_WAIT_MAX).await {
            self.note(progress);
        }
    }

    fn note(&mut self, Progress { index, is_at_leader, replicas }: Progress) {
        (self.index, self.copies) = (Some(index), Copies { local: i64::from(is_at_leader), replicas });
    }
}

/// A majority of the voters, less the leader. It is rounded down for an even number, such as a joint membership may
/// have.
fn count_implied_by_quorum(status: &MembershipStatus) -> i64 {
    i64::try_from(status.voters.len().saturating_sub(1) / 2).expect("few replicas")
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn parsed(line: &str) -> Result<Request, WireError> {
        parse(&OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>()).args())
    }

    #[test]
    fn arguments_are_refused_as_redis_refuses_them() {
        let wanted = Copies { local: 0, replicas: 2 };
        let timeout = Duration::from_millis(100);
        assert_eq!(parsed("WAIT 2 100"), Ok(Request { wanted, durability: Durability::Acknowledged, timeout }));
        assert_eq!(parsed("WAITAOF 0 2 100"), Ok(Request { wanted, durability: Durability::Synced, timeout }));
        assert_eq!(parsed("WAITAOF 2 0 100"), Err(WireError::OutOfRange { min: 0, max: 1 }));
        assert_eq!(parsed("WAITAOF 1 -1 100"), Err(WireError::NotPositive));
        assert_eq!(parsed("WAIT x 100"), Err(WireError::NotAnInteger));
        assert_eq!(parsed("WAIT 1 x"), Err(WireError::TimeoutNotAnInteger));
        assert_eq!(parsed("WAIT 1 -1"), Err(WireError::TimeoutNegative));
        assert_eq!(parsed("WAIT 1 9223372036854775807"), Err(WireError::TimeoutOutOfRange));
    }
}
