//! SCRIPT: this node's cache of scripts, which `script_sharing.rs` joins with those of the other nodes. EVAL and
//! EVALSHA are not here; they run on a group's leader.

use std::sync::Arc;

use kvorum_command::{FunctionError, ScriptCommand, WireError};
use kvorum_protocol::{Args, Reply};
use kvorum_script::Origin;

use crate::commands::context::CommandContext;
use crate::commands::keyspace::is_flush_mode;
use crate::commands::peer_questions::{Question, ask_all};
use crate::commands::scripts::script_sharing;
use crate::scripts::ScriptKind;
use crate::shared::Shared;

pub async fn run(command: ScriptCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let shared = context.shared;
    let reply = &mut *context.reply;
    let result = match command {
        ScriptCommand::Load => load(&args[2], shared, reply).await,
        ScriptCommand::Exists => {
            let shas: Vec<&[u8]> = args.iter().skip(2).collect();
            if !shared.config.cluster_enabled {
                script_sharing::fetch(&shas, shared).await;
            }
            reply.array(shas.len());
            shas.iter().for_each(|sha| reply.integer(shared.scripts.get(sha).is_some().into()));
            Ok(())
        }
        ScriptCommand::Flush if is_flush_mode(&args.behind(2)) => {
            script_sharing::flush(shared).await;
            reply.ok();
            Ok(())
        }
        ScriptCommand::Flush => Err(FunctionError::ScriptFlushMode.into()),
        ScriptCommand::Kill => kill(ScriptKind::Script, shared, reply).await,
        ScriptCommand::Debug => debug(&args[2], reply),
        ScriptCommand::Show => show(&args[2], shared, reply).await,
    };
    if let Err(error) = result {
        error.reply(reply);
    }
}

/// SCRIPT KILL and FUNCTION KILL. Unlike Redis they also stop a script that has written, since it keeps nothing.
pub async fn kill(kind: ScriptKind, shared: &Shared, reply: &mut Reply) -> Result<(), WireError> {
    let here = shared.running_scripts.kill(kind);
    let elsewhere = ask_all::<bool>(&shared.local, &Question::KillScripts(kind)).await;
    if !here && !elsewhere.contains(&true) {
        return Err(FunctionError::NotBusy.into());
    }
    reply.ok();
    Ok(())
}

/// Runs work that compiles Lua off the workers, as one of the node's few long computations.
pub async fn compile<T: Send + 'static>(
    shared: &Arc<Shared>,
    work: impl FnOnce(&Shared) -> T + Send + 'static,
) -> Result<T, WireError> {
    let permit = shared.computing.clone().acquire_owned().await.map_err(|_| FunctionError::Interrupted)?;
    let shared = shared.clone();
    let done = kvorum_raft::blocking(move || {
        let _permit = permit;
        work(&shared)
    });
    done.await.map_err(|_| FunctionError::Interrupted.into())
}

async fn load(source: &[u8], shared: &Arc<Shared>, reply: &mut Reply) -> Result<(), WireError> {
    let source = source.to_vec();
    match compile(shared, move |shared| shared.scripts.load(&source, Origin::ScriptLoad)).await? {
        Ok(script) => {
            script_sharing::spread(&script, shared).await;
            reply.bulk(script.sha().as_bytes());
        }
        Err(error) => error.reply(reply),
    }
    Ok(())
}

async fn show(sha: &[u8], shared: &Arc<Shared>, reply: &mut Reply) -> Result<(), WireError> {
    if !shared.config.cluster_enabled {
        script_sharing::fetch(&[sha], shared).await;
    }
    reply.bulk(shared.scripts.get(sha).ok_or(FunctionError::NoScriptToShow)?.source());
    Ok(())
}

fn debug(mode: &[u8], reply: &mut Reply) -> Result<(), WireError> {
    let is = |name: &[u8]| mode.eq_ignore_ascii_case(name);
    if !is(b"no") {
        return Err(if is(b"yes") || is(b"sync") { FunctionError::NoDebugger } else { FunctionError::DebugMode }.into());
    }
    reply.ok();
    Ok(())
}
