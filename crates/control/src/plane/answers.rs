//! Answers the questions of peers, other than Raft's, by handing each to the part that it concerns.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_group::answer_read_index;
use kvorum_raft::Ask;
use kvorum_runtime::clock::ClockOffset;
use kvorum_runtime::task::Spawn;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::plane::parts::ControlPlane;
use crate::plane::peers::Question;

/// Limit on the questions that are answered concurrently. Further ones are dropped, and their senders retry.
const ANSWERED_AT_ONCE: usize = 64;
/// Each follower of each group that is led here asks for one read index at a time.
const READ_INDEXES_AT_ONCE: usize = 4096;
/// A command that covers all nodes makes one question for each other proxy.
const PROXY_QUESTIONS_AT_ONCE: usize = 1024;

/// Answers peers' questions until the channel closes. They are answered concurrently, since most wait for a commit.
pub async fn answer_questions(control: Arc<ControlPlane>, mut questions: mpsc::Receiver<Question>) {
    // Moves have their own limit, so that their many steps cannot crowd out the questions that decide their outcome.
    let mut steps = JoinSet::new();
    let mut reads = JoinSet::new();
    let mut others = JoinSet::new();
    // Proxies' questions also have their own limit, because the number of proxies grows with the applications.
    let mut for_proxies = JoinSet::new();
    while let Some(question) = questions.recv().await {
        let Some(kind) = Ask::of_number(question.kind) else {
            question.reply.send(&encode(&Err::<(), String>(format!("unknown question {}", question.kind))));
            continue;
        };
        if kind == Ask::Server {
            control.peers.offer_server_question(question);
            continue;
        }
        let (answering, count_max) = match kind {
            Ask::Move | Ask::OffsetMove | Ask::MovePart | Ask::Stream => (&mut steps, ANSWERED_AT_ONCE),
            Ask::ReadIndex | Ask::Supply => (&mut reads, READ_INDEXES_AT_ONCE),
            Ask::Topology | Ask::Relay | Ask::SharesPassword | Ask::SourceMaster => {
                (&mut for_proxies, PROXY_QUESTIONS_AT_ONCE)
            }
            _ => (&mut others, ANSWERED_AT_ONCE),
        };
        while answering.try_join_next().is_some() {}
        if answering.len() < count_max {
            let control = control.clone();
            answering.start(async move { question.reply.send(&answer(&control, kind, &question.body).await) });
        }
    }
}

async fn answer(control: &Arc<ControlPlane>, kind: Ask, body: &Bytes) -> Vec<u8> {
    match kind {
        Ask::Transfer => encode(&control.moves.answer_transfer(body).await),
        Ask::Propose => encode(&control.meta.answer_proposal(body).await),
        Ask::ProposePart => encode(&control.meta.answer_proposal_part(body).await),
        Ask::Commit => encode(&control.members.answer_commit(body).await),
        Ask::Join => encode(&control.members.answer_join(body).await.map_err(|failure| failure.to_string())),
        Ask::RolledBack => encode(&control.members.hear_of_rollback(body)),
        Ask::Acknowledged => encode(&control.members.acknowledged(body)),
        Ask::HasKey => encode(&Ok::<_, String>(control.peers.key_state().key().is_some())),
        Ask::RulesAcrossSlots => encode(&control.members.rules_across_slots_here().await),
        Ask::Survey => encode(&control.members.replica_reports()),
        Ask::Config => encode(&control.settings.answer_config(body).await),
        Ask::Memory => encode(&control.reports.own_memory()),
        Ask::Condition => encode(&control.reports.own_condition()),
        Ask::SpreadSizes => encode(&control.reports.own_spread_sizes().await),
        Ask::FileTroubles => encode(&control.reports.own_file_troubles()),
        Ask::FarPeer => encode(&control.reports.own_far_peer()),
        Ask::EarlyFills => encode(&control.replicas.parameters().asks_for_early_fills()),
        Ask::CacheUse => encode(&control.reports.own_cache_report()),
        Ask::Evictions => encode(&control.reports.own_evictions()),
        Ask::MapReload => {
            if let Ok(client) = postcard::from_bytes(body) {
                control.peers.hear_map_reload(client);
            }
            Vec::new()
        }
        Ask::ReplicaCountMax => encode(&control.replicas.replica_count_max()),
        Ask::Comeback => encode(&control.members.time_since_comeback()),
        Ask::History => encode(&*control.replicas.space().history_seconds.lock()),
        Ask::LedGroups => control.reports.encoded_led_groups().await,
        Ask::Move => control.moves.answer_move(ClockOffset::NONE, body).await,
        Ask::OffsetMove => control.moves.answer_offset_move(body).await,
        Ask::MovePart => encode(&control.moves.take_part(body)),
        Ask::MemoryReport => control.reports.hear_memory(body).await,
        Ask::ReadIndex => answer_read_index(body, |group| control.replicas.group(group)).await,
        Ask::SlotLoads => control.reports.encoded_slot_loads().await,
        Ask::SlotRates => control.reports.encoded_slot_rates(),
        Ask::Topology => encode(&control.proxy.answer_topology(body)),
        Ask::Relay => encode(&control.peers.pass_question_on(body).await),
        Ask::SharesPassword => encode(&(postcard::from_bytes(body) == Ok(control.peers.transport().password_digest()))),
        Ask::ChangeFollowing => encode(&control.settings.change_following_here(body).await),
        Ask::FollowStatus => encode(&control.settings.follow_status_here()),
        Ask::Stream => encode(&control.settings.answer_stream(body).await),
        Ask::StreamReport => encode(&control.settings.own_stream_report()),
        Ask::Supply => encode(&Box::pin(control.supply.answer_peer(body)).await),
        Ask::PairReport => control.settings.encoded_pair_reports(),
        Ask::StandbyLag => encode(&postcard::from_bytes(body).map(|ms| control.settings.note_standby_lag(ms)).ok()),
        Ask::SourceMaster => encode(&control.settings.source_master_report()),
        Ask::OldSourceTroubles => encode(&control.settings.old_source_report()),
        Ask::Server => unreachable!("the server layer answers it"),
    }
}

fn encode<T: Serialize>(answer: &T) -> Vec<u8> {
    postcard::to_vec(answer).expect("a text encodes")
}
