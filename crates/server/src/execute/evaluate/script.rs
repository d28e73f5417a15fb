//! Starts a script or function, and runs the commands that it calls.

use std::time::Duration;

use futures_util::FutureExt;
use kvorum_command::{
    AclError, ChannelKind, EvalError, Flag, NodeCommand, Row, Run, ScriptSource, Target, WireError, table,
};
use kvorum_group::{Group, Halt};
use kvorum_protocol::slot::Spread;
use kvorum_protocol::{Args, OwnedArgs, Reply};
use kvorum_runtime::clock::{Boottime, ProcessorTime};
use kvorum_runtime::ledger::MeteredReservation;
use kvorum_script::{Flags, Host, Limits, Origin, Permission, Program, Stop};
use smallvec::SmallVec;

use crate::commands;
use crate::commands::CommandContext;
use crate::execute::evaluate::run::{BRIEF_BYTES_MAX, Interruption, RunningRequest};
use crate::execute::evaluate::whole_keyspace::is_whole_keyspace;
use crate::forward::{refusal_at, target_of};
use crate::pubsub::Source;
use crate::scripts::RunningScript;
use crate::session::{KeyMix, Session};
use crate::stats::Verdict;

/// What a message that waits for the commit counts for beside its bytes.
const MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// One run of a script.
struct ScriptHost<'r, 'a, 'e> {
    running: &'r mut RunningRequest<'a, 'e>,
    /// The first of the keys that the script has declared.
    first_key: Option<&'r [u8]>,
    registered: RunningScript,
    time: ProcessorTime,
    time_limit: Duration,
    is_read_only: bool,
    /// Commands are not refused for lack of memory. As in Redis, that holds from the script's first write on.
    ignores_oom: bool,
    /// The heap's limit follows the request's reservation.
    is_metered: bool,
    /// What the script's writes and messages may take, beside the memory of Lua itself.
    bytes_max: u64,
    growth_before: u64,
    message_bytes: u64,
    message_bytes_max: u64,
    /// The last error reply to one of its commands, which is not counted yet.
    last_error: Option<Vec<u8>>,
    /// Why the host has stopped the script.
    interruption: Option<Interruption>,
}

/// Why a script's command has not run.
enum NotRun {
    /// The script gets the error.
    Refused(WireError),
    Interrupted(Interruption),
}

impl RunningRequest<'_, '_> {
    /// Runs EVAL, FCALL or one of their kin, and appends its reply.
    pub fn script(&mut self, row: &'static Row, args: &Args<'_>, reply: &mut Reply) -> Result<(), Interruption> {
        kvorum_runtime::task::name_command(row.name);
        self.caller.shared.monitors.show(Source::Client(self.caller.client.addr), self.database, args);
        let Some(program) = self.program(row, args, reply)? else { return Ok(()) };
        let shared = &self.caller.shared;
        let flags = program.flags();
        let database = self.database;
        if let Some(error) = self.refusal_of(row, args, flags) {
            error.reply(reply);
            return Ok(());
        }
        let is_brief = self.is_brief();
        if !is_brief {
            self.reserve_arguments(args.span() as u64)?;
        }
        let (time_limit_ms, configured_bytes) = {
            let tunables = shared.parameters.tunables();
            (
                tunables.script_time_limit_ms,
                tunables.script_memory_limit.min(if is_brief { BRIEF_BYTES_MAX } else { usize::MAX }),
            )
        };
        // Without the meter nothing sees the heap grow, so the script keeps the limit that it starts with.
        let share = self.heap_share();
        let is_metered = !is_brief && MeteredReservation::is_metered();
        let available_bytes =
            (!is_brief).then(|| self.reservation().keep_ahead(share, configured_bytes as u64) as usize);
        let memory_bytes =
            available_bytes.filter(|_| !is_metered).map_or(configured_bytes, |bytes| bytes.min(configured_bytes));
        let words: SmallVec<&[u8], 16> = args.iter().skip(3).collect();
        let (keys, arguments) = words.split_at(kvorum_command::keys_of(row, args).count());
        let mut host = ScriptHost {
            first_key: keys.first().copied(),
            registered: shared.running_scripts.begin(&program, args),
            time: ProcessorTime::start_lazily(),
            time_limit: Duration::from_millis(time_limit_ms),
            is_read_only: flags.no_writes || row.has(Flag::Readonly),
            ignores_oom: flags.is_declared,
            is_metered,
            bytes_max: configured_bytes as u64,
            message_bytes_max: memory_bytes as u64,
            growth_before: self.growth_bytes(),
            message_bytes: 0,
            last_error: None,
            interruption: None,
            running: self,
        };
        let mark = reply.len();
        let limits = Limits { memory_bytes };
        let result = if is_brief {
            shared.scripts.run_briefly(&program, [keys, arguments], limits, &mut host, reply)
        } else {
            shared.scripts.run(&program, keys, arguments, limits, &mut host, reply)
        };
        // An error that the script passes on is counted once, as its reply.
        if let Some(error) = host.last_error.take().filter(|error| !reply.buffer()[mark..].starts_with(error)) {
            host.running.tally.count_error(&error);
        }
        let interruption = host.interruption.take();
        drop(host);
        self.database = database;
        if !is_brief {
            self.reservation().end_ahead();
        }
        if result == Err(Stop::MemoryLimit) {
            if is_brief {
                return Err(Halt::TooLargeForWorker.into());
            }
            if interruption.is_none() && self.was_short_of(configured_bytes as u64) {
                return Err(self.lack_of_heap().into());
            }
        }
        result.map_err(|stop| interruption.unwrap_or(Interruption::Stopped(stop)))
    }

