//! Puts questions to the leaders of several groups at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::join_all;
use kvorum_protocol::OwnedArgs;
use kvorum_topology::{GroupId, NodeId};
use serde::de::DeserializeOwned;

use crate::forward::{Attempt, Deadline, Purpose};
use crate::per_group::ask_leader::ask_leader;
use crate::per_group::executor::Executor;
use crate::per_group::question::{Question, decode_answer};
use crate::session::Session;

/// Questions that are asked one after another. A channel carries one call at a time, so the groups that another
/// node leads share a lane. Every other group has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Node(NodeId),
    Group(GroupId),
}

/// Asks one group a question that changes no key. `None` if no answer has come within `wait`.
pub async fn ask_once<T: DeserializeOwned>(
    executor: &Executor<'_>,
    session: &mut Session,
    group: GroupId,
    question: Question<'_>,
    wait: Duration,
) -> Option<T> {
    let words = question.words(&[]);
    let deadline = Deadline::default();
    match tokio::time::timeout(wait, ask_leader(executor, session, group, &words.args(), Purpose::Status, deadline))
        .await
    {
        Ok(Attempt::Done(reply)) => decode_answer(&reply).ok(),
        Ok(Attempt::NotDone | Attempt::Unknown) | Err(_) => None,
    }
}

/// Makes one attempt for each question. The outcomes are in no particular order.
pub async fn ask_each(
    executor: &Executor<'_>,
    session: &mut Session,
    questions: Vec<(GroupId, OwnedArgs)>,
    is_write: bool,
    deadline: Deadline,
) -> Vec<(GroupId, Attempt<BytesMut>)> {
    let purpose = move |group| if is_write { Purpose::Write(group) } else { Purpose::Read };
    if let [(group, words)] = &questions[..] {
        return vec![(*group, ask_leader(executor, session, *group, &words.args(), purpose(*group), deadline).await)];
    }
    // § As after any forwarded call, a later read at a replica must be no older than these answers.
    session.last_forwarded = None;
    let mut lanes = BTreeMap::<Lane, Vec<_>>::new();
    for (group, words) in questions {
        let node = executor
            .local
            .control
            .routes
            .leader_of_group(group)
            .filter(|node| *node != executor.local.control.replicas.node());
        lanes.entry(node.map_or(Lane::Group(group), Lane::Node)).or_default().push((group, words));
    }
    let asking = lanes.into_iter().map(|(lane, questions)| {
        let mut borrowed = lane.borrow_from(session);
        async move {
            let mut outcomes = Vec::new();
            for (group, words) in questions {
                outcomes.push((
                    group,
                    ask_leader(executor, &mut borrowed, group, &words.args(), purpose(group), deadline).await,
                ));
            }
            (lane, borrowed, outcomes)
        }
    });
    let mut all = Vec::new();
    for (lane, borrowed, outcomes) in join_all(asking).await {
        lane.give_back(borrowed, session);
        all.extend(outcomes);
    }
    all
}

impl Lane {
    /// A session with the client's settings, which takes over the lane's channel.
    fn borrow_from(self, session: &mut Session) -> Session {
        let mut borrowed = Session::new(session.client.clone(), false);
        borrowed.protocol = session.protocol;
        borrowed.database = session.database;
        (borrowed.tracking, borrowed.written) = (session.tracking, session.written.clone());
        borrowed.users_version = session.users_version;
        borrowed.channels.extend(session.channels.extract_if(.., |(node, _)| self == Self::Node(*node)));
        borrowed
    }

    /// § A channel that was opened to another node, because a leader has changed, is closed. The session may have one
    /// to that node already, and its watches depend on that one.
    fn give_back(self, borrowed: Session, session: &mut Session) {
        session.channels.extend(borrowed.channels.into_iter().filter(|(node, _)| self == Self::Node(*node)));
        for (group, entry) in borrowed.written {
            if let Some(entry) = entry.filter(|entry| session.answered_by(group) < Some(*entry)) {
                session.note_answer(group, entry);
            }
        }
    }
}
