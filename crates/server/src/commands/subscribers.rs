//! Counts and lists the subscribers of the whole cluster, for PUBLISH and PUBSUB.
//!
//! A node normally reads its copies of its peers' counts (`server/pubsub/feeds/counts.rs`). § If it has had no memory
//! for all of a peer's names, it asks that peer each time. Its copy stands in only if the peer does not answer.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_command::{Audience, ChannelKind, SubscriptionKind, WireError};
use kvorum_topology::NodeId;

use crate::commands::peer_questions::{PIECE_BYTES_MAX, Question, ask, peers};
use crate::pubsub::Messaging;

/// A name that a peer lists takes about this much beside its bytes, and is then copied into a reply.
const LISTED_NAME_BYTES: usize = 64;

/// The channel's audience on the other nodes.
pub async fn count_elsewhere(
    messaging: &Messaging<'_>,
    audience: Audience,
    kind: ChannelKind,
    channel: &[u8],
) -> usize {
    let (count, partial) = messaging.remote_listeners.count(audience, kind, channel);
    if partial.is_empty() {
        return count;
    }
    let question = &Question::Audience { audience, kind, channel: Bytes::copy_from_slice(channel) };
    let responsive = peers(messaging.local);
    let asked = partial.into_iter().filter(|(node, _)| responsive.contains(node));
    let answers =
        asked.map(|(node, copied)| async move { Some((ask::<usize>(messaging.local, node, question).await?, copied)) });
    let answers = Box::pin(join_all(answers)).await;
    answers.into_iter().flatten().fold(count, |count, (exact, copied)| (count - copied).saturating_add(exact))
}

/// The names with subscribers on any node, each once; with a `pattern`, those that match it.
pub async fn names_everywhere(
    messaging: &Messaging<'_>,
    kind: SubscriptionKind,
    pattern: Option<&[u8]>,
) -> Result<BTreeSet<Arc<[u8]>>, WireError> {
    let mut names = messaging.subscriptions.names(kind, pattern)?;
    let partial = messaging.remote_listeners.partial_origins();
    if !partial.is_empty() {
        for node in peers(messaging.local).into_iter().filter(|node| partial.contains(node)) {
            Box::pin(add_names_of(node, kind, pattern, &mut names, messaging)).await?;
        }
    }
    Ok(names)
}

/// The answer to [`Question::Names`]. `None` if the question is damaged, or its pattern takes too long.
pub fn names_here(
    messaging: &Messaging<'_>,
    kind: u8,
    pattern: Option<&[u8]>,
    after: Option<&[u8]>,
) -> Option<Vec<Bytes>> {
    let kind = *SubscriptionKind::ALL.get(usize::from(kind))?;
    messaging.subscriptions.own_names(kind, pattern, after, PIECE_BYTES_MAX).ok()
}

async fn add_names_of(
    node: NodeId,
    kind: SubscriptionKind,
    pattern: Option<&[u8]>,
    names: &mut BTreeSet<Arc<[u8]>>,
    messaging: &Messaging<'_>,
) -> Result<(), WireError> {
    let mut after = None;
    let mut bytes = 0;
    loop {
        let question = Question::Names { kind: kind as u8, pattern: pattern.map(Bytes::copy_from_slice), after };
        let page: Vec<Bytes> = ask(messaging.local, node, &question).await.unwrap_or_default();
        let Some(last) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        bytes += page.iter().map(|name| LISTED_NAME_BYTES + name.len()).sum::<usize>();
        // § These names did not fit before. One page is as small as the other buffers that need no reservation.
        if bytes > PIECE_BYTES_MAX && bytes > messaging.clients.budget.pool.spare_bytes() / 2 {
            return Err(WireError::NoMemoryLeft);
        }
        names.extend(page.iter().map(|name| Arc::from(&name[..])));
    }
}