    /// Whether a script met its limit because the node had less memory for it than the configured limit.
    fn was_short_of(&mut self, configured_bytes: u64) -> bool {
        let reservation = self.reservation();
        reservation.is_short() || reservation.needed_bytes() < configured_bytes
    }

    /// § The arguments are copied into the heap before the script's first checkpoint.
    fn reserve_arguments(&mut self, bytes: u64) -> Result<(), Interruption> {
        if let Some(place) = &mut self.place {
            place.evaluation.note_script_arguments(bytes);
        }
        if self.reservation().reserve(bytes).is_some() { Ok(()) } else { Err(self.lack_of_heap().into()) }
    }

    /// Finds or compiles what the request names, or appends an error.
    fn program(&mut self, row: &Row, args: &Args<'_>, reply: &mut Reply) -> Result<Option<Program>, Interruption> {
        let Run::Node(NodeCommand::Eval(source)) = row.run else { unreachable!("only these commands run scripts") };
        let shared = &self.caller.shared;
        let found = match (kvorum_command::key_slot_of(row, args), source) {
            (Err(error), _) if error != WireError::CrossSlot => Err(error),
            (_, ScriptSource::Text) if let Some(script) = shared.scripts.with_source(&args[1]) => {
                Ok(Program::Script(script))
            }
            (_, ScriptSource::Text) => {
                self.begin_long_work()?;
                let loaded = shared.scripts.load(&args[1], Origin::Eval);
                return Ok(loaded.map(Program::Script).map_err(|error| error.reply(reply)).ok());
            }
            (_, ScriptSource::Sha) => {
                shared.scripts.get(&args[1]).map(Program::Script).ok_or(EvalError::NoScript.into())
            }
            (_, ScriptSource::Function) => shared.function(&args[1]).ok_or(EvalError::NoFunction.into()),
        };
        Ok(found.map_err(|error| error.reply(reply)).ok())
    }

    /// A script that declares its flags is checked before it starts, and any other at each of its commands.
    fn refusal_of(&self, row: &Row, args: &Args<'_>, flags: Flags) -> Option<WireError> {
        let may_write = flags.is_declared && !flags.no_writes;
        // What the script will write is unknown. The size of its request stands in for that.
        let is_full = |group: &Group| group.leads() && group.lacks_memory(|| Some(args.span() as u64));
        let lacks_memory = || match &self.place {
            Some(place) => is_full(place.group),
            None => self.caller.shared.local.lacks_memory(args.span() as u64),
        };
        let shared = &self.caller.shared;
        if flags.no_cluster && shared.config.cluster_enabled && !shared.local.has_single_group() {
            Some(EvalError::NoCluster.into())
        } else if may_write && row.has(Flag::Readonly) {
            Some(EvalError::NotReadOnly.into())
        } else if may_write && !flags.allow_oom && lacks_memory() {
            Some(EvalError::OutOfMemory.into())
        } else {
            None
        }
    }

    fn growth_bytes(&self) -> u64 {
        self.place.as_ref().map_or(0, |place| place.evaluation.growth_bytes())
    }
}

