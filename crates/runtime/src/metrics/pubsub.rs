//! The metrics of publish/subscribe and of pushes to clients.

use metrics::{Counter, Gauge, counter, gauge};

use super::names;

#[derive(Clone)]
pub struct PubsubMetrics {
    pub clients: Gauge,
    pub messages_published: Counter,
    pub messages_dropped: Counter,
    pub message_gaps: Counter,
    pub keyspace_gaps: Counter,
    pub mailbox_bytes: Gauge,
    pub mailbox_overflows: Counter,
}

impl Default for PubsubMetrics {
    fn default() -> Self {
        Self {
            clients: gauge!(names::PUBSUB_CLIENTS),
            messages_published: counter!(names::PUBSUB_PUBLISHED),
            messages_dropped: counter!(names::PUBSUB_DROPPED),
            message_gaps: counter!(names::PUBSUB_GAPS),
            keyspace_gaps: counter!(names::KEYSPACE_GAPS),
            mailbox_bytes: gauge!(names::MAILBOX_BYTES),
            mailbox_overflows: counter!(names::MAILBOX_OVERFLOWS),
        }
    }
}
