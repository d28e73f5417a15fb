//! Reads Redis's snapshot and replication stream from the spool, and proposes them to the group's log. Hot path.
//!
//! One entry is in flight while the next is collected. § The next entry is proposed, and an offset is acknowledged to
//! Redis, only if no earlier write has failed.

use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_command::{ChannelKind, parse_integer};
use kvorum_control::files::{BUFFER_BYTES, Spool};
use kvorum_group::{BatchPlace, FollowFence, FollowOp, ResumePoint};
use kvorum_keyspace::rdb::file::Record;
use kvorum_protocol::OwnedArgs;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::task;
use kvorum_server::{publish_answered, replay_index_edit, reset_libraries};
use kvorum_topology::LinkState;
use tokio::sync::oneshot;

use super::dispatcher::Dispatcher;
use super::handshake::Start;
use super::intake::Intake;
use super::link::{Link, LinkError, RETRY_PAUSE, pause_for};
use super::snapshot::{Values, read_snapshot};
use crate::replay::{CommandReader, IndexStep, JsonDialect, LibraryStep, ReplayError, Sources, Writes};

pub struct Applier<'a> {
    link: &'a Arc<Link>,
    spool: &'a Spool,
    intake: &'a Intake<'a>,
    sink: Sink,
    in_flight: Option<InFlight>,
}

/// Where the batches go.
pub enum Sink {
    /// The link's own group. `version` is the version that its `FollowState` will have once the entry in flight is
    /// applied.
    Group {
        version: u64,
    },
    Groups(Dispatcher),
}

struct InFlight {
    result: oneshot::Receiver<Result<(), LinkError>>,
    spooled_bytes: u64,
    point: Option<ResumePoint>,
    messages: Vec<(ChannelKind, OwnedArgs)>,
}

impl<'a> Applier<'a> {
    pub fn new(link: &'a Arc<Link>, spool: &'a Spool, intake: &'a Intake<'a>, sink: Sink) -> Self {
        Self { link, spool, intake, sink, in_flight: None }
    }

