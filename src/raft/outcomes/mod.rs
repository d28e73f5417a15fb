//! Exact outcomes: what has become of a forwarded write whose response was lost.
//!
//! The node that forwards a call, its *origin*, sends a `ticket` with it. The leader logs a `marker` beside the call's
//! ops, from which every replica builds the call's replies. They stay in the replica's `table` for a while, so that the
//! origin can ask a later leader for them. `fences` stop a call that its origin has asked about from being proposed late.
//!
//! `raft/group/inquiry.rs` answers the origin's question, and `server/leader/inquiry.rs` asks it.

mod fences;
mod marker;
mod table;
mod ticket;

pub(crate) use fences::Fences;
pub(crate) use marker::{Awaited, MarkedRead, Marker, MarkerKind};
pub(crate) use table::{CallOutcome, Finding, OUTCOME_BYTES_MAX, OutcomeTable};
pub(crate) use ticket::{CallId, CallTicket, Floor, TICKET_LEVEL, ballot_of};
