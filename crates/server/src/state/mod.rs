//! State that all connections of a node share.
//!
//! `shared` holds all of it. `clients` lists who is connected, `pause` implements CLIENT PAUSE, `parking` bounds
//! the requests that wait for a leader, and `migrations` and `slot_intents` track the slot moves
//! that clients have requested or announced. `scan_marks` remembers which groups each SCAN began with.
//! `budget` limits the buffers of all clients, and `memory_figures` shows the node's ledger.
//! `mailbox` holds the pushes that wait for a client; `subscriptions` and `monitors` post most of them.
//! `feeds` connects those, and the `tracker`, to the other nodes in plain mode.
//! `functions` finds a function by its name, and `running_scripts` lists the scripts that KILL can stop.
//! `client_ids` numbers the clients, and `script_flushes` remembers the latest SCRIPT FLUSH of any node.
//! `saves` knows of the backups under way. `users` holds the ACL users that are in force.
//! `tickets` numbers the writes that this node forwards, and `seen_messages` drops second copies of their messages.
//! `departures` keeps those writes behind the withdrawals of blocked clients that have gone.
//! `searches` holds the cursors of aggregates, and the permits and figures of `FT.*`.

mod budget;
mod client_ids;
mod clients;
mod departures;
mod diagnostics;
mod executor;
mod feeds;
mod forwarder;
mod functions;
mod local_node;
mod mailbox;
mod memory_figures;
mod messaging;
mod migrations;
mod monitors;
mod observer;
mod parking;
mod pause;
mod reply_limits;
mod running_scripts;
mod saves;
mod scan_marks;
mod script_flushes;
mod search_rows;
mod searches;
mod seen_messages;
mod services;
mod shared;
mod slot_intents;
mod spill_figures;
mod subscriptions;
mod tickets;
mod tracked_keys;
mod tracker;
mod users;
mod watched_keys;

pub(crate) use budget::{
    ADMITTED_BYTES_MIN, Account, Activity, Budget, Buffer, Eviction, LARGE_BYTES_MIN, Meter, Need, Refusal,
    Registration, RequestGrant, Reservation, SOCKET_BYTES, Shortage, Use,
};
pub use client_ids::node_of_client;
pub use clients::{CLIENT_TEXT_BYTES_MAX, Client, ClientFilter, ClientNames, Clients, Signal, Unblocked};
pub(crate) use departures::{Departure, Departures};
pub use diagnostics::Diagnostics;
pub use executor::Executor;
pub use feeds::{
    FeedHeader, FeedItem, FeedMark, FeedProgress, FeedRecord, Interests, Probe, RECORD_BYTES, RecordKind, Relay,
    RemoteListeners,
};
pub use forwarder::Forwarder;
pub use functions::{flags_of, to_stored};
pub use local_node::{LocalNode, moved};
pub use mailbox::{Mailbox, Push};
pub(crate) use memory_figures::MemoryFigures;
pub use messaging::Messaging;
pub use migrations::{KeySlotRange, Migration, MigrationState, Resharding};
pub use monitors::{Monitors, Source};
pub use parking::Parking;
pub use pause::Paused;
pub use reply_limits::ReplyLimits;
pub use running_scripts::{RunningFunction, RunningScript, ScriptKind};
pub use saves::{Backups, SaveFigures, SyncOptions};
pub use scan_marks::{LedGroup, ScanMarks};
pub use script_flushes::FlushStamp;
pub(crate) use search_rows::{ROOM_WAIT_MAX, RowRoom};
pub(crate) use searches::{Cursor, SearchFigures, Searches};
pub(crate) use seen_messages::{MessageId, SeenMessages};
pub use shared::{Meeting, Shared};
pub use slot_intents::Stay;
pub use subscriptions::{Confirm, CountCursor, NAME_BYTES_MAX, SUBSCRIPTION_BYTES, SubscriptionFigures, Subscriptions};
pub(crate) use tickets::{FLOOR_AGE_MAX, IssuedTicket, Tickets};
pub use tracker::{Redirect, Tracker, TrackingFigures, TrackingMode, TrackingOptions};
pub use users::{Access, Users};
pub(crate) use watched_keys::WatchedKeys;
