//! What must hold after every step, or at times, one file each.

mod acknowledged;
mod all;
pub mod copies;
mod equal_replicas;
mod event_reports;
mod fronts;
mod heard_events;
mod installs;
mod leases;
mod one_leader;
mod owners;
mod prefixes;
mod time;
mod topologies;

pub use acknowledged::Acknowledged;
pub use all::{Invariants, Seen};
pub use equal_replicas::compare;
pub use event_reports::{EventReports, KeyEvent, RecordingObserver};
pub use fronts::fronts_are_formed;
pub use heard_events::{HeardEvents, Hearing};
pub use owners::{Owners, owned_as_named};
