//! Answers the other nodes' questions (`peer_questions.rs`).

use std::sync::Arc;

use kvorum_runtime::task::Spawn;
use tokio::task::JoinSet;

use crate::commands::clients::{client_search, cluster_pause};
use crate::commands::info::traffic;
use crate::commands::peer_questions::{Question, encode};
use crate::commands::scripts::script_sharing;
use crate::commands::subscribers::names_here;
use crate::shared::Shared;

/// Scripts that are being loaded for peers. A script beyond that is fetched when it is first used here.
const LOADS_AT_ONCE: usize = 64;
/// Questions about hot and large keys that are being answered. A further one gets no answer.
const SURVEYS_AT_ONCE: usize = 64;
/// Requests to copy the cluster's pause that are under way. A further one is left to the regular copy.
const COPIES_AT_ONCE: usize = 64;

/// Runs until aborted. A question that is dropped tells its asker that there will be no answer.
pub async fn answer_peers(shared: Arc<Shared>) {
    let mut questions = shared.local.control.peers.server_questions();
    let diagnostics = shared.diagnostics();
    let mut loads = JoinSet::new();
    let mut surveys = JoinSet::new();
    let mut copies = JoinSet::new();
    let flushes = &shared.script_flushes;
    let scripts = &shared.scripts;
    let pubsub = &shared.pubsub;
    while let Some(asked) = questions.recv().await {
        let Ok(question) = postcard::from_bytes(&asked.body) else { continue };
        let answer = match question {
            // The ids of a node in cluster mode are not unique, so its clients stay its own.
            Question::ListClients { .. } | Question::KillClients(_) | Question::UnblockClient { .. }
                if shared.config.cluster_enabled =>
            {
                continue;
            }
            Question::ListClients { filter, after } => encode(&client_search::page(&filter, after, &diagnostics)),
            Question::KillClients(filter) => encode(&client_search::kill_here(&filter, &diagnostics)),
            Question::UnblockClient { id, how } => encode(&client_search::unblock_here(id, how, &diagnostics)),
            Question::KillScripts(kind) => encode(&shared.running_scripts.kill(kind)),
            Question::Traffic => encode(&traffic::traffic_here(&diagnostics)),
            Question::Commits => encode(&traffic::details_here(&diagnostics)),
            Question::Audience { audience, kind, channel } => encode(&pubsub.own_count(audience, kind, &channel)),
            Question::Names { kind, pattern, after } => {
                encode(&names_here(&shared.messaging(), kind, pattern.as_deref(), after.as_deref()).unwrap_or_default())
            }
            Question::RunningFunction => encode(&shared.running_scripts.oldest_function()),
            Question::SentinelPort { name } => {
                encode(&shared.config.announced_sentinel_port().filter(|_| name == shared.config.sentinel_name))
            }
            Question::UpdateUsers => {
                shared.access().update_users();
                Vec::new()
            }
            Question::FlushScripts(stamp) => {
                flushes.follow(stamp, scripts);
                Vec::new()
            }
            Question::LoadScript { flushed, holder, start } => {
                flushes.catch_up(flushed, scripts);
                while loads.try_join_next().is_some() {}
                if loads.len() < LOADS_AT_ONCE {
                    let flush_count = scripts.flush_count();
                    let shared = shared.clone();
                    loads.start(async move {
                        script_sharing::copy(start, holder, flush_count, &shared).await;
                        asked.reply.send(&encode(&shared.script_flushes.latest()));
                    });
                }
                continue;
            }
            Question::Keys(survey) => {
                while surveys.try_join_next().is_some() {}
                if surveys.len() < SURVEYS_AT_ONCE {
                    let shared = shared.clone();
                    let send = move |answer: Vec<u8>| asked.reply.send(&answer);
                    surveys.start(async move { survey.answer(&shared.diagnostics()).await.map(send) });
                }
                continue;
            }
            Question::Pause => encode(&cluster_pause::pause_as_leader(&shared.local)),
            Question::CopyPause => {
                while copies.try_join_next().is_some() {}
                if copies.len() < COPIES_AT_ONCE {
                    let shared = shared.clone();
                    copies.start(async move {
                        cluster_pause::copy_pause(&shared).await;
                        asked.reply.send(&[]);
                    });
                }
                continue;
            }
            Question::FindScripts { flushed, mut shas } => {
                flushes.catch_up(flushed, scripts);
                shas.retain(|sha| scripts.get(sha.as_bytes()).is_some());
                encode(&(flushes.latest(), shas))
            }
            Question::ReadScriptStart { sha } => {
                encode(&scripts.get(sha.as_bytes()).map(|script| script_sharing::start_of(&script, &shared)))
            }
            Question::ReadScript { sha, offset } => {
                encode(&scripts.get(sha.as_bytes()).map(|script| script_sharing::piece_of(&script, offset)))
            }
        };
        asked.reply.send(&answer);
    }
}
