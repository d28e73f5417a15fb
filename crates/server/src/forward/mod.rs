//! The way from a connection to a group's leader. [`Forwarder`] is the service.
//!
//! If another node leads, the client's node, the *origin*, sends it a *call* and waits for the *response*.
//! `server/remote/` is the leader's end.
//!
//! | file | holds |
//! |---|---|
//! | `retry`, `attempt` | trying until a leader has answered; the outcome of one try |
//! | `route`, `redirects`, `deadline` | finding the leader; MOVED or forwarding; how long a request may look |
//! | `same_routes` | routing several requests by one version of the routes |
//! | `parking` | the limit on requests that wait for a leader |
//! | `tickets`, `departures` | numbering forwarded writes; keeping them behind the withdrawals of blocked clients |
//! | `admission` | whether a group can take a command now |
//! | `messages`, `exchange` | the format of calls; sending one, and when to give up on it |
//! | `line`, `inquiry` | receiving responses; finding the outcome of a write whose response was lost |
//! | `outgoing`, `incoming` | a long response, in pieces |
//!
//! A call holds one request batch, consecutive transactions and scripts, a WATCH, a blocking command or a question to a
//! whole group. A channel has at most one call under way, so a client has up to eight channels to a node if its
//! pipeline writes to several of that node's groups. Replies beyond 512 KiB stay at the leader until the origin pulls
//! them.
//!
//! The origin checks the user's permissions. A script's commands are known only at the leader, so the user's rules
//! travel with the call. So does the version of the users, and a leader that knows a newer one answers "not done".
//!
//! A node that stops first tells its peers to send no more calls, and answers those that were sent. A planned restart
//! therefore leaves no outcome unknown.

mod admission;
mod attempt;
mod deadline;
mod departures;
mod exchange;
mod forwarder;
mod incoming;
mod inquiry;
mod line;
mod messages;
mod outgoing;
mod parking;
mod redirects;
mod retry;
mod route;
mod same_routes;
mod tickets;

pub use admission::{argument_bytes, refusal_at, refusal_of_flush, target_of};
pub use attempt::Attempt;
pub use deadline::{Deadline, route_after_long_work, route_group_after_long_work};
pub(crate) use departures::{Departure, Departures};
pub use exchange::{Exchange, Purpose, note_written, peak_at_leader};
pub use forwarder::Forwarder;
pub use incoming::Incoming;
pub use inquiry::inquire_here;
pub use line::Received;
pub use messages::{
    Call, CallHead, CallWriter, Opening, Remainder, Response, Tail, Terms, WHOLE_BYTES_MAX, read_commands, seal,
    seal_extended, unseal, unseal_extended,
};
pub use outgoing::Outgoing;
pub use parking::Parking;
pub use retry::{Backoff, Retry};
pub use route::{Detour, Leader, Subject, find_leader, leader_now};
pub use same_routes::{RoutesVersion, with_same_routes};
pub(crate) use tickets::{FLOOR_AGE_MAX, Tickets};
