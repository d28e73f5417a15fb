//! FUNCTION: the subcommands that change the cluster's libraries. Those that only read are in `function_reports.rs`.
//!
//! This node runs a library's code to learn its functions, and the meta group decides whether the result fits in with
//! the other libraries.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{FunctionCommand, FunctionError, WireError, open_libraries};
use kvorum_control::plane::LibraryFailure;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::{Boottime, ProcessorTime};
use kvorum_script::{ScriptError, Stop};
use kvorum_topology::{LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX, LibraryEdit, LibraryRefusal, Repeat, StoredLibrary};

use crate::commands::context::CommandContext;
use crate::commands::keyspace::is_flush_mode;
use crate::commands::peer_questions::{Question, ask_all};
use crate::commands::scripts::{function_reports, script};
use crate::scripts::{RunningFunction, ScriptKind, to_stored};
use crate::shared::Shared;

/// How long a library's code may take to register its functions; Redis's limit.
const LOAD_TIME_MAX: Duration = Duration::from_millis(500);
/// Added to that for each byte of the source, because the time includes compiling.
const LOAD_TIME_PER_BYTE: Duration = Duration::from_micros(2);
/// How long a change waits behind other clients' changes.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);

/// An error reply.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Function(#[from] FunctionError),
    #[error(transparent)]
    Script(#[from] ScriptError),
}

pub async fn run(command: FunctionCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    if let Err(failure) = answer(command, args, context.shared, context.reply).await {
        context.reply.error(&failure.to_string());
    }
}

async fn answer(
    command: FunctionCommand,
    args: &Args<'_>,
    shared: &Arc<Shared>,
    reply: &mut Reply,
) -> Result<(), Failure> {
    let libraries = || shared.local.control.settings.libraries();
    let is_change = matches!(
        command,
        FunctionCommand::Load | FunctionCommand::Delete | FunctionCommand::Flush | FunctionCommand::Restore
    );
    let is_read_only = shared.local.control.replicas.newest_topology().is_read_only();
    if is_change && (is_read_only || shared.local.control.settings.follow_status().await.is_some()) {
        return Err(WireError::Following.into());
    }
    match command {
        FunctionCommand::Load => reply.bulk(load(args, shared).await?.as_bytes()),
        FunctionCommand::Delete => delete(&args[2], shared).await.map(|()| reply.ok())?,
        FunctionCommand::Flush => flush(args, shared).await.map(|()| reply.ok())?,
        FunctionCommand::Restore => restore(args, shared).await.map(|()| reply.ok())?,
        FunctionCommand::List => function_reports::list(args, &*libraries().await, reply)?,
        FunctionCommand::Dump => function_reports::dump(&*libraries().await, reply),
        FunctionCommand::Stats => function_reports::stats(&*libraries().await, oldest_running(shared).await, reply),
        FunctionCommand::Kill => script::kill(ScriptKind::Function, shared, reply).await?,
    }
    Ok(())
}

/// Makes these the cluster's only libraries, on behalf of a followed Redis. False if that has to be tried again.
pub async fn reset_libraries(sources: Vec<Vec<u8>>, shared: &Arc<Shared>) -> Result<bool, String> {
    let Ok(added) = script::compile(shared, move |shared| register(&sources, shared)).await else { return Ok(false) };
    match change(LibraryEdit::Reset(added.map_err(|error| error.to_string())?), shared).await {
        Ok(()) => Ok(true),
        Err(Failure::Function(FunctionError::NoQuorum(_) | FunctionError::Unknown(_))) => Ok(false),
        Err(error) => Err(error.to_string()),
    }
}

async fn oldest_running(shared: &Shared) -> Option<RunningFunction> {
    let elsewhere = ask_all::<Option<RunningFunction>>(&shared.local, &Question::RunningFunction).await;
    elsewhere.into_iter().flatten().chain(shared.running_scripts.oldest_function()).max_by_key(|run| run.duration)
}

/// Returns the library's name.
async fn load(args: &Args<'_>, shared: &Arc<Shared>) -> Result<String, Failure> {
    let source = &args[args.len() - 1];
    let mut options = args.iter().skip(2).take(args.len() - 3);
    if let Some(option) = options.find(|option| !option.eq_ignore_ascii_case(b"replace")) {
        return Err(FunctionError::LoadOption(WireError::echo(option)).into());
    }
    let source = admit(source, shared)?;
    let added = script::compile(shared, move |shared| register(&[source], shared)).await??;
    let name = added[0].name.clone();
    change(if args.len() > 3 { LibraryEdit::Replace(added) } else { LibraryEdit::Add(added) }, shared).await?;
    Ok(name)
}

