//! The messages on a channel between an origin and a leader. Hot path.
//!
//! ```text
//! message   data | trailer, encoded by postcard | the trailer's length u32                       little-endian
//! command   word count u32 | (length u32 | word) for each word
//! ```
//! The first message is an [`Opening`]. After it the origin sends calls, whose data is commands and whose trailer is a
//! [`CallHead`]. The leader sends responses, whose data is replies in RESP and whose trailer is a [`Response`] and a
//! `FeedMark`.
//!
//! A response may announce more bytes than it holds. The origin then asks for them with [`Pull`],
//! and each piece comes as a bare message, without a trailer.
//!
//! A trailer may be followed by an *extension*, which counts towards its length: the [`Terms`]
//! of a call, or the leader's present `Floor` in the response to a call with a ticket.

use std::net::SocketAddr;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_group::{CallOutcome, CallTicket, Floor};
use kvorum_protocol::{ArgRange, Args, Requests};
use kvorum_topology::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::session::SessionTracking;

/// Replies beyond this size stay at the leader until the origin pulls them.
pub const WHOLE_BYTES_MAX: usize = 512 << 10;
/// Pieces are longer than a frame, so that the link lets small messages pass them.
pub const PIECE_BYTES_MIN: usize = 192 << 10;
pub const PIECE_BYTES_MAX: usize = 2 << 20;
/// Spare buffer space for a trailer of the usual size.
const TRAILER_BYTES: usize = 64;

/// The client that a channel is for. The message's data is the client's name.
#[derive(Debug, Serialize, serde::Deserialize)]
pub struct Opening {
    pub id: u64,
    pub address: SocketAddr,
}

/// What is asked for, and the settings of the client's session.
#[derive(Debug, Serialize, serde::Deserialize)]
pub struct CallHead {
    pub call: Call,
    pub database: u8,
    pub is_resp3: bool,
    pub no_touch: bool,
    pub tracking: Option<SessionTracking>,
    /// With `Evaluate`: the user's encoded permissions, for the commands that scripts call. The origin checks the rest.
    pub permissions: Option<Bytes>,
}

/// The conditions under which a leader may run a call.
#[derive(Debug, Default, Serialize, serde::Deserialize)]
pub struct Terms {
    /// § The version of the users that the origin has checked the commands against. A leader that knows a newer version
    /// answers `NotDone`, so an origin that has missed a change cannot let a withdrawn user in.
    pub users_version: Option<u64>,
    pub ticket: Option<CallTicket>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum Call {
    /// Commands with keys, none of which blocks.
    Batch,
    /// The commands of transactions and scripts, and how they belong together (`server/execute/evaluate/forwarded.rs`).
    Evaluate(Bytes),
    /// One WATCH.
    Watch,
    /// One blocking command.
    Block,
    /// One request for this group as a whole.
    Group(GroupId),
    /// Has no response of its own: it ends the wait of a `Block`, if that is still under way.
    Withdraw,
    /// Has no response: the client watches nothing any more.
    Unwatch,
    /// Has no response: the channel carries the steps of a backup from here on (`server/backup/leader.rs`).
    Backup,
    /// Only while a long response is incomplete.
    Pull(Pull),
    /// Asks the group's leader for a `Response::Floor`.
    Floor(GroupId),
    /// Asks any replica what has become of a call. The data of the response is a `Finding`, encoded by postcard.
    Inquire(Box<CallTicket>),
    /// Like `Evaluate`, and there may be plain commands among the requests. Only the first so many may publish.
    EvaluateMixed { outlines: Bytes, publishing_count: usize },
    /// Asks for memory for the next call, which has this size. The response is `Replied`, and empty for a refusal.
    /// Otherwise its data is a u64: the bytes of calls that the origin may have under way without asking.
    Announce { bytes: usize, is_write: bool },
}

/// What an origin says about the rest of a long response. Only `Next` is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum Pull {
    /// Asks for the next piece, of at most this size.
    Next { bytes: usize },
    /// The origin waits for memory, so the client is not to blame for the time until the next piece.
    Park,
    /// The client has set CLIENT NO-EVICT.
    NoEvict,
    /// The rest is not needed.
    Discard,
}

/// The part of a reply that follows its first byte, and is left to be pulled.
#[derive(Debug, Clone, Copy, Serialize, serde::Deserialize)]
pub struct Tail {
    /// An index into the response's `ends`.
    pub reply: usize,
    pub bytes: u32,
}

/// The groups that a session has written to; see `Session::written`.
pub type Written = Vec<(GroupId, Option<u64>)>;

#[derive(Debug, Serialize, serde::Deserialize)]
pub enum Response {
    /// § Nothing of the call has happened, for certain. The origin routes it again.
    NotDone,
    /// § The outcome is not known. The origin closes the client's connection.
    Unknown,
    /// The data is one reply.
    Replied { written: Written },
    /// `ends` has the end of each reply in the data. A command whose reply is empty has not happened.
    Batch { ends: Vec<u32>, remainder: Remainder, written: Written },
    /// The data holds the answers to the first requests (`server/execute/evaluate/forwarded.rs`). The others have not
    /// run.
    Evaluated { written: Written },
    /// A blocking command has found nothing and waits; a second response follows. The data is the command as it is to
    /// be tried elsewhere.
    Waiting { timeout_ms: u64 },
    /// A blocking command has stopped waiting, and has taken nothing. The data is its reply for a timeout.
    FoundNothing,
    /// The data is a message that holds only the actual response, whose data of this size is to be pulled.
    Long { bytes: u32 },
    /// Like `Batch`. The tails are to be pulled, one after the other.
    LongBatch { ends: Vec<u32>, remainder: Remainder, written: Written, tails: Vec<Tail> },
    /// Never `None`. The `Option` is part of the wire format.
    Floor(Option<Floor>),
    /// A blocking command has no outcome up to this index, which becomes its floor. Another response follows.
    StillWaiting { index: u64 },
    /// Never sent: it stands for a lost response whose outcome a replica has told.
    Recovered(Box<CallOutcome>),
}

