//! Finds the clients that CLIENT LIST, KILL and UNBLOCK refer to: this node's clients, and with `--cluster-enabled no`
//! those of every reachable node in that mode.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::NodeId;
use serde::{Deserialize, Serialize};

use crate::clients::{Client, ClientFilter, Signal, Unblocked, node_of_client};
use crate::commands::clients::selection::Selection;
use crate::commands::peer_questions;
use crate::commands::peer_questions::{PIECE_BYTES_MAX, Question, ask};
use crate::local_node::LocalNode;
use crate::shared::Diagnostics;

/// A longer list of ids is not sent to the peers. They list all clients, and this node picks.
const IDS_SENT_MAX: usize = 1024;

/// Lines of CLIENT LIST with their ids, ascending.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ClientPage {
    lines: Vec<(u64, Bytes)>,
    has_more: bool,
}

/// The lines of CLIENT LIST, by ascending id.
pub async fn list(selection: &Selection, diagnostics: &Diagnostics<'_>) -> Vec<(u64, Bytes)> {
    let filter = &selection.filter;
    let sent = ClientFilter { ids: filter.ids.clone().filter(|ids| ids.len() <= IDS_SENT_MAX), ..filter.clone() };
    let of_peers =
        join_all(peers_for(&sent, diagnostics.local).into_iter().map(|node| list_at(node, &sent, diagnostics.local)))
            .await;
    let is_wanted = |(id, _): &(u64, Bytes)| filter.ids.as_ref().is_none_or(|ids| ids.contains(id));
    let mut lines: Vec<(u64, Bytes)> = of_peers.into_iter().flatten().filter(is_wanted).collect();
    lines.extend(
        diagnostics.clients.select(filter).iter().map(|client| (client.id, line_of(client, diagnostics).into())),
    );
    lines.sort_unstable_by_key(|(id, _)| *id);
    lines.retain(|(id, line)| selection.accepts(*id, line));
    lines
}

/// Returns how many clients were killed.
pub async fn kill(mut filter: ClientFilter, diagnostics: &Diagnostics<'_>) -> usize {
    let Some(ids) = filter.ids.take() else { return kill_in_one_round(filter, diagnostics).await };
    let mut count = 0;
    for ids in Vec::from_iter(ids).chunks(IDS_SENT_MAX) {
        let ids = Some(ids.iter().copied().collect_tree());
        count += kill_in_one_round(ClientFilter { ids, ..filter.clone() }, diagnostics).await;
    }
    count
}

async fn kill_in_one_round(filter: ClientFilter, diagnostics: &Diagnostics<'_>) -> usize {
    let here = kill_here(&filter, diagnostics);
    let peers = peers_for(&filter, diagnostics.local);
    let question = Question::KillClients(filter);
    let counts = join_all(peers.into_iter().map(|node| ask::<usize>(diagnostics.local, node, &question))).await;
    counts.into_iter().flatten().fold(here, usize::saturating_add)
}

/// False if the client is not blocked, or its node does not answer.
pub async fn unblock(id: u64, how: Unblocked, diagnostics: &Diagnostics<'_>) -> bool {
    match peers_for(&with_id(id), diagnostics.local).first() {
        Some(node) => ask(diagnostics.local, *node, &Question::UnblockClient { id, how }).await.unwrap_or(false),
        None => unblock_here(id, how, diagnostics),
    }
}

pub fn line_of(client: &Client, diagnostics: &Diagnostics<'_>) -> Vec<u8> {
    let mut line = client.describe(diagnostics.stats.name(client.last_command()));
    line.push(b'\n');
    line
}

pub fn page(filter: &ClientFilter, after: u64, diagnostics: &Diagnostics<'_>) -> ClientPage {
    let mut page = ClientPage::default();
    let mut bytes = 0;
    for client in diagnostics.clients.select(filter).iter().filter(|client| client.id > after) {
        if bytes > PIECE_BYTES_MAX {
            page.has_more = true;
            break;
        }
        let line = line_of(client, diagnostics);
        bytes += line.len();
        page.lines.push((client.id, line.into()));
    }
    page
}

pub fn kill_here(filter: &ClientFilter, diagnostics: &Diagnostics<'_>) -> usize {
    let victims = diagnostics.clients.select(filter);
    victims.iter().for_each(|victim| victim.send(Signal::Kill));
    victims.len()
}

pub fn unblock_here(id: u64, how: Unblocked, diagnostics: &Diagnostics<'_>) -> bool {
    diagnostics.clients.select(&with_id(id)).iter().any(|client| client.unblock(how))
}

async fn list_at(node: NodeId, filter: &ClientFilter, local: &LocalNode) -> Vec<(u64, Bytes)> {
    let mut lines: Vec<(u64, Bytes)> = Vec::new();
    loop {
        let question = Question::ListClients { filter: filter.clone(), after: lines.last().map_or(0, |(id, _)| *id) };
        let page: ClientPage = ask(local, node, &question).await.unwrap_or_default();
        lines.extend(page.lines);
        if !page.has_more {
            return lines;
        }
    }
}

/// The peers that may have clients which the filter covers.
fn peers_for(filter: &ClientFilter, local: &LocalNode) -> Vec<NodeId> {
    let mut peers = peer_questions::peers(local);
    if let Some(ids) = &filter.ids {
        let named: BTreeSet<NodeId> = ids.iter().filter_map(|id| node_of_client(*id, local)).collect_tree();
        peers.retain(|node| named.contains(node));
    }
    peers
}

fn with_id(id: u64) -> ClientFilter {
    ClientFilter { ids: Some([id].into()), ..ClientFilter::default() }
}
