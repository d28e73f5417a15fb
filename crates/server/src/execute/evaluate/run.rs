//! Runs one transaction, script or plain command, and each command with keys that it holds.
//!
//! § A request is evaluated whole or not at all. Whatever interrupts it discards its writes and its messages.

use std::time::Duration;

use kvorum_command::{
    ChannelKind, ClientCommand, Flag, NodeCommand, Row, Run, ScriptCommand, Target, TransactionError, WireError,
    database_argument,
};
use kvorum_group::{Evaluation, Group, Halt};
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_protocol::{Args, REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::{Boottime, ProcessorTime};
use kvorum_runtime::ledger::MeteredReservation;
use kvorum_script::{Origin, Stop};

use crate::execute::evaluate::next_step::{Next, next_after};
use crate::execute::evaluate::note::Note;
use crate::execute::evaluate::planned::can_be_planned;
use crate::execute::evaluate::request::{Answer, Caller, EvaluationBatch, Message, Piece, Request, Work};
use crate::execute::evaluate::tally::Tally;
use crate::execute::evaluate::waiters_turn::WaitersTurn;
use crate::execute::evaluate::whole_keyspace::is_whole_keyspace;
use crate::forward::{refusal_at, target_of};
use crate::pubsub::Source;
use crate::session::{NoticeSource, Queued, TRANSACTION_BYTES_MAX, Watched};

/// With so many bytes of replies, a connection's further requests wait for its next chunk.
const REPLIES_BYTES_MAX: usize = 1 << 20;
/// The same for the replies of a forwarded call's requests that only read, which are logged if a write follows.
const NOTED_READ_BYTES_MAX: usize = 64 << 10;
const USUAL_REPLY_BYTES: usize = 48;
/// The most that a request's reply, or a script's heap and writes, may take in a brief evaluation.
pub const BRIEF_BYTES_MAX: usize = 1 << 20;
/// After this time a request without keys leaves its worker, and runs again on another thread.
pub const BRIEF_WITHOUT_KEYS_MAX: Duration = Duration::from_millis(2);
/// A command of a transaction that takes this long may enter the slow log beside its EXEC.
const LONG_COMMAND_TIME_MIN: Duration = Duration::from_millis(2);

/// The evaluation of one request.
pub struct RunningRequest<'a, 'e> {
    pub caller: &'a Caller,
    /// `None` while a script without keys is tried on whichever node the client has asked.
    pub place: Option<Place<'a, 'e>>,
    /// SELECT changes it for the rest of the transaction or script.
    pub database: u8,
    /// CLIENT CACHING YES changes it for the rest of the transaction.
    pub notice_source: Option<NoticeSource>,
    pub pieces: Vec<Piece>,
    pub messages: Vec<Message>,
    pub tally: Tally,
    pub long_commands: Vec<(usize, Duration)>,
    /// The memory of a request without a place. The others use that of their evaluation.
    pub own_reservation: Option<MeteredReservation>,
    /// The time of a request without a place that runs on a worker.
    pub brief_time: Option<ProcessorTime>,
}

/// Where a request with keys runs.
pub struct Place<'a, 'e> {
    pub group: &'a Group,
    pub key_slot: KeySlot,
    pub evaluation: &'a mut Evaluation<'e>,
    /// See [`EvaluationBatch::publishing_count`].
    pub may_publish: bool,
    pub waiters: Option<&'a WaitersTurn>,
}

/// How one command of a transaction runs.
enum Step {
    Keyed(Target),
    Script,
    Whole(NodeCommand),
    Publish(ChannelKind),
    /// Its count of keys is wrong, which is an error of this command alone.
    Malformed(WireError),
    /// It touches no keys, so the connection runs it.
    AfterCommit,
}

/// Why a request has ended without a result.
#[derive(Debug)]
pub enum Interruption {
    /// A script without keys has come to a command with this key slot, and is to be routed by it.
    NeedsKeys(KeySlot),
    Halted(Halt),
    /// Its script was killed, or has met one of its limits.
    Stopped(Stop),
    Refused(WireError),
}

/// The interruptions that are not told to the client, because the request runs again.
pub enum Unanswered {
    NeedsKeys(KeySlot),
    Halted(Halt),
}

/// The answers to the first requests of a batch. The others have not run.
#[derive(Debug, Default)]
pub struct Answered {
    pub answers: Vec<Answer>,
    /// Why the evaluation has given up the next request, if it has.
    pub halt: Option<Halt>,
}

/// Answers as many requests as fit in the log entry.
pub fn answer_all(
    batch: &EvaluationBatch,
    caller: &Caller,
    group: &Group,
    evaluation: &mut Evaluation<'_>,
) -> Answered {
    let mut answers = Vec::with_capacity(batch.requests.len());
    let mut halt = None;
    let mut reply_bytes = 0;
    let mut read_bytes = 0;
    // Up to the last request that has written or published.
    let mut noted_count = 0;
    let mut places = 0..;
    let mut waiters = WaitersTurn::of(batch, group);
    for (index, (request, key_slot)) in batch.requests.iter().enumerate() {
        if waiters.as_mut().is_some_and(|waiters| waiters.comes_before(index, request, group, evaluation)) {
            break;
        }
        let first_op = evaluation.op_count();
        let may_publish = index < batch.publishing_count;
        evaluation.begin_request(caller.may_plan && can_be_planned(request));
        let place = Place { group, key_slot: *key_slot, evaluation, may_publish, waiters: waiters.as_ref() };
        let mut answer = match answer(request, caller, Some(place), None) {
            Ok(answer) => answer,
            Err(Unanswered::Halted(cause)) => {
                halt = Some(cause);
                break;
            }
            Err(Unanswered::NeedsKeys(_)) => unreachable!("the request has a place"),
        };
        answer.hand_over_messages(&mut places, caller, evaluation);
        let bytes_of = |piece: &Piece| if let Piece::Reply(bytes) = piece { bytes.len() } else { 0 };
        let bytes = answer.pieces.iter().map(bytes_of).sum::<usize>();
        reply_bytes += bytes;
        if evaluation.op_count() > first_op || answer.has_published {
            noted_count = index + 1;
        } else if caller.call.is_some() {
            read_bytes += bytes;
        }
        // § The messages of later requests must not overtake those that are left to the connection.
        let has_messages = !answer.messages.is_empty();
        answers.push(answer);
        if has_messages
            || evaluation.is_full()
            || reply_bytes >= REPLIES_BYTES_MAX
            || read_bytes >= NOTED_READ_BYTES_MAX
        {
            break;
        }
    }
    // The origin can run the requests behind those again, so their replies stay out of the log.
    if caller.call.is_some() && noted_count > 0 {
        evaluation.leave_note(Note::of_evaluated(&answers[..noted_count]));
    }
    Answered { answers, halt }
}

/// Answers a request that names no key. With `brief_time` it runs on a worker, and is halted before any long work.
pub fn answer_without_keys(
    request: &Request,
    caller: &Caller,
    brief_time: Option<ProcessorTime>,
) -> Result<Answer, Unanswered> {
    answer(request, caller, None, brief_time)
}

fn answer(
    request: &Request,
    caller: &Caller,
    place: Option<Place<'_, '_>>,
    brief_time: Option<ProcessorTime>,
) -> Result<Answer, Unanswered> {
    let began = Boottime::now();
    let mut reply = Reply::new(caller.protocol);
    reply.reserve(USUAL_REPLY_BYTES);
    let mut running = RunningRequest {
        caller,
        place,
        database: caller.database,
        notice_source: caller.notice_source,
        pieces: Vec::new(),
        messages: Vec::new(),
        tally: Tally::default(),
        long_commands: Vec::new(),
        own_reservation: None,
        brief_time,
    };
    let result = match &request.work {
        Work::Transaction { commands, .. } => running.transaction(commands, request.watched(), &mut reply),
        Work::Script(call) => running.script(call.row, &call.args.args(), &mut reply),
        Work::Command(command) => running.plain(command, &mut reply),
    };
    let result = result.and_then(|()| running.end_request(&reply).map_err(Interruption::Halted));
    let result = result.map_err(|interruption| running.refuse_if_hopeless(interruption));
    let RunningRequest { place, mut pieces, mut messages, tally, long_commands, .. } = running;
    if let Some(Place { evaluation, .. }) = place {
        match result {
            Ok(()) => evaluation.keep(),
            Err(Interruption::Halted(halt)) => evaluation.give_up(halt),
            Err(Interruption::NeedsKeys(_) | Interruption::Stopped(_) | Interruption::Refused(_)) => {
                evaluation.discard()
            }
        }
    }
    if let Err(interruption) = result {
        pieces = Vec::new();
        messages = Vec::new();
        reply = Reply::new(caller.protocol);
        match interruption {
            Interruption::NeedsKeys(key_slot) => return Err(Unanswered::NeedsKeys(key_slot)),
            Interruption::Halted(halt) => return Err(Unanswered::Halted(halt)),
            Interruption::Stopped(stop) if matches!(request.work, Work::Script(_)) => stop.reply(&mut reply),
            Interruption::Stopped(stop) => reply.error(&format!("EXECABORT Transaction discarded because of: {stop}")),
            Interruption::Refused(error) => {
                caller.shared.stats.note_spread_refusal(&error);
                error.reply(&mut reply);
            }
        }
    }
    pieces.push(Piece::Reply(reply.into_bytes()));
    let took = Boottime::now().saturating_since(began);
    Ok(Answer { pieces, messages, tally, took, long_commands, ..Answer::default() })
}

impl RunningRequest<'_, '_> {
    /// Turns a halt into an error for the client, if another try would not help.
    fn refuse_if_hopeless(&mut self, interruption: Interruption) -> Interruption {
        let Interruption::Halted(halt) = interruption else { return interruption };
        let is_hopeless = match next_after(halt) {
            Next::Reroute | Next::Resubmit | Next::EvaluateElsewhere | Next::Plan | Next::AwaitBuffers => false,
            Next::AwaitMemoryOnce => !self.caller.client.account.defer(),
            Next::Refuse => true,
        };
        if is_hopeless { Interruption::Refused(self.refusal_for(halt)) } else { interruption }
    }

    fn transaction(
        &mut self,
        commands: &[Queued],
        watched: Option<&Watched>,
        reply: &mut Reply,
    ) -> Result<(), Interruption> {
        let mut steps: Vec<Step> = commands.iter().map(|command| self.check(command)).collect::<Result<_, _>>()?;
        // Without keys, the connection publishes in turn with its other commands, such as SUBSCRIBE. § It first sends
        // the messages of scripts, so a PUBLISH ahead of a script has to go with those.
        if self.place.is_none() {
            let last = steps.iter_mut().rev().take_while(|step| !matches!(step, Step::Script));
            for step in last.filter(|step| matches!(step, Step::Publish(_))) {
                *step = Step::AfterCommit;
            }
        }
        if let Some(watched) = watched
            && !self.holds(watched)?
        {
            reply.null_array();
            return Ok(());
        }
        reply.array(commands.len());
        let mut sent_bytes = 0;
        let mut began = Boottime::now();
        for (index, (Queued { row, args }, step)) in commands.iter().zip(steps).enumerate() {
            let args = args.args();
            let mark = reply.len();
            self.caller.shared.monitors.feed(Source::Client(self.caller.client.addr), self.database, &args);
            match step {
                Step::Keyed(target) => self.keyed(target, &args, reply)?,
                Step::Script => self.script(row, &args, reply)?,
                Step::Whole(command) => self.whole(command, &args, reply)?,
                Step::Publish(kind) => self.publish_later(kind, &args, reply)?,
                Step::Malformed(error) => error.reply(reply),
                Step::AfterCommit => {
                    self.prepare_for(row, &args);
                    sent_bytes += reply.total_len();
                    self.pieces.extend([Piece::Reply(reply.take()), Piece::Command(index)]);
                    continue;
                }
            }
            if sent_bytes + reply.total_len() > REPLY_BYTES_MAX {
                return Err(Interruption::Refused(TransactionError::AbortedBy(WireError::ReplyTooLarge.into()).into()));
            }
            self.tally.count_reply(row, &reply.buffer()[mark..]);
            if sent_bytes + reply.total_len() > BRIEF_BYTES_MAX {
                self.begin_long_work()?;
            }
            let now = Boottime::now();
            let took = now.saturating_since(std::mem::replace(&mut began, now));
            if self.is_brief() {
                self.check_time(now)?;
            } else if took >= LONG_COMMAND_TIME_MIN {
                self.long_commands.push((index, took));
            }
        }
        Ok(())
    }

    /// Runs a plain command as a request batch would.
    fn plain(&mut self, Queued { row, args }: &Queued, reply: &mut Reply) -> Result<(), Interruption> {
        let args = args.args();
        let shared = &self.caller.shared;
        let Place { group, evaluation, .. } = self.place.as_ref().expect("a plain command is routed by its key");
        let checked = target_of(row, &args, &shared.local)
            .and_then(|target| refusal_at(group, target, &args, &shared.local).map_or(Ok(target), Err));
        match checked {
            Ok(target) => self.keyed(target, &args, reply)?,
            // The cluster has got a second group. The connection splits the command, or refuses it.
            Err(error) if error.is_cross_slot() => return Err(Halt::SlotMoved.into()),
            // A delete ahead of it may free enough memory.
            Err(WireError::OutOfMemory) if evaluation.chunk_has_written() => return Err(Halt::OutOfTurn.into()),
            Err(error) => return Err(Interruption::Refused(error)),
        }
        if reply.total_len() > REPLY_BYTES_MAX {
            return Err(Interruption::Refused(WireError::ReplyTooLarge));
        }
        if reply.total_len() > BRIEF_BYTES_MAX { self.begin_long_work() } else { Ok(()) }
    }

    /// § To be called before a command that publishes; see [`EvaluationBatch::publishing_count`].
    pub fn check_turn_to_publish(&self) -> Result<(), Interruption> {
        if self.place.as_ref().is_none_or(|place| place.may_publish) { Ok(()) } else { Err(Halt::OutOfTurn.into()) }
    }

    pub fn is_brief(&self) -> bool {
        self.place.as_ref().map_or(self.brief_time.is_some(), |place| place.evaluation.is_brief())
    }

    /// See [`Evaluation::begin_long_work`].
    pub fn begin_long_work(&self) -> Result<(), Interruption> {
        if self.is_brief() { Err(Halt::TooLong.into()) } else { Ok(()) }
    }

    /// Fails if a brief request has used up its time.
    pub fn check_time(&mut self, now: Boottime) -> Result<(), Halt> {
        match (&mut self.place, &self.brief_time) {
            (Some(place), _) => place.evaluation.check_time(now),
            (None, Some(time)) if time.has_reached(BRIEF_WITHOUT_KEYS_MAX, now) => Err(Halt::TooLong),
            (None, _) => Ok(()),
        }
    }

    /// § All commands of a transaction are checked before the first one runs.
    fn check(&self, Queued { row, args }: &Queued) -> Result<Step, Interruption> {
        let args = args.args();
        let shared = &self.caller.shared;
        let abort = |error: WireError| Interruption::Refused(TransactionError::AbortedBy(error.into()).into());
        let is_script = match row.run {
            Run::Node(command) if is_whole_keyspace(command) => {
                return self.check_whole(row, &args).map(|()| Step::Whole(command)).map_err(abort);
            }
            Run::Node(NodeCommand::Eval(_)) => true,
            Run::Node(NodeCommand::Publish(kind)) => {
                return self.check_turn_to_publish().map(|()| Step::Publish(kind));
            }
            Run::Node(_) | Run::Container => return Ok(Step::AfterCommit),
            Run::Read(_) | Run::Write { .. } | Run::Logged { .. } => false,
        };
        let target = match target_of(row, &args, &shared.local) {
            Ok(target) => target,
            Err(error) if error.is_cross_slot() => return Err(Interruption::Refused(error)),
            Err(_) if is_script => return Ok(Step::Script),
            Err(error) => return Ok(Step::Malformed(error)),
        };
        // With `--spread` the client's node has compared the key slots, and may have sent a part with several.
        if !Spread::is_on() {
            self.check_slot(target).map_err(Interruption::Refused)?;
        }
        let group = self.place.as_ref().ok_or(Interruption::NeedsKeys(target.key_slot))?.group;
        match refusal_at(group, target, &args, &shared.local) {
            Some(error) => Err(abort(error)),
            None => Ok(if is_script { Step::Script } else { Step::Keyed(target) }),
        }
    }

    /// With several groups, all keys of a request must have one key slot.
    pub fn check_slot(&self, target: Target) -> Result<(), WireError> {
        let is_own = !target.is_joint && self.place.as_ref().is_none_or(|place| place.key_slot == target.key_slot);
        let shared = &self.caller.shared;
        if is_own || shared.local.has_single_group() { Ok(()) } else { Err(shared.local.advise(WireError::CrossSlot)) }
    }

    fn holds(&mut self, watched: &Watched) -> Result<bool, Interruption> {
        let Place { group, key_slot, evaluation, .. } =
            self.place.as_mut().expect("a watched key routes the transaction");
        let is_own = !watched.has_several_slots && watched.key_slot == Some(*key_slot);
        if !is_own && !self.caller.shared.local.has_single_group() {
            return Err(Interruption::Refused(self.caller.shared.local.advise(WireError::CrossSlot)));
        }
        for watch in &watched.watches {
            if !watch.holds(group, evaluation)? {
                return Ok(false);
            }
        }
        // § Keys that were watched at another leader may have changed unseen.
        Ok(watched.is_local())
    }

    /// A command that the connection runs after the commit may matter to the commands behind it already.
    fn prepare_for(&mut self, row: &Row, args: &Args<'_>) {
        match row.node_command() {
            Some(NodeCommand::Select) => self.database = database_argument(&args[1]).unwrap_or(self.database),
            Some(NodeCommand::Client(ClientCommand::Caching)) if let Some(notice_source) = &mut self.notice_source => {
                notice_source.opt_in()
            }
            Some(NodeCommand::Script(ScriptCommand::Load)) => {
                drop(self.caller.shared.scripts.load(&args[2], Origin::ScriptLoad))
            }
            _ => (),
        }
    }

    /// Runs a command with keys that has passed its checks.
    pub fn keyed(&mut self, target: Target, args: &Args<'_>, reply: &mut Reply) -> Result<(), Interruption> {
        let reply_memory = self.reply_memory();
        let Place { evaluation, .. } = self.place.as_mut().ok_or(Interruption::NeedsKeys(target.key_slot))?;
        let bytes = if target.code().is_some() { Queued::bytes_of(args) } else { 0 };
        if bytes > 0 && evaluation.logged_bytes() + bytes > TRANSACTION_BYTES_MAX {
            return Err(Interruption::Refused(TransactionError::TooLarge.into()));
        }
        // § The writes are logged as one entry, so they must fit the disk together.
        if bytes > 0
            && !self.caller.shared.local.control.replicas.space().fits((evaluation.logged_bytes() + bytes) as u64)
        {
            return Err(Interruption::Refused(WireError::DiskFull));
        }
        // § Nothing of the request is logged, so no replica has to hold what it would have made.
        if bytes > 0 && evaluation.is_out_of_memory() && target.row.has(Flag::DenyOom) {
            return Err(Interruption::Refused(WireError::OutOfMemory));
        }
        let first_op = evaluation.op_count();
        reply.set_meter(reply_memory);
        let ran = evaluation.run(target, args, (self.database, self.caller.marking), reply);
        let reply_bytes = reply.total_len();
        let wanted_bytes = reply.wanted_len();
        let has_written = evaluation.op_count() > first_op;
        if !reply.end_meter(0) {
            let halt =
                if has_written { self.lack_for_reply(reply_bytes, wanted_bytes) } else { Halt::NoMemoryForReply };
            return Err(halt.into());
        }
        ran?;
        if let Some(source) = self.notice_source {
            for notice in source.notices(target.row, args, self.database) {
                evaluation.add_notice(first_op, notice);
            }
        }
        Ok(())
    }
}

impl From<Halt> for Interruption {
    fn from(halt: Halt) -> Self {
        Self::Halted(halt)
    }
}
