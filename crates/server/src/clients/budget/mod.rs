//! `maxmemory-clients`: one limit for the buffers of all clients of a node, those of remote sessions included.
//!
//! `account` counts what each client holds, and makes large requests and replies wait while the node is at the limit.
//! `eviction` then closes the clients that hold the most without making progress. `meter` counts a computed reply while
//! it is built, and `reads` lets a read wait for memory without holding cloned records.
//!
//! `pool` lowers the limit when the node's ledger has little free memory. Large requests (`requests`) and large replies
//! also reserve their memory in the ledger itself, and no client is exempt from that. A `lane` orders the requests that
//! wait for reservations. `responses` bounds the responses that are queued for other nodes. `registration` admits state
//! that outlasts its request, such as subscriptions. `pushes` holds deliveries back until stalled subscribers are
//! closed.
//!
//! Every wait for the ledger counts towards the request's one deadline (`group/proposal/memory_wait.rs`). Waiting for a
//! turn behind other clients does not, because clients that stall are closed.
//!
//! A client's unfinished request, queued transaction and watched keys count once they reach 128 KiB together. Replies
//! that a leader holds for another node's client count on both nodes. A large stored value is copied only as the client
//! reads, and counts once however many clients are reading it. At the limit, a client with more than 64 KiB of unread
//! replies runs no further command until it reads.
//!
//! Pipelined writes with large replies, such as SORT, run a few at a time, their reply sizes being estimated from the
//! average element. If one batch's replies still pass 256 MiB plus four times the group's data, its writes take effect
//! and the connection is closed.

mod account;
mod eviction;
mod lane;
mod meter;
mod pool;
mod pushes;
mod reads;
mod registration;
mod requests;
mod responses;

pub(crate) use account::{ADMITTED_BYTES_MIN, Account, Activity, Budget, Buffer};
pub(crate) use eviction::{Eviction, SOCKET_BYTES};
pub(crate) use meter::Meter;
pub(crate) use pool::{Peak, UNRESERVED_BYTES_MAX};
pub(crate) use reads::{ReadReservation, Refusal, Shortage};
pub(crate) use registration::Registration;
pub(crate) use requests::{LARGE_REQUEST_BYTES_MIN, LargeRequests, Need, RequestReservation, Use};
