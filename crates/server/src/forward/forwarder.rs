//! The parts of a node that forwarding uses.

use std::sync::Arc;

use crate::clients::Pause;
use crate::forward::departures::Departures;
use crate::forward::parking::Parking;
use crate::forward::tickets::Tickets;
use crate::local_node::LocalNode;
use crate::pubsub::{Relay, Tracker};
use crate::stats::{Latency, Stats};

/// The service that takes a request to its group's leader.
#[derive(Debug, Clone, Copy)]
pub struct Forwarder<'a> {
    pub(crate) local: &'a LocalNode,
    pub(crate) parking: &'a Parking,
    pub(crate) pause: &'a Pause,
    pub(crate) tickets: &'a Arc<Tickets>,
    pub(crate) departures: &'a Arc<Departures>,
    /// A response waits for the pushes that its call has caused.
    pub(crate) relay: &'a Relay,
    pub(crate) tracker: &'a Tracker,
    pub(crate) stats: &'a Stats,
    pub(crate) latency: &'a Latency,
}
