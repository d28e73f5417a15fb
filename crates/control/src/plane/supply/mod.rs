//! The source's side of a standby (`standby/mod.rs`). Any node answers a standby's request (`relay`) by asking the
//! replicas that have the entries or keys (`downloads`). `messages` has the formats.

mod downloads;
mod messages;
mod relay;

pub(super) use downloads::Supply;
pub(crate) use messages::{
    ANSWER_BYTES_MAX, Answer, Call, GroupCall, Label, Piece, Request, RequestTrailer, Rest, SourceRefusal,
};
