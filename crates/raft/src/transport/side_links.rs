//! Further connections to a peer, one for each busy worker. Hot path.
//!
//! The main link runs on worker 0. Another worker that keeps sending entries or calls to a peer dials a *side link*,
//! which runs on that worker, and at the peer on the worker with the same number. Heartbeats, votes, snapshots, asks
//! and published messages always use the main link.
//!
//! A side link ends with its main link. It may also end alone, and its worker then uses the main link again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::workers;
use kvorum_topology::NodeId;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::dial;
use super::endpoint::Shared;
use super::errors::LinkError;
use super::handshake;
use super::link::Link;
use super::peer::{Peer, carry};
use super::whereabouts::Source;
use super::wire::{self, Stream};

/// A worker is busy with a peer once it has used the main link this many times.
pub(super) const BUSY_USE_COUNT: u64 = 100;
/// Workers from this number on use the main link.
const WORKER_COUNT_MAX: usize = 256;
const REDIAL_PAUSE: Duration = Duration::from_secs(1);

/// The side links of one main link.
#[derive(Default)]
pub struct SideLinks {
    /// The links that this node has dialled, by worker.
    dialled: Box<[Slot]>,
    attached: Mutex<Attached>,
}

#[derive(Default)]
#[repr(align(64))]
struct Slot {
    link: ArcSwapOption<Link>,
    /// How often the worker has used the main link instead.
    use_count: AtomicU64,
}

#[derive(Default)]
struct Attached {
    links: SortedMap<(Origin, usize), Arc<Link>>,
    is_sealed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Dialled,
    Accepted,
}

impl SideLinks {
    pub fn new(worker_count: usize) -> Self {
        let count = worker_count.min(WORKER_COUNT_MAX);
        Self { dialled: (0..count).map(|_| Slot::default()).collect(), attached: Mutex::default() }
    }

    pub fn all(&self) -> Vec<Arc<Link>> {
        self.attached.lock().links.values().cloned().collect()
    }

    /// Refuses further side links, and returns the present ones.
    pub fn seal(&self) -> Vec<Arc<Link>> {
        self.attached.lock().is_sealed = true;
        self.all()
    }

    fn attach(&self, key: (Origin, usize), link: &Arc<Link>) -> bool {
        let mut attached = self.attached.lock();
        if attached.is_sealed || key.1 >= WORKER_COUNT_MAX {
            return false;
        }
        let replaced = attached.links.insert(key, Arc::clone(link));
        drop(attached);
        replaced.inspect(|old| old.close(LinkError::Replaced));
        true
    }

    fn detach(&self, link: &Arc<Link>) {
        self.attached.lock().links.retain(|_, attached| !Arc::ptr_eq(attached, link));
    }
}

/// This worker's side link beside `main`. Without one, this counts a use of `main`, and dials once the worker is busy.
pub fn of_this_worker(shared: &Arc<Shared>, node: NodeId, main: &Arc<Link>) -> Option<Arc<Link>> {
    let worker = workers::current().filter(|worker| *worker > 0)?;
    let slot = main.sides.dialled.get(worker)?;
    let link = slot.link.load_full();
    if link.is_none() && slot.use_count.fetch_add(1, Ordering::Relaxed) + 1 == BUSY_USE_COUNT {
        let task = dial_and_run(Arc::clone(shared), shared.peer(node)?, Arc::clone(main), worker);
        shared.tasks.spawn_on(&Handle::current(), task);
    }
    link
}

async fn dial_and_run(shared: Arc<Shared>, peer: Arc<Peer>, main: Arc<Link>, worker: usize) {
    let slot = &main.sides.dialled[worker];
    let run = async {
        let _place = shared.side_link_places.try_acquire().map_err(|_| too_many())?;
        let stream = connect(&shared, &peer, worker).await?;
        let link = Arc::new(main.beside(worker));
        if !main.sides.attach((Origin::Dialled, worker), &link) {
            return Err(LinkError::Closed);
        }
        slot.link.store(Some(Arc::clone(&link)));
        let ended = carry(&shared, &peer, &link, stream).await;
        slot.link.store(None);
        main.sides.detach(&link);
        ended
    };
    let run_and_pause = async {
        if let Err(reason) = run.await {
            tracing::debug!(peer = %peer.node, worker, %reason, "a worker has no link of its own");
        }
        tokio::time::sleep(REDIAL_PAUSE).await;
        slot.use_count.store(0, Ordering::Relaxed);
    };
    // The end of a peer closes its links too.
    tokio::select! {
        biased;
        () = peer.gone() => (),
        () = run_and_pause => (),
    }
}

async fn connect(shared: &Shared, peer: &Peer, worker: usize) -> Result<Stream, LinkError> {
    let places = [Source::Proved, Source::Claimed, Source::Registered];
    let target = places.into_iter().find_map(|source| peer.whereabouts.borrow().target(source));
    let (mut stream, _) = dial::open(shared, peer, &target.ok_or(LinkError::Closed)?).await?;
    handshake::dial_side(&mut stream, &shared.hello, worker as u16, peer.node).await?;
    Ok(stream)
}

/// Serves a connection whose hello has asked for a side link, on the local worker that matches the dialler's.
pub fn accept(shared: &Arc<Shared>, node: NodeId, dialler_worker: usize, stream: Stream) {
    let worker = dialler_worker % shared.workers.len();
    let serving = Arc::clone(shared);
    shared.tasks.spawn_on(&shared.workers[worker], async move {
        if let Err(reason) = serve(&serving, node, (dialler_worker, worker), stream).await {
            tracing::debug!(peer = %node, worker, %reason, "the link of a peer's worker has ended");
        }
    });
}

async fn serve(
    shared: &Shared,
    node: NodeId,
    (dialler_worker, worker): (usize, usize),
    mut stream: Stream,
) -> Result<(), LinkError> {
    let _place = shared.side_link_places.try_acquire().map_err(|_| too_many())?;
    let peer = shared.peer(node).ok_or(LinkError::Closed)?;
    let main = peer.link.load_full().ok_or(LinkError::Closed)?;
    wire::move_here(&mut stream)?;
    let link = Arc::new(main.beside(worker));
    // § Attach before accepting. A node that stops then knows every link on which calls can reach it.
    if !main.sides.attach((Origin::Accepted, dialler_worker), &link) {
        return Err(LinkError::Closed);
    }
    tracing::debug!(peer = %node, worker, "accepted the link of a peer's worker");
    let ended = match handshake::accept_side(&mut stream).await {
        Ok(()) => carry(shared, &peer, &link, stream).await,
        Err(error) => Err(error),
    };
    main.sides.detach(&link);
    ended
}

fn too_many() -> LinkError {
    LinkError::Refused("this node has no file descriptor to spare for a side link".to_owned())
}
