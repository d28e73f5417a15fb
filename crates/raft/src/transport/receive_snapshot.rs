//! Receives a snapshot into a temporary file, compares its checksums, and installs it. `receive_live.rs` takes over
//! for a replica in memory.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use kvorum_runtime::ledger::{Ledger, signed};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::codec::{self, SnapshotBegin, SnapshotChunk, SnapshotEnd};
use super::endpoint::Shared;
use super::errors::Refusal;
use super::frame::FRAGMENT_BYTES_MAX;
use super::link::Link;
use super::registry::Registered;
use super::send_snapshot::window_reservation;
use crate::blocking::blocking;
use crate::disk::{is_crowded, is_full};
use crate::log::{Disk, DiskFile};
use crate::snapshot::{SnapshotFile, Stream, verify};

/// Limit on the steps that wait for the disk: twice what a sender may have in flight.
const STEPS_WAITING_MAX: usize = 2 * super::send_snapshot::CHUNKS_IN_FLIGHT_MAX;
/// The chunks in flight of one file, in the link's buffers and again in the steps.
const ARRIVING_BYTES: usize = STEPS_WAITING_MAX * FRAGMENT_BYTES_MAX;
/// A transfer that receives nothing for this long is abandoned.
const STEP_WAIT_MAX: Duration = Duration::from_secs(30);
/// A snapshot replaces a stalled load only if it is smaller by this part.
const SMALLER_PART: u64 = 64;

pub enum Step {
    Chunk(u64, SnapshotChunk),
    End(u64, SnapshotEnd),
}

/// The link's end of a transfer. Dropping it ends the transfer.
pub struct Transfer {
    pub id: u64,
    steps: mpsc::Sender<Step>,
}

impl Transfer {
    pub fn begin(
        registered: Arc<Registered>,
        begin: SnapshotBegin,
        request: u64,
        link: Arc<Link>,
        shared: &Shared,
    ) -> Self {
        let (sender, steps) = mpsc::channel(STEPS_WAITING_MAX);
        let id = begin.transfer;
        let runtime = registered.runtime.clone();
        let name = format!("incoming-{}-{}-{id:016x}.tmp", registered.group, registered.replica);
        let path = registered.place.directory.join(name);
        let path = RemoveOnDrop(registered.place.disk.clone(), path);
        let live = registered.place.live.clone();
        let crc32 = crc32fast::Hasher::new();
        let ledger = shared.ledger().clone();
        let turn = live.is_none().then(|| take_turn(shared)).flatten();
        shared.tasks.spawn_on(&runtime, async move {
            let _window = window_reservation(&ledger);
            let incoming = Incoming {
                ledger,
                registered,
                begin,
                steps,
                link,
                path,
                free: None,
                crc32,
                received: 0,
                end_request: None,
            };
            match (live, turn) {
                (Some(replica), _) => incoming.run_live(request, replica).await,
                (None, Some(turn)) => incoming.run(request, turn).await,
                (None, None) => incoming.link.refuse(request, Refusal::Busy),
            }
        });
        Self { id, steps: sender }
    }

    pub fn push(&self, step: Step, link: &Link) {
        if let Err(unsent) = self.steps.try_send(step) {
            let (step, refusal) = match unsent {
                mpsc::error::TrySendError::Full(step) => (step, Refusal::Busy),
                mpsc::error::TrySendError::Closed(step) => (step, Refusal::NoTransfer),
            };
            match step {
                Step::Chunk(request, _) | Step::End(request, _) => link.refuse(request, refusal),
            }
        }
    }
}

/// § A file arrives before its replica gives up any key, so a node that waits for memory receives it in its reserve.
/// Files therefore arrive side by side only while there is memory for all their chunks. `None` if this one has to wait.
fn take_turn(shared: &Shared) -> Option<Arc<()>> {
    let turn = shared.arriving_files.clone();
    let file_count = Arc::strong_count(&turn) - 1;
    let fits = || signed((file_count * ARRIVING_BYTES) as u64) <= shared.ledger().measure().critical_free_bytes();
    (file_count == 1 || fits()).then_some(turn)
}

