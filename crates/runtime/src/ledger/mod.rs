//! A node's one memory limit, and the ledger of what is taken from it.
//!
//! ```text
//! |<---------------------------------------------- limit ---------------------------------------------->|
//! | data, up to the capacity | lasting overhead | working memory: reservations, fragmentation | reserve |
//! ```
//!
//! The *charge* is the memory that the kernel cannot reclaim (`platform/gauge.rs`). Any work that may allocate more
//! than [`ASKED_BYTES_MIN`] asks for a [`Reservation`] first, and waits or fails if too little memory is free:
//!
//! ```text
//! free = limit - reserve - charge - reservations that the charge does not show yet
//! ```
//!
//! `books` does this arithmetic, and `node` gives it the time and the measurements. `balance` is the result.
//! `reservation` is one holder's entry in the books, and `capacity` decides how much data the node can hold.
//! `transfers` keeps writers from waiting long for a snapshot, a backup or a slot move, and `connections` limits the
//! number of clients. `replicas` accounts for the memory of the replicas themselves, and `others` for the processes and
//! files that share the limit. `metered` is a reservation that grows with the allocations that the meter counts.
//! `group/memory/` turns the capacity into evictions, and the free memory into credit for leaders.

mod balance;
mod books;
mod capacity;
mod connections;
mod metered;
mod node;
mod others;
mod replicas;
mod reservation;
mod transfers;

pub use balance::{Balance, signed};
pub use capacity::Spilled;
pub use connections::{CONNECTION_BYTES, CountedConnection};
pub use metered::{MeteredReservation, Share};
pub use node::{ASKED_BYTES_MIN, Ledger, PINNED_TIME_MAX, POLL_INTERVAL};
pub use replicas::{REPLICA_BYTES, ReplicaCounts, limit_for_replicas};
pub use reservation::{Part, Reservation};
pub use transfers::{Patience, ReleaseRequest, STALL_POLL, TransferReservation};
