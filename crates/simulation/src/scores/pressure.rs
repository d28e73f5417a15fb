//! Takes what a node's requests need, so that they wait.

use kvorum_runtime::ledger::{Part, Reservation, signed};
use tokio::sync::oneshot;

use crate::node::Machine;

/// The node gets back what was taken when this is dropped.
pub struct Hold {
    _release: oneshot::Sender<()>,
}

/// How much of a node's memory a shortage takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Writes wait for their admission.
    FreeMemory,
    /// Apply has no memory for copies either, but still enough for small entries.
    MostOfReserve,
    /// The node cannot even receive entries.
    Everything,
}

pub fn take_memory(machine: &Machine, depth: Depth) -> Hold {
    let ledger = machine.shared().expect("the node is up").local.control.replicas.ledger().clone();
    hold(machine, async move {
        let balance = ledger.measure();
        let bytes = match depth {
            Depth::FreeMemory => balance.free_bytes,
            Depth::MostOfReserve => balance.critical_free_bytes() - signed(balance.reserve_bytes / 8),
            Depth::Everything => signed(balance.limit_bytes),
        };
        let mut reservation = Reservation::new(&ledger, Part::Clients);
        reservation.record(bytes.max(0).unsigned_abs());
        reservation
    })
}

/// Takes the node's permits for long computations, as other clients' long reads would. A job then waits with the
/// values that it has cloned. A permit that is in use at that moment is not taken.
pub fn occupy_computing(machine: &Machine) -> Hold {
    let permits = machine.shared().expect("the node is up").computing.clone();
    hold(machine, async move { permits.clone().acquire_many_owned(permits.available_permits() as u32).await })
}

/// Takes and releases on the node's runtime, because the ledger reads that runtime's clock.
fn hold<T: Send>(machine: &Machine, take: impl Future<Output = T> + Send + 'static) -> Hold {
    let (release, released) = oneshot::channel();
    machine.spawn(async move {
        let _taken = take.await;
        // Nothing is ever sent, so this ends when the sender is dropped.
        let _ = released.await;
    });
    Hold { _release: release }
}