    /// Returns when the spool is closed and all complete units in it are committed. A *unit* is one command, or a whole
    /// MULTI/EXEC block.
    pub fn run(mut self, start: Start, dialect: JsonDialect) -> Result<(), LinkError> {
        let mut source = BufReader::with_capacity(BUFFER_BYTES.min(self.link.batch_bytes_max()), self.intake);
        let mut writes = Writes::new(self.link.shared.local.control.replicas.topology().level());
        writes.bytes_max = writes.bytes_max.min(self.link.batch_bytes_max());
        if let (Sink::Groups(dispatcher), Start::Snapshot(point) | Start::Stream(point)) = (&mut self.sink, &start) {
            writes.share = Some(dispatcher.share.clone());
            dispatcher.offset = point.offset;
        }
        self.check_messages(&start);
        let start = match start {
            Start::Snapshot(point) => {
                let loaded = self.load(&mut source, &mut writes);
                self.settle()?;
                ResumePoint { database: loaded?, ..point }
            }
            Start::Stream(point) => point,
        };
        writes.database = start.database;
        writes.dialect = dialect;
        self.propose(&mut writes, Some(start.clone())).and_then(|()| self.settle())?;
        self.link.report(|status| status.state = LinkState::Connected);
        let mut reader = CommandReader::new(source);
        let mut offset = start.offset;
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

    /// § A new snapshot skips the source's messages. So does a resumption behind an entry whose messages this link has
    /// not published, since the earlier leader may have died before it published them.
    fn check_messages(&self, start: &Start) {
        let has_followed =
            self.link.group.read_following(|state| state.point.is_some() || !state.cursors.all.is_empty());
        let is_whole = match start {
            Start::Snapshot(_) => !has_followed,
            Start::Stream(point) => *self.link.published_offset.lock() == Some(point.offset),
        };
        if !is_whole {
            let _runtime = self.link.group.runtime.enter();
            self.link.shared.messaging().lose_messages("the link to Redis has started anew");
        }
    }

    /// Adds units until the batch is full or all received bytes are used. Returns false at the end of the closed spool.
    fn collect(
        &self,
        reader: &mut CommandReader<BufReader<&Intake<'_>>>,
        writes: &mut Writes,
        offset: &mut u64,
    ) -> Result<bool, ReplayError> {
        let start = *offset - reader.offset;
        let mut now = None;
        let offset_max = if let Sink::Groups(dispatcher) = &self.sink { dispatcher.offset_max() } else { u64::MAX };
        while reader.advance()? {
            writes.add_unit(reader.unit(), *now.get_or_insert_with(|| self.link.group.time().clock))?;
            *offset = start + reader.offset;
            self.intake.release();
            if writes.is_full() || *offset >= offset_max || self.is_drained(reader) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_drained(&self, reader: &CommandReader<BufReader<&Intake<'_>>>) -> bool {
        reader.source.buffer().is_empty() && self.spool.figures().is_drained()
    }

    /// Replaces all keys and libraries, and returns the database in which the stream begins.
    fn load(&mut self, source: &mut BufReader<&Intake<'_>>, writes: &mut Writes) -> Result<u64, LinkError> {
        if matches!(self.sink, Sink::Groups(_)) {
            self.link.announce_load()?;
        }
        // § Readers get LOADING before the first key is deleted. These two entries skip the check for free memory.
        let key_slots = writes.share.as_ref().map(|share| share.key_slots.clone());
        self.submit(writes.take(), key_slots.map_or(BatchPlace::Load, BatchPlace::Copy));
        writes.add_words(&[b"FLUSHALL"])?;
        self.settle()?;
        self.submit(writes.take(), BatchPlace::Load);
        let mut libraries = Sources::new();
        let mut database = 0;
        read_snapshot(source, Values::Kept, |record| {
            match record {
                Record::Key(key) => {
                    self.intake.reserve(key.expanded_bytes)?;
                    writes.add_key(&key, |writes| self.propose(writes, None))?;
                }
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
            self.intake.release();
            Ok(())
        })?;
        writes.library_steps =
            [LibraryStep::Flush].into_iter().chain(libraries.into_values().map(LibraryStep::Put)).collect();
        self.propose(writes, None).map(|()| database)
    }

    /// `point` is `None` within a snapshot.
    fn propose(&mut self, writes: &mut Writes, point: Option<ResumePoint>) -> Result<(), LinkError> {
        self.intake.release();
        self.settle()?;
        match &self.sink {
            Sink::Group { .. } => self.await_memory(&writes.ops)?,
            Sink::Groups(dispatcher) if dispatcher.share.has_definitions() => (),
            Sink::Groups(_) => (writes.library_steps, writes.index_steps) = Default::default(),
        }
        if !writes.library_steps.is_empty() {
            self.change_libraries(std::mem::take(&mut writes.library_steps))?;
        }
        writes.index_steps.iter().try_for_each(|step| self.change_indexes(step))?;
        self.submit(writes.take(), point.map_or(BatchPlace::Load, BatchPlace::Advance));
        Ok(())
    }

    fn submit(&mut self, Writes { ops, has_transaction, messages, .. }: Writes, place: BatchPlace) {
        let link = self.link.clone();
        let point = if let BatchPlace::Advance(point) = &place { Some(point.clone()) } else { None };
        let logged = match &mut self.sink {
            Sink::Groups(dispatcher) => dispatcher.deliver(link, ops, has_transaction, place).boxed(),
            Sink::Group { version } => {
                let fence = FollowFence::Link { version: std::mem::replace(version, *version + 1), has_transaction };
                let last = point.clone().map_or(FollowOp::Load, FollowOp::Advance);
                Box::pin(async move {
                    link.group.submit_following(ops, last, fence).await.then_some(()).ok_or(LinkError::Uncommitted)?;
                    link.group.read_following(|state| state.failure.clone()).map(LinkError::Failed).map_or(Ok(()), Err)
                })
            }
        };
        let result = self.link.start(logged);
        let spooled_bytes = self.spool.figures().read_bytes;
        self.in_flight = Some(InFlight { result, spooled_bytes, point, messages });
    }

    /// Waits for the entry in flight.
    fn settle(&mut self) -> Result<(), LinkError> {
        let Some(InFlight { result, spooled_bytes, point, messages }) = self.in_flight.take() else {
            return Ok(());
        };
        result.blocking_recv().ok().filter(|_| self.link.is_wanted()).ok_or(LinkError::Uncommitted)??;
        self.spool.note_committed(spooled_bytes, point.as_ref().map(|point| point.offset));
        *self.link.published_offset.lock() = point.as_ref().map(|point| point.offset);
        self.link.report_stream(|report| report.point = point);
        let _runtime = self.link.group.runtime.enter();
        for (kind, message) in messages {
            publish_answered(&self.link.shared.messaging(), kind, &message.args()[1], &message.args()[2]);
        }
        Ok(())
    }

    fn await_memory(&self, ops: &[u8]) -> Result<(), LinkError> {
        while let Err(delay) = self.link.shared.local.control.settings.check_capacity(&self.link.group, ops) {
            self.link.report_trouble(&delay.to_string());
            self.link.pause(pause_for(delay))?;
        }
        self.link.report(|status| status.trouble = None);
        Ok(())
    }

    /// Applies a change to the search indexes. As with the libraries, the change is made before its offset is logged.
    fn change_indexes(&self, step: &IndexStep) -> Result<(), LinkError> {
        let Link { shared, group, .. } = &**self.link;
        while let Some(edit) = step.edit(shared.local.control.replicas.newest_topology().indexes()) {
            let shared = shared.clone();
            let changing =
                task::spawn_on(&group.runtime, async move { replay_index_edit(edit, &shared.executor()).await });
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

    /// § The libraries are in the meta group, so they cannot change in the entry that logs the offset. They change
    /// first, and a new leader that resumes at the older offset repeats the steps.
    fn change_libraries(&self, steps: Vec<LibraryStep>) -> Result<(), LinkError> {
        let Link { shared, group, .. } = &**self.link;
        let known = shared.local.control.settings.libraries_blocking();
        let mut sources: Sources =
            known.iter().map(|library| (library.name.clone(), library.source.to_vec())).collect_tree();
        steps.into_iter().try_for_each(|step| step.apply(&mut sources))?;
        let mut pause = Duration::ZERO;
        loop {
            self.link.pause(std::mem::replace(&mut pause, RETRY_PAUSE))?;
            let shared = shared.clone();
            let sources = sources.values().cloned().collect();
            let changed = group
                .runtime
                .block_on(task::spawn_on(&group.runtime, async move { reset_libraries(sources, &shared).await }));
            if changed.unwrap_or(Ok(false)).map_err(|error| ReplayError::failed("function", error))? {
                return Ok(());
            }
        }
    }
}
