//! What the server keeps for one connected client.
//!
//! `session` holds the connection's settings, `reply_locations` puts replies in request order, `output` buffers them
//! until they are written, and `notifications` sends pushes about slots that move. `transaction` holds what
//! MULTI has `queued` and WATCH has registered. `stream` is the socket. `audit` logs flushes and swaps.
//! `computing` builds long replies on another thread, and `fetching` awaits cold strings.
//! `write_sampler` chooses the writes whose stages are timed. `key_mix` finds keys that `--spread` keeps apart.
//! `demotion` closes all connections when the cluster becomes a standby.

mod audit;
mod computing;
mod demotion;
mod fetching;
mod key_mix;
mod notifications;
mod output;
mod queued;
mod reply_locations;
mod session;
mod stream;
mod tracking;
mod transaction;
mod write_sampler;

pub use computing::compute_reply;
pub(crate) use computing::{Admitted, append_long};
pub use demotion::close_clients_on_demotion;
pub(crate) use key_mix::KeyMix;
pub use notifications::notify_clients;
pub(crate) use output::growing_reply_bytes_max;
pub use output::{Output, whole_reply_bytes_max};
pub use queued::{Queued, QueuedList, offload_if_long};
pub use reply_locations::{Assembled, ReplyLocation, Rest, assemble, bytes_of};
pub use session::{Flow, ReplyMode, Session};
pub use stream::{Accepted, ReadHalf, Stream};
pub use tracking::{Cueing, SessionTracking};
pub use transaction::{RemoteWatch, TRANSACTION_BYTES_MAX, Transaction, Watched};