/// Removes the temporary file, even if the task is aborted.
struct RemoveOnDrop(Arc<dyn Disk>, PathBuf);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        self.0.remove(&self.1).ok();
    }
}

pub(super) struct Incoming {
    pub ledger: Arc<Ledger>,
    pub registered: Arc<Registered>,
    pub begin: SnapshotBegin,
    steps: mpsc::Receiver<Step>,
    pub link: Arc<Link>,
    path: RemoveOnDrop,
    /// The disk's free space when the transfer began, if known.
    free: Option<u64>,
    crc32: crc32fast::Hasher,
    received: u64,
    /// Set once the transfer has ended with the right checksum.
    pub end_request: Option<u64>,
}

/// A step that has passed its checks, with the request that is yet to be answered.
pub(super) enum Arrival {
    Chunk(u64, Bytes),
    End(u64),
}

impl Incoming {
    /// `None` if the transfer is broken off or damaged. Cancel-safe.
    pub async fn next(&mut self) -> Option<Arrival> {
        if let Some(request) = self.end_request {
            return Some(Arrival::End(request));
        }
        let step = tokio::select! {
            biased;
            step = tokio::time::timeout(STEP_WAIT_MAX, self.steps.recv()) => step.ok().flatten(),
            () = self.registered.gone() => return None,
        };
        match step {
            Some(Step::Chunk(request, chunk)) if chunk.offset == self.received => {
                self.crc32.update(&chunk.bytes);
                self.received += chunk.bytes.len() as u64;
                return Some(Arrival::Chunk(request, chunk.bytes));
            }
            Some(Step::End(request, end)) if end.crc32 == self.crc32.clone().finalize() => {
                self.end_request = Some(request);
                return Some(Arrival::End(request));
            }
            Some(Step::Chunk(request, _) | Step::End(request, _)) => self.fail(request, None, Refusal::SnapshotDamaged),
            None => {
                let group = self.registered.group;
                let received = self.received;
                let len = self.begin.len;
                tracing::info!(%group, received, len, "a snapshot's transfer was broken off");
            }
        }
        None
    }

    /// Refuses the unanswered steps, so that the sender need not wait for its timeout.
    pub fn refuse_the_rest(mut self) {
        self.steps.close();
        while let Ok(Step::Chunk(request, _) | Step::End(request, _)) = self.steps.try_recv() {
            self.link.refuse(request, Refusal::NoTransfer);
        }
        self.end_request.into_iter().for_each(|request| self.link.refuse(request, Refusal::NoTransfer));
    }

    /// `None` if the transfer was refused.
    async fn create_file(&mut self, request: u64) -> Option<Arc<dyn DiskFile>> {
        // Refuse a snapshot that cannot fit. Otherwise every retry would fill the disk before it failed.
        let disk = self.path.0.clone();
        let directory = self.registered.place.directory.clone();
        self.free = blocking(move || disk.free_bytes(&directory)).await.flatten().ok();
        if self.free.is_some_and(|free| free < self.begin.len) {
            self.fail(request, None, Refusal::NoSpace);
            return None;
        }
        let disk = self.path.0.clone();
        let path = self.path.1.clone();
        let created = blocking(move || disk.create(&path)).await.flatten();
        created.inspect_err(|error| self.fail(request, Some(error), Refusal::Storage)).ok()
    }

    async fn run(mut self, request: u64, turn: Arc<()>) {
        // openraft would not install a snapshot that is no newer, and would answer only after the stalled load.
        if let Some(bytes) = self.registered.stalled_load_bytes()
            && (self.begin.len >= bytes - bytes / SMALLER_PART
                || self.begin.meta.last_log_id <= self.registered.port.last_log_id())
        {
            return self.link.refuse(request, Refusal::NoTransfer);
        }
        let Some(mut stream) = self.create_file(request).await.map(Stream::new) else { return };
        self.link.answer(request, codec::encode_answer(&[]));
        while let Some(arrival) = self.next().await {
            let (request, bytes) = match arrival {
                Arrival::Chunk(request, bytes) => (request, bytes),
                Arrival::End(request) => return self.finish(request, stream.file, turn).await,
            };
            stream = match blocking(move || stream.write_all(&bytes).map(|()| stream)).await.flatten() {
                Ok(stream) => stream,
                Err(error) => return self.fail(request, Some(&error), Refusal::Storage),
            };
            self.link.answer(request, codec::encode_answer(&[]));
        }
    }

