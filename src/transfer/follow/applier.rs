//! Takes the snapshot and the stream from the spool into the group's log. Hot path.
//!
//! One entry is in flight while the next is collected. § The next is proposed, and an offset acknowledged, only when no
//! write before it has failed.

use std::io::BufReader;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::handshake::Start;
use super::link::{Link, LinkError};
use super::snapshot::{Values, read_snapshot};
use super::spool::{BUFFER_BYTES, Spool};
use crate::cluster::LinkState;
use crate::collections::CollectTree;
use crate::command::{ChannelKind, OpCode, parse_integer};
use crate::group::{FollowFence, FollowOp, ResumePoint};
use crate::protocol::OwnedArgs;
use crate::rdb::file::Record;
use crate::server::{publish, replay_index_edit, reset_libraries};
use crate::task;
use crate::transfer::replay::{CommandReader, IndexStep, JsonDialect, LibraryStep, ReplayError, Sources, Writes};

const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Finding out whether writes fit can take as long as applying them.
const MEASURING_PAUSE: Duration = Duration::from_secs(1);

pub struct Applier<'a> {
    link: &'a Link,
    spool: &'a Spool,
    /// Of the group's `FollowState`, once the entry in flight is applied.
    version: u64,
    in_flight: Option<InFlight>,
}

struct InFlight {
    is_applied: JoinHandle<bool>,
    spooled_bytes: u64,
    offset: Option<u64>,
    messages: Vec<(ChannelKind, OwnedArgs)>,
}

impl<'a> Applier<'a> {
    pub fn new(link: &'a Link, spool: &'a Spool, version: u64) -> Self {
        Self { link, spool, version, in_flight: None }
    }

