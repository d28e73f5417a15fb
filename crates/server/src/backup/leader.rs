//! A group leader's side of a backup. It takes an image of its group, and encodes it as fast as the pieces are fetched.
//!
//! § Counting, encoding and freeing an image take long, so none of them runs on a worker thread.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use kvorum_group::BackupImage;
use kvorum_keyspace::rdb::file::{KeyWriter, version_needed};
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::{Channel, blocking};
use kvorum_runtime::ledger::{Ledger, Patience, STALL_POLL};
use kvorum_runtime::task;
use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinError;

use crate::forward::{seal, unseal};
use crate::local_node::LocalNode;

/// Encoded pieces that may wait to be fetched.
const READY_PIECES_MAX: usize = 2;
/// A group's turn in the file ends with the key that completes this many pieces.
const TURN_PIECE_COUNT: usize = 2;

/// The steps come in this order; the last two are repeated.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Step {
    Take {
        group: GroupId,
        wanted: SlotSet,
    },
    /// Drops the slots that other images supply, and describes the rest.
    Survey {
        unwanted: SlotSet,
    },
    Fetch,
    /// Other groups have their turn, and the backup advances. This step has no answer.
    Hold,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    Taken(SlotSet),
    Surveyed {
        key_count: u64,
        rdb_version: u16,
    },
    /// An empty piece ends a turn: other groups' keys may follow.
    Piece(Bytes),
    End,
}

#[derive(Default)]
pub struct HeldImage {
    image: Option<BackupImage>,
    encoder: Option<Encoder>,
}

/// The thread ends when its pieces have no receiver.
struct Encoder {
    pieces: mpsc::Receiver<Vec<u8>>,
    /// Wakes the thread when a piece has been fetched, of this group or of another.
    fetched: SyncSender<()>,
    thread: BoxFuture<'static, Result<Option<()>, JoinError>>,
}

/// The thread's end of an [`Encoder`].
struct Outlet {
    pieces: mpsc::Sender<Vec<u8>>,
    fetched: Receiver<()>,
    ledger: Arc<Ledger>,
    /// The pieces of the present turn.
    piece_count: Cell<usize>,
}

/// Answers the steps that another node sends. The caller then closes the channel, which also reports a failure.
pub async fn serve_part(channel: &mut Channel, local: &LocalNode) {
    let mut held = HeldImage::default();
    let ledger = local.control.replicas.ledger();
    while let Some((_, step)) =
        ledger.unless_stalled(Patience::Phase, channel.receive()).await.flatten().and_then(unseal)
    {
        if matches!(step, Step::Hold) {
            held.note_progress();
        } else if let Some(answer) = held.answer(step, local).await {
            channel.sender().send(seal(BytesMut::new(), &answer));
        } else {
            return;
        }
    }
}

impl HeldImage {
    /// `None` if this node does not lead the group at the first step, or if the steps are out of order.
    pub async fn answer(&mut self, step: Step, local: &LocalNode) -> Option<Answer> {
        match step {
            Step::Take { group, wanted } => {
                let image = local.control.replicas.group(group)?.take_backup_image(wanted).await?;
                Some(Answer::Taken(self.image.insert(image).slots))
            }
            Step::Survey { unwanted } => {
                let mut image = self.image.take()?;
                let surveyed = blocking(move || {
                    image.slots = image.slots.without(&unwanted);
                    let mut key_count = 0;
                    let mut rdb_version = 0;
                    image.pass(&mut |key| {
                        key_count += 1;
                        rdb_version = version_needed(&key).0.max(rdb_version);
                        Some(())
                    })?;
                    Some((key_count, rdb_version, image))
                });
                let (key_count, rdb_version, image) = surveyed.await.ok()??;
                self.image = Some(image);
                Some(Answer::Surveyed { key_count, rdb_version })
            }
            Step::Fetch => {
                if let Some(image) = self.image.take() {
                    self.encoder = Some(Encoder::start(image, local.control.replicas.ledger().clone()));
                }
                let piece = self.encoder.as_mut()?.pieces.recv().await;
                self.note_progress();
                match piece {
                    Some(piece) => Some(Answer::Piece(piece.into())),
                    None => self.encoder.take()?.thread.await.ok()?.map(|()| Answer::End),
                }
            }
            Step::Hold => None,
        }
    }

