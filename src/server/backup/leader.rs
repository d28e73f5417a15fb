//! A group leader's side of a backup. It takes an image of its group, and encodes it as fast as the pieces are fetched.
//!
//! § Counting, encoding and freeing an image take long, so none of them runs on a worker thread.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::cluster::GroupId;
use crate::keyspace::Image;
use crate::raft::{Channel, blocking};
use crate::rdb::file::{KeyWriter, version_needed};
use crate::server::leader::{seal, unseal};
use crate::server::state::Shared;
use crate::slot::SlotSet;

/// Encoded pieces that may wait to be fetched.
const READY_PIECES_MAX: usize = 2;

/// The steps come in this order; the last is repeated.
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
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    Taken(SlotSet),
    Surveyed { key_count: u64, rdb_version: u16 },
    Piece(Bytes),
    End,
}

#[derive(Default)]
pub struct HeldImage {
    image: Option<Image>,
    encoder: Option<Encoder>,
}

/// The thread ends when its pieces have no receiver.
struct Encoder {
    pieces: mpsc::Receiver<Vec<u8>>,
    thread: JoinHandle<Option<()>>,
}

/// Answers the steps that another node sends. The caller then closes the channel, which also reports a failure.
pub async fn serve_part(channel: &mut Channel, shared: &Shared) {
    let mut held = HeldImage::default();
    while let Some((_, step)) = channel.receive().await.and_then(unseal)
        && let Some(answer) = held.answer(step, shared).await
    {
        channel.sender().send(seal(BytesMut::new(), &answer));
    }
}

impl HeldImage {
    /// `None` if this node does not lead the group at the first step, or if the steps are out of order.
    pub async fn answer(&mut self, step: Step, shared: &Shared) -> Option<Answer> {
        match step {
            Step::Take { group, wanted } => {
                let image = shared.replication.replicas.group(group)?.take_image(wanted).await?;
                Some(Answer::Taken(self.image.insert(image).slots()))
            }
            Step::Survey { unwanted } => {
                let mut image = self.image.take()?;
                let surveyed = blocking(move || {
                    image.remove_slots(&unwanted);
                    let versions = image.keys().map(|key| version_needed(&key).0);
                    (versions.fold((0, 0), |(count, newest), version| (count + 1, version.max(newest))), image)
                });
                let ((key_count, rdb_version), image) = surveyed.await.ok()?;
                self.image = Some(image);
                Some(Answer::Surveyed { key_count, rdb_version })
            }
            Step::Fetch => {
                if let Some(image) = self.image.take() {
                    self.encoder = Some(Encoder::start(image));
                }
                match self.encoder.as_mut()?.pieces.recv().await {
                    Some(piece) => Some(Answer::Piece(piece.into())),
                    None => self.encoder.take()?.thread.await.ok()?.map(|()| Answer::End),
                }
            }
        }
    }
}

impl Drop for HeldImage {
    fn drop(&mut self) {
        if let (Some(image), Ok(runtime)) = (self.image.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn_blocking(|| drop(image));
        }
    }
}

impl Encoder {
    fn start(image: Image) -> Self {
        let (sender, pieces) = mpsc::channel(READY_PIECES_MAX);
        let thread = tokio::task::spawn_blocking(|| {
            let mut writer = KeyWriter::new(move |piece| sender.blocking_send(piece).ok());
            image.drain(|key| writer.write(&key))?;
            writer.finish()
        });
        Self { pieces, thread }
    }
}