    /// Returns when the spool is closed and all its whole units are committed.
    pub fn run(mut self, start: Start, dialect: JsonDialect) -> Result<(), LinkError> {
        let mut source = BufReader::with_capacity(BUFFER_BYTES, self.spool);
        let mut writes =
            Writes::new(self.link.shared.replication.replicas.topology().level().max(OpCode::FOLLOW.level()));
        let start = match start {
            Start::Snapshot(point) => {
                let loaded = self.load(&mut source, &mut writes);
                self.settle()?;
                ResumePoint { database: loaded?, ..point }
            }
            Start::Stream(point) => point,
        };
        (writes.database, writes.dialect) = (start.database, dialect);
        self.propose(&mut writes, Some(start.clone())).and_then(|()| self.settle())?;
        self.link.report(|status| status.state = LinkState::Connected);
        let (mut reader, mut offset) = (CommandReader::new(source), start.offset);
        loop {
            let goes_on = self.collect(&mut reader, &mut writes, &mut offset);
            let point = ResumePoint { offset, database: writes.database, ..start.clone() };
            self.propose(&mut writes, Some(point))?;
            if !matches!(goes_on, Ok(true)) || self.is_drained(&reader) {
                self.settle()?;
            }
            match goes_on {
                Ok(true) => (),
                Ok(false) | Err(ReplayError::CutOff) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Adds units until the batch is full or no more are at hand. False at the end of the spool.
    fn collect(
        &self,
        reader: &mut CommandReader<BufReader<&Spool>>,
        writes: &mut Writes,
        offset: &mut u64,
    ) -> Result<bool, ReplayError> {
        let (start, mut now) = (*offset - reader.offset, None);
        while reader.advance()? {
            writes.add_unit(reader.unit(), *now.get_or_insert_with(|| self.link.group.time().clock))?;
            *offset = start + reader.offset;
            if writes.is_full() || self.is_drained(reader) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_drained(&self, reader: &CommandReader<BufReader<&Spool>>) -> bool {
        reader.source.buffer().is_empty() && self.spool.figures().is_drained()
    }

    /// Replaces all keys and libraries, and returns the database in which the stream begins.
    fn load(&mut self, source: &mut BufReader<&Spool>, writes: &mut Writes) -> Result<u64, LinkError> {
        // § Readers get LOADING before the first key goes. These two entries need no room.
        self.submit(writes.take(), None);
        writes.add_words(&[b"FLUSHALL"])?;
        self.settle()?;
        self.submit(writes.take(), None);
        let (mut libraries, mut database) = (Sources::new(), 0);
        read_snapshot(source, Values::Kept, |record| {
            match record {
                Record::Key(key) => writes.add_key(&key, |writes| self.propose(writes, None))?,
                Record::Library(source) => LibraryStep::Put(source).apply(&mut libraries)?,
                Record::Field { name, value } if name == b"repl-stream-db" => {
                    database = parse_integer(&value).and_then(|number| number.try_into().ok()).unwrap_or(0);
                }
                Record::ModuleState(module) => tracing::warn!(module, "the state of this module is not copied"),
                Record::SearchIndexes(found) => {
                    for name in found.names {
                        tracing::warn!(name, "a snapshot does not carry this search index; `kvorum migrate` copies it");
                    }
                }
                // `check_snapshot` has refused foreign keys.
                Record::Field { .. } | Record::ForeignKey { .. } => (),
            }
            Ok(())
        })?;
        writes.library_steps =
            [LibraryStep::Flush].into_iter().chain(libraries.into_values().map(LibraryStep::Put)).collect();
        self.propose(writes, None).map(|()| database)
    }

    /// `point` is `None` within a snapshot.
    fn propose(&mut self, writes: &mut Writes, point: Option<ResumePoint>) -> Result<(), LinkError> {
        self.settle()?;
        self.await_room(&writes.ops)?;
        if !writes.library_steps.is_empty() {
            self.change_libraries(std::mem::take(&mut writes.library_steps))?;
        }
        writes.index_steps.iter().try_for_each(|step| self.change_indexes(step))?;
        self.submit(writes.take(), point);
        Ok(())
    }

    fn submit(&mut self, Writes { ops, has_transaction, messages, .. }: Writes, point: Option<ResumePoint>) {
        let (group, fence) = (self.link.group.clone(), FollowFence::Link { version: self.version, has_transaction });
        let (offset, last) =
            (point.as_ref().map(|point| point.offset), point.map_or(FollowOp::Load, FollowOp::Advance));
        let is_applied =
            task::spawn_on(&self.link.group.runtime, async move { group.submit_following(ops, last, fence).await });
        self.in_flight =
            Some(InFlight { is_applied, spooled_bytes: self.spool.figures().read_bytes, offset, messages });
        self.version += 1;
    }

    /// Waits for the entry in flight.
    fn settle(&mut self) -> Result<(), LinkError> {
        let Some(InFlight { is_applied, spooled_bytes, offset, messages }) = self.in_flight.take() else {
            return Ok(());
        };
        let group = &self.link.group;
        let is_applied = group.runtime.block_on(is_applied).unwrap_or(false);
        let failure = group.read_following(|state| state.failure.clone());
        if !is_applied || !self.link.is_wanted() {
            return Err(LinkError::Uncommitted);
        } else if let Some(failure) = failure {
            return Err(LinkError::Failed(failure));
        }
        self.spool.note_committed(spooled_bytes, offset);
        let _runtime = group.runtime.enter();
        for (kind, message) in messages {
            if let Err(error) = publish(&self.link.shared, kind, &message.args()[1], &message.args()[2]) {
                tracing::warn!(%error, "a message from Redis was not published");
            }
        }
        Ok(())
    }

    /// § Nothing may be evicted or refused, so the stream waits in the spool while memory or a disk is full.
    fn await_room(&self, ops: &[u8]) -> Result<(), LinkError> {
        let replication = &self.link.shared.replication;
        loop {
            let memory = replication.replicas.memory();
            if (1..memory.used_bytes).contains(&memory.max_bytes) {
                self.link.report_trouble("the source's data exceeds maxmemory; raise that with CONFIG SET");
            } else if self.link.group.refuses_writes() || !replication.replicas.space().fits(ops.len() as u64) {
                self.link.report_trouble("the cluster is short of disk space");
            } else if !self.link.group.has_memory_for(ops) {
                self.link.report_trouble("the source's next writes may need more memory than a node has left");
                self.link.pause(MEASURING_PAUSE)?;
            } else {
                self.link.report(|status| status.trouble = None);
                return Ok(());
            }
            self.link.pause(RETRY_PAUSE)?;
        }
    }

    /// Like the libraries, the definitions of indexes change ahead of the offset.
    fn change_indexes(&self, step: &IndexStep) -> Result<(), LinkError> {
        let Link { shared, group, .. } = self.link;
        while let Some(edit) = step.edit(shared.replication.replicas.newest_topology().indexes()) {
            let shared = shared.clone();
            let changing = task::spawn_on(&group.runtime, async move { replay_index_edit(edit, &shared).await });
            match group.runtime.block_on(changing).unwrap_or(Ok(false)) {
                Ok(true) => break,
                Ok(false) => self.link.pause(RETRY_PAUSE)?,
                Err(error) => {
                    tracing::warn!(error, "a change of a search index is not copied");
                    break;
                }
            }
        }
        Ok(())
    }

    /// § The meta group holds the libraries, so they change ahead of the offset. A new leader then repeats the steps.
    fn change_libraries(&self, steps: Vec<LibraryStep>) -> Result<(), LinkError> {
        let Link { shared, group, .. } = self.link;
        let known = shared.replication.settings.libraries_blocking();
        let mut sources: Sources =
            known.iter().map(|library| (library.name.clone(), library.source.to_vec())).collect_tree();
        steps.into_iter().try_for_each(|step| step.apply(&mut sources))?;
        let mut pause = Duration::ZERO;
        loop {
            self.link.pause(std::mem::replace(&mut pause, RETRY_PAUSE))?;
            let (shared, sources) = (shared.clone(), sources.values().cloned().collect());
            let changed = group
                .runtime
                .block_on(task::spawn_on(&group.runtime, async move { reset_libraries(sources, &shared).await }));
            if changed.unwrap_or(Ok(false)).map_err(|error| ReplayError::failed("function", error))? {
                return Ok(());
            }
        }
    }
}