    /// Syncs and verifies the received file, then installs it. § The state machine renames the file into place, so it
    /// must be on disk first. The state machine also stops the node if it finds damage. The transfer's checksum does
    /// not detect damage on the sender's disk, so without verification such a file would stop every node that received
    /// it.
    async fn finish(self, request: u64, file: Arc<dyn DiskFile>, turn: Arc<()>) {
        let disk = self.path.0.clone();
        let path = self.path.1.clone();
        let verified =
            blocking(move || file.sync().and_then(|()| verify(&*disk, &path)).map(|()| file)).await.flatten();
        // The install may wait for the memory that another group's snapshot frees.
        drop(turn);
        match verified {
            Ok(file) => {
                self.registered.place.space.take_snapshot(self.registered.group);
                let file = SnapshotFile::of_received(self.path.1.clone(), self.received, file);
                self.install(request, file).await;
            }
            // Do not log the error: its advice is meant for damage to this node's own files.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.fail(request, None, Refusal::SnapshotDamaged);
            }
            Err(error) => self.fail(request, Some(&error), Refusal::Storage),
        }
    }

    async fn install(self, request: u64, file: SnapshotFile) {
        let mut installing = self.registered.port.install_snapshot(self.begin.vote, self.begin.meta, file);
        let stalled = OptionFuture::from(self.registered.progress.get().map(|own| own.load_stalled(self.received)));
        let answer = tokio::select! {
            biased;
            answer = &mut installing => answer,
            Some(()) = stalled => {
                // The sender offers no other snapshot before it has an answer. § The file must outlive the install.
                self.link.refuse(request, Refusal::Busy);
                installing.await;
                return;
            }
        };
        match answer {
            Some(answer) => self.link.answer(request, codec::encode_answer(&codec::encode_rare(&answer))),
            None => self.link.refuse(request, Refusal::Stopped),
        }
    }

    fn fail(&self, request: u64, error: Option<&std::io::Error>, refusal: Refusal) {
        let path = &self.path.1;
        let refusal = if error.is_some_and(is_full) { Refusal::NoSpace } else { refusal };
        let group = self.registered.group;
        let len = self.begin.len;
        // If the disk filled up although the announced size fitted, require a quarter more than was free.
        let needed = self.free.filter(|free| *free >= len).map_or(len, |free| free.saturating_add(free / 4));
        let is_crowded = error.is_some_and(is_crowded);
        if refusal != Refusal::NoSpace {
            tracing::warn!(%group, path = %path.display(), ?error, %refusal, "a snapshot could not be received");
        } else if !is_crowded && self.registered.place.space.refuse_snapshot(group, needed, Instant::now()) {
            let free = self.free;
            let advice = advice(&self.registered.place.set_aside);
            tracing::warn!(
                %group, path = %path.display(), len, free,
                "a snapshot does not fit the disk: the group has no replica here until there is space for it, or another node takes it{advice}"
            );
        }
        self.link.refuse(request, refusal);
    }
}

/// Advice on what can be deleted to free disk space. § The set-aside data is safe to delete. A node is readmitted only
/// after each group that had a replica on it has committed an entry without it (`plane/members/joins.rs`), so the other
/// nodes have every write acknowledged before that.
fn advice(set_aside: &Path) -> String {
    if !set_aside.is_dir() {
        return String::new();
    }
    format!(
        "; {} may be deleted to make room: it is what this node had before it joined anew, and the other nodes have what was acknowledged of it",
        set_aside.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_disk_space_is_told_of_the_data_that_was_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let set_aside = directory.path().join("set-aside");
        assert_eq!(advice(&set_aside), "");
        std::fs::create_dir(&set_aside).unwrap();
        let told = advice(&set_aside);
        assert!(told.starts_with(&format!("; {} may be deleted", set_aside.display())), "{told}");
    }
}
