//! Bytes to requests, replies to bytes. Knows RESP2, RESP3 and inline commands; knows no command.
//!
//! [`slot`] hashes keys to key slots and slots.

mod args;
mod client;
mod inline;
mod integer;
mod limits;
mod numbers;
mod reply;
mod request;
pub mod slot;
mod value_length;

pub use args::{ArgRange, Args, OwnedArgs};
pub use client::{FRAME_BYTES_MAX, FRAME_DEPTH_MAX, Frame, FrameError, decode_frame, encode_command};
pub use integer::{IntegerText, parse_integer};
pub use limits::{LINE_BYTES_MAX, ProtocolError, ReadLimits, STRING_BYTES_MAX, WORKER_WORD_COUNT_MAX};
pub use numbers::{double_text, with_double_text};
pub use reply::{Cursor, Protocol, REPLY_BYTES_MAX, Replies, Reply, ReplyMeter, byte_char};
pub use request::{AwaitedWord, RequestReader, Requests};
pub use value_length::value_length;