    pub fn note_progress(&self) {
        if let Some(encoder) = &self.encoder {
            // This fails if the thread has ended, or is already due to wake.
            let _ = encoder.fetched.try_send(());
        }
    }
}

impl Drop for HeldImage {
    fn drop(&mut self) {
        if let Some(image) = self.image.take() {
            task::drop_elsewhere(image);
        }
    }
}

impl Encoder {
    fn start(mut image: BackupImage, ledger: Arc<Ledger>) -> Self {
        let (sender, pieces) = mpsc::channel(READY_PIECES_MAX);
        let (fetched, woken) = sync_channel(1);
        let thread = task::spawn_blocking(move || {
            let outlet = Rc::new(Outlet { pieces: sender, fetched: woken, ledger, piece_count: Cell::new(0) });
            let mut writer = outlet.clone().writer();
            let takes_turns = image.slots != SlotSet::ALL;
            image.pass(&mut |key| {
                if takes_turns && outlet.piece_count.get() >= TURN_PIECE_COUNT {
                    // § A new writer selects its database again.
                    std::mem::replace(&mut writer, outlet.clone().writer()).finish()?;
                    outlet.send(Vec::new())?;
                    outlet.piece_count.set(0);
                }
                writer.write(&key)
            })?;
            drop(image);
            writer.finish()
        });
        Self { pieces, fetched, thread: Box::pin(thread) }
    }
}

impl Outlet {
    fn writer(self: Rc<Self>) -> KeyWriter {
        KeyWriter::new(move |piece| if piece.is_empty() { Some(()) } else { self.send(piece) })
    }

    /// `None` if the backup has ended or is abandoned. Unlike other transfers, a backup is not tried again by itself,
    /// so only the time for which it stops the writers counts against a step.
    fn send(&self, piece: Vec<u8>) -> Option<()> {
        let [mut stalled, mut awaited] = [Duration::ZERO; 2];
        while self.pieces.capacity() == 0 && !self.pieces.is_closed() {
            if self.ledger.abandons(awaited, Patience::Step) || self.ledger.abandons(stalled, Patience::Phase) {
                tracing::warn!("a backup has stalled, and is abandoned because writes need its memory");
                return None;
            }
            if self.fetched.recv_timeout(STALL_POLL).is_ok() {
                [stalled, awaited] = [Duration::ZERO; 2];
            } else {
                stalled += STALL_POLL;
                awaited += STALL_POLL * u32::from(self.ledger.stops_writers());
            }
        }
        self.piece_count.set(self.piece_count.get() + 1);
        self.pieces.try_send(piece).ok()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::ledger::{Part, Reservation};

    use super::*;

    /// Whether a piece is sent that has to wait for twice a step's patience.
    fn outlasts_a_wait(free_bytes: u64, others_advance: bool) -> bool {
        let ledger = Arc::new(Ledger::new(256 << 20, None));
        let mut taken = Reservation::new(&ledger, Part::Log);
        taken.record(ledger.balance().free_bytes.unsigned_abs() - free_bytes);
        let (pieces, mut ready) = mpsc::channel(1);
        let (wake, fetched) = sync_channel(1);
        let outlet = Outlet { pieces, fetched, ledger, piece_count: Cell::new(0) };
        let sending = std::thread::spawn(move || outlet.send(vec![1]).and_then(|()| outlet.send(vec![2])));
        if others_advance || free_bytes > 0 {
            for _ in 0..15 {
                std::thread::sleep(2 * STALL_POLL);
                let _ = others_advance.then(|| wake.try_send(()));
            }
            ready.blocking_recv();
        }
        sending.join().unwrap().is_some()
    }

    #[test]
    fn a_part_is_abandoned_only_if_the_whole_backup_and_the_writers_stand_still() {
        assert!(outlasts_a_wait(0, true) && outlasts_a_wait(4 << 20, false) && !outlasts_a_wait(0, false));
    }
}
