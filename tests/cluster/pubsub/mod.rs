//! What a node pushes to clients: messages, notifications, MONITOR and invalidations.

mod channels;
mod event_failover;
mod fan_out;
mod message_gaps;
mod message_load;
mod monitor;
mod notifications;
mod replaced_keys;
mod stalled;
mod tracking;