async fn delete(name: &[u8], shared: &Shared) -> Result<(), Failure> {
    let name = str::from_utf8(name).ok().filter(|name| name.len() <= LIBRARIES_BYTES_MAX);
    change(LibraryEdit::Delete(name.ok_or(FunctionError::LibraryNotFound)?.to_owned()), shared).await
}

async fn flush(args: &Args<'_>, shared: &Shared) -> Result<(), Failure> {
    if args.len() > 3 {
        return Err(WireError::subcommand_or_arity("FUNCTION", &args[1]).into());
    }
    if !is_flush_mode(&args.behind(2)) {
        return Err(FunctionError::FlushMode.into());
    }
    change(LibraryEdit::Reset(Vec::new()), shared).await
}

async fn restore(args: &Args<'_>, shared: &Arc<Shared>) -> Result<(), Failure> {
    if args.len() > 4 {
        return Err(WireError::subcommand_or_arity("FUNCTION", &args[1]).into());
    }
    let edit = match args.get(3).unwrap_or(b"append") {
        policy if policy.eq_ignore_ascii_case(b"append") => LibraryEdit::Add,
        policy if policy.eq_ignore_ascii_case(b"replace") => LibraryEdit::Replace,
        policy if policy.eq_ignore_ascii_case(b"flush") => LibraryEdit::Reset,
        _ => return Err(FunctionError::RestorePolicy.into()),
    };
    let payload = admit(&args[2], shared)?;
    let added = script::compile(shared, move |shared| {
        register(&open_libraries(&payload, LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX)?, shared)
    });
    match change(edit(added.await??), shared).await {
        Err(Failure::Function(FunctionError::LibraryExists(name))) => {
            Err(FunctionError::RestoredLibraryExists(name).into())
        }
        result => result,
    }
}

/// A copy of a source or a payload, unless it is too large or the node refuses writes for lack of memory.
fn admit(bytes: &[u8], shared: &Shared) -> Result<Vec<u8>, Failure> {
    if bytes.len() > LIBRARIES_BYTES_MAX {
        return Err(FunctionError::TooLarge(LIBRARIES_BYTES_MAX).into());
    }
    if shared.local.lacks_memory(bytes.len() as u64) {
        return Err(WireError::OutOfMemory.into());
    }
    Ok(bytes.to_vec())
}

/// Runs each library's code. Blocks.
fn register(sources: &[Vec<u8>], shared: &Shared) -> Result<Vec<StoredLibrary>, Failure> {
    let (limits, _reservation) = shared.scripts.reserve_heap(shared.parameters.tunables().script_memory_limit);
    let mut libraries = Vec::new();
    let mut bytes = 0;
    for source in sources {
        let time_max = LOAD_TIME_MAX + LOAD_TIME_PER_BYTE * u32::try_from(source.len()).unwrap_or(u32::MAX);
        let time = ProcessorTime::start();
        let mut poll = || if time.has_reached(time_max, Boottime::now()) { Err(Stop::TimeLimit) } else { Ok(()) };
        let library = to_stored(&*shared.scripts.load_library(source, limits, &mut poll)?);
        // § Checked here as well as at apply, because the change itself has to fit into the meta group's log.
        bytes += library.bytes();
        if bytes > LIBRARIES_BYTES_MAX {
            return Err(FunctionError::TooLarge(LIBRARIES_BYTES_MAX).into());
        }
        libraries.push(library);
    }
    Ok(libraries)
}

async fn change(edit: LibraryEdit, shared: &Shared) -> Result<(), Failure> {
    let turn = tokio::time::timeout(TURN_WAIT_MAX, shared.functions.changing.acquire()).await;
    let _turn = turn.map_err(|_| FunctionError::TooManyChanges)?;
    let repeat = if shared.config.cluster_enabled { Repeat::OncePerNode } else { Repeat::Refused };
    let Err(failure) = shared.local.control.settings.change_libraries(edit, repeat).await else { return Ok(()) };
    let error = match failure {
        LibraryFailure::NoQuorum(reason) => FunctionError::NoQuorum(reason),
        LibraryFailure::Unknown(reason) => FunctionError::Unknown(reason),
        LibraryFailure::Refused(LibraryRefusal::LibraryExists(name)) => FunctionError::LibraryExists(name),
        LibraryFailure::Refused(LibraryRefusal::FunctionExists(name)) => FunctionError::FunctionExists(name),
        LibraryFailure::Refused(LibraryRefusal::NotFound) => FunctionError::LibraryNotFound,
        LibraryFailure::Refused(LibraryRefusal::TooLarge) => FunctionError::TooLarge(LIBRARIES_BYTES_MAX),
        LibraryFailure::Refused(LibraryRefusal::TooMany) => FunctionError::TooMany(LIBRARY_COUNT_MAX),
    };
    Err(error.into())
}
