//! What a node pushes to clients: messages, notifications, MONITOR and invalidations.

mod channels;
mod event_failover;
mod monitor;
mod notifications;
mod tracking;
