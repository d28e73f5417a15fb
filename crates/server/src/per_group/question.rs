//! The questions that a node asks a group's leader, and their answers.
//!
//! ```text
//! question:  one word with a postcard `Question`, then the words of a task that has any
//! answer:    a bulk string with a postcard value, or an error reply
//! ```
//!
//! § An error reply means that the question has changed nothing.

use bytes::{Bytes, BytesMut};
use kvorum_command::WireError;
use kvorum_group::{ClientPause, Group};
use kvorum_keyspace::{DATABASE_COUNT, KeyCounts};
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, OwnedArgs, Protocol, Reply};
use kvorum_runtime::feature::{FLOOR_LEVEL, Feature};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::per_group::progress::Durability;
use crate::per_group::slices::KeyFilter;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Question<'a> {
    /// Runs the task on those of the slots that the group owns. The answer is a [`Covered`].
    Slots(SlotSet, #[serde(borrow)] Task<'a>),
    /// The answer is the `Progress` of the replicas towards this log index, or towards the log's present end.
    Progress(Option<u64>, Durability),
    /// The answer is the `u64` digest of the group's data.
    Digest,
    /// The answer is `()`, once the messages that the leader has published so far have reached the other nodes.
    Messages,
    /// The answer is the `(all, needed)` of the group's `AwaitedKeys`.
    AwaitedKeys,
    /// The answer is whether a write that needs so many bytes would get OOM.
    LacksMemory(Option<u64>),
}

/// What to do with some slots. Each variant names the value of its answer.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Task<'a> {
    /// [`DatabaseCounts`].
    Count,
    /// A `Slice`.
    Scan {
        position: u64,
        count: usize,
        #[serde(borrow)]
        filter: KeyFilter<'a>,
    },
    /// [`Drawn`].
    Draw { seed: u64 },
    /// `()`. Without a database, all are emptied.
    Flush { database: Option<u8> },
    /// The `Bytes` of the command's reply for its keys in the covered slots.
    Command,
    /// A `Searched`. `version` is that of the origin's index definitions, and the rows may take `available_bytes`.
    Search { version: u64, available_bytes: usize },
    /// The `Labelled` of a query of time series by label, whose series may take `available_bytes`.
    Labels { available_bytes: usize },
    /// The same for a query with GROUPBY, whose series the leader reduces.
    LabelGroups { available_bytes: usize },
    /// `()`, once the group has logged the beginning of this pause, or without one the end of any.
    Pause(Option<ClientPause>),
}

/// The result of a task, and exactly the slots that it was run on.
#[derive(Debug, Serialize, Deserialize)]
pub struct Covered<T> {
    pub slots: SlotSet,
    pub value: T,
}

pub type DatabaseCounts = [KeyCounts; DATABASE_COUNT];

/// A random key, and the number of keys that it was drawn from.
#[derive(Debug, Serialize, Deserialize)]
pub struct Drawn {
    pub key: Option<Bytes>,
    pub key_count: u64,
}

impl Task<'_> {
    /// The feature level from which all leaders know the task.
    pub fn level(&self) -> u16 {
        if matches!(self, Self::Pause(_)) { Feature::ClusterPause.level() } else { FLOOR_LEVEL }
    }
}

impl Question<'_> {
    /// The words to send. `command` is empty except for [`Task::Command`], searches and queries by label.
    pub fn words(&self, command: &[&[u8]]) -> OwnedArgs {
        let question = postcard::to_vec(self).expect("plain data encodes");
        OwnedArgs::from_words(&[&[&question[..]], command].concat())
    }
}

/// The client's command, or its part, if the question is to run one.
pub(crate) fn command_of_question<'a>(words: &Args<'a>) -> Option<Args<'a>> {
    matches!(postcard::from_bytes(words.get(0)?), Ok(Question::Slots(_, Task::Command))).then(|| words.behind(1))
}

pub(super) fn owned_among(slots: &SlotSet, group: &Group) -> SlotSet {
    slots.within(&group.keyspace().owned())
}

pub(crate) fn encode_answer(answer: Result<impl Serialize, WireError>) -> BytesMut {
    match answer {
        // Measured first, so that a large value is copied only once.
        Ok(value) => {
            let len = postcard::serialized_size(&value).expect("plain data encodes");
            let (mut bulk, start) = blank_bulk(len);
            postcard::to_slice(&value, &mut bulk[start..]).expect("it was measured");
            bulk
        }
        Err(error) => {
            let mut reply = Reply::new(Protocol::Resp2);
            error.reply(&mut reply);
            reply.into_bytes()
        }
    }
}

/// A bulk string of `len` zeros, and where they start.
fn blank_bulk(len: usize) -> (BytesMut, usize) {
    let header = format!("${len}\r\n");
    let mut bulk = BytesMut::zeroed(header.len() + len + 2);
    bulk[..header.len()].copy_from_slice(header.as_bytes());
    bulk[header.len() + len..].copy_from_slice(b"\r\n");
    (bulk, header.len())
}

pub fn decode_answer<T: DeserializeOwned>(reply: &[u8]) -> Result<T, WireError> {
    check_reply(reply)?;
    let line_end = reply.iter().position(|byte| *byte == b'\n').ok_or(WireError::Misunderstood)?;
    postcard::from_bytes(&reply[line_end + 1..]).map_err(|_| WireError::Misunderstood)
}

/// Turns an error reply back into an error.
pub(crate) fn check_reply(reply: &[u8]) -> Result<(), WireError> {
    match reply.strip_prefix(b"-") {
        Some(text) => Err(WireError::Relayed(String::from_utf8_lossy(text.trim_ascii_end()).into_owned())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_or_a_refusal_arrives_as_it_was_sent() {
        let value = (7u64, Bytes::from(vec![b'\n'; 100_000]));
        assert_eq!(decode_answer(&encode_answer(Ok(&value))), Ok(value));
        let refusal = decode_answer::<u64>(&encode_answer(Err::<u64, _>(WireError::OutOfMemory)));
        assert_eq!(refusal.unwrap_err().to_string(), WireError::OutOfMemory.to_string());
        for damaged in [&b""[..], b"$0\r\n", b"$1\r\n\xff"] {
            assert_eq!(decode_answer::<u64>(damaged), Err(WireError::Misunderstood));
        }
    }
}
