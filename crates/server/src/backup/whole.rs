//! Joins the images of all groups into one RDB file.
//!
//! § Every slot comes from exactly one image, which was taken after the backup began by a leader that served the slot.
//! The file therefore has each key once, and every write that was acknowledged before. The groups take their images at
//! slightly different times, so a moving slot may be in two images or in none. It is dropped from the second, or asked
//! for again once it has arrived.
//!
//! § A transaction can span slots only while one group serves them all. An image of all slots therefore replaces the
//! other images, which keeps such transactions whole while the number of groups changes.
//!
//! The groups take turns in the file. An image that waited for all the others would release no memory meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use kvorum_command::BackupError;
use kvorum_control::files::indexes_field;
use kvorum_keyspace::rdb::file::{Checksum, Version, file_head, own_fields};
use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::ledger::{Patience, STALL_POLL};
use kvorum_topology::GroupId;
use tokio::time::Instant;

use crate::backup::leader::{Answer, Step};
use crate::backup::part::Part;
use crate::forward::{Deadline, Retry};
use crate::local_node::LocalNode;

/// How long elections and moves may keep a backup from beginning.
const BEGIN_WAIT_MAX: Duration = Duration::from_secs(20);

pub struct Backup<'a> {
    local: &'a LocalNode,
    head: Option<Bytes>,
    parts: Vec<Part>,
    /// When the parts last heard that the backup advances. § A part that waits for its turn has not stalled.
    held: Instant,
    /// `None` once the file has ended.
    checksum: Option<Checksum>,
}

impl<'a> Backup<'a> {
    /// Fixes the contents: the function libraries, the definitions of indexes, the keys of `slots`, and the field of
    /// `settings`, if given.
    pub async fn begin(
        slots: SlotSet,
        settings: Option<(&'static [u8], String)>,
        local: &'a LocalNode,
    ) -> Result<Self, BackupError> {
        let mut parts = take_parts(slots, local).await?;
        let mut missing = slots;
        let surveys = try_join_all(parts.iter_mut().map(|part| {
            let unwanted = part.slots.without(&missing);
            missing = missing.without(&part.slots);
            survey(part, unwanted, local)
        }));
        let surveys = surveys.await?;
        // From its first piece on, a leader watches for a reader that has stalled.
        let fetches = parts.iter_mut().map(|part| part.ask(Step::Fetch, local));
        for (fetched, part) in join_all(fetches).await.into_iter().zip(&mut parts) {
            part.fetched = Some(fetched.ok_or(BackupError::Lost(part.group.0))?);
        }
        let version = surveys.iter().map(|(_, version)| *version).fold(Version::REDIS_5_0, Version::max);
        let fields = own_fields(surveys.iter().map(|(key_count, _)| key_count).sum(), Timestamp::wall_now());
        let indexes = indexes_field(local.control.settings.catalog().await.stored());
        let fields: Vec<_> = fields.into_iter().chain(settings).chain(indexes).collect();
        let libraries = local.control.settings.libraries().await;
        let sources: Vec<&[u8]> = libraries.iter().map(|library| &library.source[..]).collect();
        let head = Some(file_head(version, &fields, &sources).into());
        Ok(Self { local, head, parts, held: Instant::now(), checksum: Some(Checksum::default()) })
    }

    /// The next bytes of the file; `None` after its end.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, BackupError> {
        // A fast encoder and a fast reader would otherwise keep the worker's other tasks waiting.
        tokio::task::yield_now().await;
        let mut piece = self.head.take();
        while piece.is_none()
            && let Some(part) = self.parts.last_mut()
        {
            if part.fetched.is_none() {
                part.fetched = part.ask(Step::Fetch, self.local).await;
            }
            match part.fetched.take() {
                Some(Answer::Piece(bytes)) if bytes.is_empty() => self.parts.rotate_right(1),
                Some(Answer::Piece(bytes)) => piece = Some(bytes),
                Some(Answer::End) => drop(self.parts.pop()),
                Some(Answer::Taken(_) | Answer::Surveyed { .. }) | None => return Err(BackupError::Lost(part.group.0)),
            }
            if self.held.elapsed() >= STALL_POLL {
                self.held = Instant::now();
                self.parts.iter().for_each(|part| part.hold());
            }
        }
        if let (Some(piece), Some(checksum)) = (&piece, &mut self.checksum) {
            checksum.add(piece);
        }
        Ok(piece.or_else(|| Some(self.checksum.take()?.into_end().into())))
    }
}

async fn take_parts(mut missing: SlotSet, local: &LocalNode) -> Result<Vec<Part>, BackupError> {
    let mut parts = Vec::new();
    let mut retry = Retry::new(local);
    retry.deadline = Deadline::after(BEGIN_WAIT_MAX);
    let began = Instant::now();
    loop {
        let topology = local.control.replicas.topology();
        let owners: BTreeSet<GroupId> = missing.iter().map(|slot| topology.group_of(slot)).collect_tree();
        let taken = join_all(owners.into_iter().map(|group| Part::take(group, missing, local))).await;
        for part in taken.into_iter().flatten().filter(|part| !part.slots.is_empty()) {
            if part.slots == SlotSet::ALL {
                return Ok(vec![part]);
            }
            missing = missing.without(&part.slots);
            parts.push(part);
        }
        let Some(slot) = missing.iter().next() else { return Ok(parts) };
        let is_abandoned =
            !parts.is_empty() && local.control.replicas.ledger().abandons(began.elapsed(), Patience::Phase);
        if is_abandoned || retry.pause().await.is_err() {
            return Err(BackupError::NoLeader(topology.group_of(slot).0));
        }
    }
}

/// The number of keys that the part supplies, and the version that they need.
async fn survey(part: &mut Part, unwanted: SlotSet, local: &LocalNode) -> Result<(u64, Version), BackupError> {
    match part.ask(Step::Survey { unwanted }, local).await {
        Some(Answer::Surveyed { key_count, rdb_version }) => Ok((key_count, Version(rdb_version))),
        Some(Answer::Taken(_) | Answer::Piece(_) | Answer::End) | None => Err(BackupError::Lost(part.group.0)),
    }
}