/// What has become of a batch's commands behind the last one in `ends`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum Remainder {
    NotDone,
    Unknown,
}

impl Call {
    /// The message of a call that needs neither commands nor the session's settings.
    pub fn alone(self) -> Bytes {
        seal(
            BytesMut::new(),
            &CallHead { call: self, database: 0, is_resp3: false, no_touch: false, tracking: None, permissions: None },
        )
    }

    pub fn is_evaluated(&self) -> bool {
        matches!(self, Self::Evaluate(_) | Self::EvaluateMixed { .. })
    }
}

/// Collects the commands of a message.
#[derive(Debug, Default)]
pub struct CallWriter(BytesMut);

impl CallWriter {
    pub fn of<'a>(commands: impl Iterator<Item = Args<'a>> + Clone) -> Self {
        let size = |args: Args<'_>| 4 * (1 + args.len()) + args.span();
        let mut bytes = BytesMut::with_capacity(commands.clone().map(size).sum::<usize>() + TRAILER_BYTES);
        for args in commands {
            // Both fit, because a request is below 4 GiB.
            bytes.put_u32_le(args.len() as u32);
            for word in args.iter() {
                bytes.put_u32_le(word.len() as u32);
                bytes.extend_from_slice(word);
            }
        }
        Self(bytes)
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    pub fn into_data(self) -> BytesMut {
        self.0
    }
}

/// Finds the commands in a message's data. `None` if it is damaged.
pub fn read_commands(data: &[u8], commands: &mut Requests) -> Option<()> {
    commands.clear();
    let mut rest = data;
    while !rest.is_empty() {
        for _ in 0..rest.try_get_u32_le().ok().filter(|count| *count > 0)? {
            let length = rest.try_get_u32_le().ok()?;
            let start = u32::try_from(data.len() - rest.len()).ok()?;
            rest = rest.get(length as usize..)?;
            commands.push_word(ArgRange { start, end: start.checked_add(length)? });
        }
        commands.finish(data.len() - rest.len());
    }
    Some(())
}

/// Makes a message.
pub fn seal(mut data: BytesMut, trailer: &impl Serialize) -> Bytes {
    let start = data.len();
    data.reserve(TRAILER_BYTES);
    postcard::to_extend(trailer, &mut data).expect("a trailer holds nothing that postcard cannot encode");
    let length = u32::try_from(data.len() - start).expect("a trailer is far below 4 GiB");
    data.put_u32_le(length);
    data.freeze()
}

pub fn seal_extended(data: BytesMut, trailer: &impl Serialize, extension: Option<impl Serialize>) -> Bytes {
    match extension {
        Some(extension) => seal(data, &(trailer, extension)),
        None => seal(data, trailer),
    }
}

/// A message's data and trailer. `None` if it is damaged.
pub fn unseal<T: DeserializeOwned>(message: Bytes) -> Option<(Bytes, T)> {
    unseal_extended::<T, ()>(message).map(|(data, trailer, _)| (data, trailer))
}

pub fn unseal_extended<T: DeserializeOwned, E: DeserializeOwned>(mut message: Bytes) -> Option<(Bytes, T, Option<E>)> {
    let (rest, length) = message.split_last_chunk()?;
    let start = rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?;
    let (trailer, rest) = postcard::take_from_bytes(&rest[start..]).ok()?;
    let extension = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose().ok()?;
    message.truncate(start);
    Some((message, trailer, extension))
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    #[test]
    fn commands_arrive_as_they_were_sent_and_a_cut_message_is_refused() {
        let sent = [OwnedArgs::from_words(&["SET", "k", ""]), OwnedArgs::from_words(&["GET", "\r\n"])];
        let message = seal(CallWriter::of(sent.iter().map(OwnedArgs::args)).into_data(), &Call::Group(GroupId(7)));
        let (data, call) = unseal::<Call>(message).unwrap();
        let mut commands = Requests::default();
        read_commands(&data, &mut commands).unwrap();
        assert_eq!((call, commands.len()), (Call::Group(GroupId(7)), 2));
        assert!(sent.iter().enumerate().all(|(at, sent)| sent.args().iter().eq(commands.get(at, &data).iter())));
        let first_end = commands.end(0);
        for end in (1..data.len()).filter(|end| *end != first_end) {
            assert_eq!(read_commands(&data[..end], &mut commands), None, "{end}");
        }
        for damaged in [&b""[..], b"\x09\0\0\0", b"\xff\x01\0\0\0"] {
            assert!(unseal::<Call>(Bytes::from_static(damaged)).is_none());
        }
    }
}
