//! The clients of `event_scripts.rs`: writers that cause many kinds of keyspace events, and subscribers to all events.
//! `invariants/heard_events.rs` judges what the subscribers hear.

mod audience;
mod subscriber;
mod writers;

pub use audience::Audience;