impl Host for ScriptHost<'_, '_, '_> {
    fn call(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<(), Stop> {
        let translated = self.running.caller.shared.local.command_names.translated(args);
        let args = &translated.as_ref().map_or(*args, OwnedArgs::args);
        let mark = reply.len();
        let row = table::resolve(args);
        self.running.caller.shared.monitors.feed(Source::Lua, self.running.database, args);
        let result = match &row {
            Ok(row) => self.run(row, args, reply),
            Err(WireError::WrongArity(_)) => Err(EvalError::WrongArity.into()),
            Err(_) => Err(EvalError::UnknownCommand.into()),
        };
        let verdict = match result {
            Ok(()) if reply.is_error_since(mark) => Verdict::Failed,
            Ok(()) => Verdict::Done,
            // § The disk can fill up between any two writes, and that must not leave half of a script behind.
            Err(NotRun::Refused(error @ (WireError::DiskFull | WireError::LostFile | WireError::TooFewReplicas)))
                if self.running.place.as_ref().is_some_and(|place| place.evaluation.logged_bytes() > 0) =>
            {
                return Err(self.interrupt(Interruption::Refused(error)));
            }
            Err(NotRun::Refused(error)) => {
                self.running.caller.shared.stats.note_spread_refusal(&error);
                error.reply(reply);
                Verdict::Rejected
            }
            Err(NotRun::Interrupted(interruption)) => return Err(self.interrupt(interruption)),
        };
        if let Ok(row) = row {
            self.running.tally.count(row, verdict);
        }
        if reply.is_error_since(mark)
            && let Some(earlier) = self.last_error.replace(reply.buffer()[mark..].trim_ascii_end().to_vec())
        {
            self.running.tally.count_error(&earlier);
        }
        let written_bytes = self.running.growth_bytes().saturating_sub(self.growth_before);
        if written_bytes + self.message_bytes > self.bytes_max {
            self.interruption = Some(Interruption::Stopped(Stop::MemoryLimit));
            return Err(Stop::MemoryLimit);
        }
        if self.message_bytes > self.message_bytes_max { Err(Stop::MemoryLimit) } else { self.poll() }
    }

    fn reserve(&mut self, bytes: usize) -> Option<usize> {
        self.is_metered.then(|| self.running.reservation().reserve(bytes as u64).unwrap_or(0) as usize)
    }

    fn permission(&mut self, args: &Args<'_>) -> Permission {
        let translated = self.running.caller.shared.local.command_names.translated(args);
        let args = &translated.as_ref().map_or(*args, OwnedArgs::args);
        let permissions = &self.running.caller.permissions;
        let is_allowed = match table::resolve(args) {
            Ok(row) => permissions.check_in(self.running.database, row, args).is_ok(),
            Err(WireError::WrongArity(name)) => {
                table::lookup_full(name.as_bytes()).is_some_and(|row| permissions.allows_command(row, args))
            }
            Err(_) => return Permission::UnknownCommand,
        };
        if is_allowed { Permission::Granted } else { Permission::Denied }
    }

    fn poll(&mut self) -> Result<(), Stop> {
        // No time passes within a step of a simulation, so there a script has time for a hundred polls.
        #[cfg(debug_assertions)]
        if kvorum_runtime::clock::simulated::clocks().is_some() {
            self.time_limit = self.time_limit.saturating_sub(Duration::from_millis(50));
        }
        let now = Boottime::now();
        let leads = self.running.place.as_ref().map_or(Ok(()), |place| place.evaluation.check_leadership());
        if let Err(halt) = leads.and_then(|()| self.running.check_time(now)) {
            Err(self.interrupt(halt.into()))
        } else if self.registered.is_killed() {
            Err(Stop::Killed)
        } else if self.time.has_reached(self.time_limit, now) {
            Err(Stop::TimeLimit)
        } else {
            Ok(())
        }
    }
}

