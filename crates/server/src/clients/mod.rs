//! The connected clients, as other tasks see them, and the limits on their memory.
//!
//! | file | holds |
//! |---|---|
//! | `client`, `ids` | one client, the registry of all clients, and how they are numbered |
//! | `mailbox`, `push_pages` | the pushes that wait for a client, and the memory that clients share for them |
//! | `budget` | `maxmemory-clients`: the limit on the buffers of all clients |
//! | `reply_limits` | what bounds the size of a reply |
//! | `pause` | CLIENT PAUSE |
//! | `watched_keys` | what CLIENT LIST and INFO show of a client's watches |
//!
//! What only a client's own task uses is in `server/session/`.

mod budget;
mod client;
mod ids;
mod mailbox;
mod pause;
mod push_pages;
mod reply_limits;
mod watched_keys;

pub(crate) use budget::{
    ADMITTED_BYTES_MIN, Account, Activity, Budget, Buffer, Eviction, LARGE_REQUEST_BYTES_MIN, LargeRequests, Meter,
    Need, Peak, ReadReservation, Refusal, Registration, RequestReservation, SOCKET_BYTES, Shortage,
    UNRESERVED_BYTES_MAX, Use,
};
pub use client::{CLIENT_TEXT_BYTES_MAX, Client, ClientFilter, ClientNames, Clients, Signal, Unblocked};
pub use ids::{ClientIds, node_of_client};
pub use mailbox::{Mailbox, Push, fan_out_bytes_max};
pub use pause::{Pause, Paused};
pub use reply_limits::ReplyLimits;
pub(crate) use watched_keys::WatchedKeys;
