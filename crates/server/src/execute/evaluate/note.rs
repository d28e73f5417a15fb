//! What a leader logs of forwarded transactions and scripts, so that their answers can be recovered
//! (`group/outcomes/`).
//!
//! The marker's note is a [`Note`], encoded by postcard. Statistics are left out.

use bytes::Bytes;
use kvorum_group::{CallId, OUTCOME_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::execute::evaluate::request::{Answer, Message, Piece};
use crate::pubsub::MessageId;

/// Generic, so that the leader can encode answers that it only borrows.
#[derive(Debug, Serialize, Deserialize)]
pub enum Note<A = Logged> {
    /// So many transactions were not evaluated. Every replica builds the replies of their commands.
    Planned(usize),
    Evaluated(Vec<A>),
}

/// An answer's pieces, the messages that its leader publishes, and those that its connection publishes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Logged(Vec<Piece>, Vec<Message>, Vec<Message>);

impl Note {
    pub fn of_planned(count: usize) -> Bytes {
        postcard::to_vec(&Self::Planned(count)).expect("a number encodes").into()
    }

    /// `None` if the answers are too large.
    pub fn of_evaluated(answers: &[Answer]) -> Option<Bytes> {
        let parts = answers.iter().map(|answer| (&answer.pieces, &answer.handed_over, &answer.messages));
        let note = Note::Evaluated(parts.collect());
        let bytes = postcard::serialized_size(&note).ok()?;
        let mut buffer = (bytes <= OUTCOME_BYTES_MAX).then(|| Vec::with_capacity(bytes))?;
        postcard::to_extend(&note, &mut buffer).ok()?;
        Some(buffer.into())
    }
}

/// § The leader may have died before it published its messages, so the connection publishes them under the same ids.
pub fn answers_of(logged: Vec<Logged>, call: CallId) -> Vec<Answer> {
    let mut places = 0..;
    let answer = |Logged(pieces, mut messages, rest)| {
        for (message, place) in messages.iter_mut().zip(&mut places) {
            message.id = Some(MessageId::new(call, place));
        }
        messages.extend(rest);
        Answer { pieces, messages, ..Answer::default() }
    };
    logged.into_iter().map(answer).collect()
}