impl ScriptHost<'_, '_, '_> {
    fn interrupt(&mut self, interruption: Interruption) -> Stop {
        self.interruption = Some(interruption);
        Stop::Abandoned
    }

    fn run(&mut self, row: &'static Row, args: &Args<'_>, reply: &mut Reply) -> Result<(), NotRun> {
        if row.has(Flag::Noscript) {
            return Err(EvalError::NotAllowed.into());
        }
        match self.running.caller.permissions.check_in(self.running.database, row, args) {
            Err(AclError::Denied(denial)) => {
                self.running.tally.count_denial(&denial);
                return Err(AclError::DeniedInScript(denial).into());
            }
            checked => checked?,
        }
        if self.is_read_only && (row.has(Flag::Write) || matches!(row.run, Run::Node(NodeCommand::Publish(_)))) {
            return Err(EvalError::ReadOnly.into());
        }
        match row.run {
            Run::Read(_) | Run::Write { .. } | Run::Logged { .. } => {
                let target = self.target_of(row, args)?;
                if let Some(waiters) = self.running.place.as_ref().and_then(|place| place.waiters)
                    && kvorum_command::keys_of(row, args).any(|key| waiters.comes_before_use_of(key))
                {
                    return Err(Interruption::Halted(Halt::OutOfTurn).into());
                }
                self.running.keyed(target, args, reply)?;
            }
            Run::Node(command) if is_whole_keyspace(command) => {
                self.running.check_whole(row, args)?;
                self.running.whole(command, args, reply)?;
            }
            Run::Node(command) => self.run_on_node(row, command, args, reply)?,
            Run::Container => return Err(EvalError::WrongArity.into()),
        }
        self.ignores_oom |= row.has(Flag::Write);
        Ok(())
    }

    fn target_of(&self, row: &'static Row, args: &Args<'_>) -> Result<Target, NotRun> {
        let shared = &self.running.caller.shared;
        let target =
            target_of(row, args, &shared.local).and_then(|target| self.running.check_slot(target).map(|()| target));
        let target = target.map_err(|error| match error {
            // § With `--spread`, a script that reaches a foreign key is discarded whole, even through `pcall`.
            _ if error.is_cross_slot() && Spread::is_on() => NotRun::from(Interruption::Refused(
                KeyMix::of(self.first_key.into_iter().chain(kvorum_command::keys_of(row, args))).error(),
            )),
            WireError::WithSpread(_) => Interruption::Refused(error).into(),
            _ if error.is_cross_slot() => shared.local.advise(EvalError::CrossSlot.into()).into(),
            _ => error.into(),
        })?;
        match self.running.place.as_ref().and_then(|place| refusal_at(place.group, target, args, &shared.local)) {
            Some(WireError::OutOfMemory) if self.ignores_oom => Ok(target),
            Some(error) => Err(error.into()),
            None => Ok(target),
        }
    }

    fn publish(&mut self, kind: ChannelKind, args: &Args<'_>, reply: &mut Reply) -> Result<(), NotRun> {
        if kind == ChannelKind::Shard && self.running.caller.shared.config.cluster_enabled {
            let key_slot = self.target_of(table::resolve(args)?, args)?.key_slot;
            self.running.place.as_ref().ok_or(Interruption::NeedsKeys(key_slot))?;
        }
        self.running.check_turn_to_publish()?;
        self.message_bytes += MESSAGE_OVERHEAD_BYTES + args.span() as u64;
        Ok(self.running.publish_later(kind, args, reply)?)
    }

    /// Runs a command that touches no keys, on a session of its own. One that would have to wait is refused.
    fn run_on_node(
        &mut self,
        row: &Row,
        command: NodeCommand,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Result<(), NotRun> {
        let caller = self.running.caller;
        match command {
            NodeCommand::Select => match kvorum_command::database_argument(&args[1]) {
                Ok(database) => {
                    self.running.database = database;
                    reply.ok();
                }
                Err(error) => error.reply(reply),
            },
            NodeCommand::Publish(kind) => self.publish(kind, args, reply)?,
            // The script's writes are not replicated yet. WAITAOF has one more argument than WAIT, and one more count.
            NodeCommand::Wait if args.len() == 3 => reply.integer(0),
            NodeCommand::Wait => reply.append_raw(b"*2\r\n:0\r\n:0\r\n"),
            // A script may be evaluated twice or be discarded, so it must not change the cluster.
            _ if row.has(Flag::Admin) => return Err(EvalError::NotAllowed.into()),
            _ => {
                // PUBSUB may have to ask a peer, as in `publish_later`.
                let asks =
                    matches!(command, NodeCommand::Pubsub(_)) && caller.shared.remote_listeners.has_partial_counts();
                if asks {
                    self.running.begin_long_work()?;
                }
                let mut session = Session::new(caller.client.clone(), false);
                session.protocol = reply.protocol();
                session.database = self.running.database;
                let mark = reply.len();
                let mut context = CommandContext { shared: &caller.shared, session: &mut session, reply };
                if command == NodeCommand::Info {
                    commands::info_at_once(args, &mut context);
                } else if asks {
                    let answering = commands::run_barrier(command, args, &mut context);
                    let _ = tokio::runtime::Handle::current().block_on(answering);
                } else if commands::run_barrier(command, args, &mut context).now_or_never().is_none() {
                    reply.truncate(mark);
                    return Err(EvalError::NotAllowed.into());
                }
            }
        }
        Ok(())
    }
}

impl<E: Into<WireError>> From<E> for NotRun {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

impl From<Interruption> for NotRun {
    fn from(interruption: Interruption) -> Self {
        Self::Interrupted(interruption)
    }
}
