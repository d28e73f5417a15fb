//! Exact outcomes: what has become of a forwarded write whose response was lost.
//!
//! The node that forwards a call, its *origin*, sends a `ticket` with it. The leader logs a `marker` beside the call's
//! ops, from which every replica builds the call's replies. They stay in the replica's `table` for a while, so that the
//! origin can ask a later leader for them. `fences` stop a call that its origin has asked about from being proposed
//! late.
//!
//! `group/replica/inquiry.rs` answers the origin's question, and `server/forward/inquiry.rs` asks it.
//!
//! A marker holds the call's id, the reads ahead of its last write, and the replies that followers cannot build:
//! refusals, and those of evaluated transactions and scripts. The id names a *cell*, whose next call replaces the
//! outcome, so a replica holds about as many outcomes as there were calls in flight.
//!
//! Responses bring the origin new floors, and after a second without one it asks for a floor first. All attempts of a
//! blocking command carry its ticket, and only an attempt that ends the command leaves an outcome. While the command
//! waits, its leader raises its floor about once a second.

mod fences;
mod marker;
mod reply_memory;
mod table;
mod ticket;

pub(crate) use fences::Fences;
pub(crate) use marker::{Awaited, MarkedRead, Marker, MarkerKind};
pub use reply_memory::ReplyMemory;
pub(crate) use table::OutcomeTable;
pub use table::{CallOutcome, Finding, OUTCOME_BYTES_MAX};
pub(crate) use ticket::ballot_of;
pub use ticket::{CallId, CallTicket, Floor};
