//! One group's part of a search, at the group's leader.
//!
//! The question is a `Task::Search` and one more word with a postcard list of [`Query`]. § All queries of a question
//! see the same cut, and are masked by the wanted slots that the group owned at that cut.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::{IndexError, WireError};
use kvorum_group::{Fields, Group, IndexFailure, IndexFigures, IndexId, MemoryBudget};
use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::ledger::POLL_INTERVAL;
use kvorum_runtime::task;
use kvorum_search::{
    Aggregation, Allowance, Budget, Content, Definition, EncodedPart, Hybrid, Index, IndexStats, Request, SearchError,
};
use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::per_group::executor::Executor;
use crate::per_group::keyed::Failure;
use crate::per_group::question::{Covered, owned_among};
use crate::search::MEMORY_WAIT_MAX;
use crate::session::Session;

/// How long a query may run in one group if it has no TIMEOUT, and how long at most. A query holds up its index's
/// updates, and in the end the writes of that index's keys.
const QUERY_TIME_DEFAULT: Duration = Duration::from_secs(5);
const QUERY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a search waits for an index that is being built. § This is no parking, so it does not end in CLUSTERDOWN.
const BACKFILL_WAIT_MAX: Duration = Duration::from_secs(30);
/// FT.INFO waits only briefly for an index's first scan, since clients use it to watch that scan.
const REPORT_WAIT_MAX: Duration = Duration::from_millis(500);
/// Redis indexes this few keys at once, so libraries rely on the count right after FT.CREATE, even on a busy machine.
const FEW_KEYS_MAX: u64 = 10_000;
const FEW_KEYS_WAIT_MAX: Duration = Duration::from_secs(5);
/// The limit on one group's answers to all queries of a transaction.
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// An answer is encoded, and copied again for its way to the origin.
const ANSWER_COPIES: usize = 3;
/// At most so many keys of one answer are marked as read. Longer answers are scans, which say nothing about a key.
const MARKED_COUNT_MAX: usize = 1024;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Query {
    /// The name or alias that the client gave, and the id that it stands for at the origin.
    pub name: Bytes,
    pub id: u64,
    pub kind: QueryKind,
}

/// Each variant names the value of its answer. New variants go to the end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum QueryKind {
    /// The words after `FT.SEARCH name`. A `Part`.
    Search(Vec<Bytes>),
    /// The words after `FT.AGGREGATE name`. A `Part`.
    Aggregate(Vec<Bytes>),
    /// A `Part` with up to so many keys.
    Keys(usize),
    /// The `Vec<Bytes>` of this field's tags.
    TagValues(Bytes),
    /// An [`IndexReport`]. It is the only query of its question.
    Report,
    /// The words after `FT.AGGREGATE name`. A `Fold`.
    Fold(Vec<Bytes>),
    /// The words after `FT.HYBRID name`. The `Part` of the text query, and that of the vector query.
    Hybrid(Vec<Bytes>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Searched {
    /// § A name stands for another definition in this later version. The origin has to begin again with that version.
    Outdated(u64),
    /// For each query, its encoded value or its error reply.
    Found(Vec<Result<Bytes, String>>),
    /// The rows would take about this many bytes, which is more than the question allows.
    NeedsMemory(usize),
}

/// One group's share of FT.INFO.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IndexReport {
    pub group: GroupId,
    /// The documents in the covered slots. The other figures are those of the whole group.
    pub documents: u64,
    pub stats: IndexStats,
    pub stale_bucket_count: usize,
    #[serde(skip)]
    pub is_suspended: bool,
}

impl IndexReport {
    fn encode(&self) -> Bytes {
        encode(&(self, self.is_suspended, self.stats.last_failure.as_deref()))
    }

    pub fn decode(answer: &[u8]) -> Result<Self, WireError> {
        let (mut report, is_suspended, last_failure): (Self, _, Option<_>) =
            postcard::from_bytes(answer).map_err(|_| WireError::Misunderstood)?;
        report.is_suspended = is_suspended;
        report.stats.last_failure = last_failure.map(Arc::new);
        Ok(report)
    }
}

impl QueryKind {
    fn command(&self) -> &'static str {
        match self {
            Self::Search(_) => "ft.search",
            Self::Aggregate(_) | Self::Fold(_) => "ft.aggregate",
            Self::Hybrid(_) => "ft.hybrid",
            Self::Keys(_) => "ft.dropindex",
            Self::TagValues(_) => "ft.tagvals",
            Self::Report => "ft.info",
        }
    }
}

impl Searched {
    pub fn bytes(&self) -> usize {
        if let Self::Found(answers) = self { answers.iter().flatten().map(Bytes::len).sum() } else { 0 }
    }
}

/// The time that a query with this TIMEOUT may take. 0 asks for the longest.
pub(crate) fn query_time_max(timeout_ms: Option<u64>) -> Duration {
    match timeout_ms {
        None => QUERY_TIME_DEFAULT,
        Some(0) => QUERY_TIME_MAX,
        Some(ms) => Duration::from_millis(ms).min(QUERY_TIME_MAX),
    }
}

/// `version` is that of the origin's definitions.
pub(super) async fn search_group(
    executor: &Executor<'_>,
    session: &Session,
    group: &Arc<Group>,
    (wanted, version, available_bytes): (SlotSet, u64, usize),
    encoded: &[u8],
) -> Result<Covered<Searched>, Failure> {
    let queries: Vec<Query> = postcard::from_bytes(encoded).map_err(|_| WireError::Misunderstood)?;
    task::name_command(queries.first().ok_or(WireError::Misunderstood)?.kind.command());
    // § A leader that is behind the origin waits.
    let catalog = executor.local.control.settings.catalog_from(version).await.ok_or(Failure::NotDone)?;
    let with_definition = |query: Query| {
        let (_, definition) = catalog.find(&query.name).filter(|(id, _)| id.0 == query.id)?;
        Some((query, definition))
    };
    let Some(queries) = queries.into_iter().map(with_definition).collect::<Option<Vec<_>>>() else {
        return Ok(Covered { slots: wanted, value: Searched::Outdated(catalog.version()) });
    };
    if group.is_following() && group.lacks_snapshot() {
        return Err(WireError::Loading.into());
    }
    catalog.hand_to(group);
    // § Outside a first scan, FT.INFO waits and fails as a search does. Some libraries name new keys by its count of
    // documents, so a count that is too low would make them overwrite stored ones.
    let first_scan = match &queries[..] {
        [(Query { id, kind: QueryKind::Report, .. }, _)] if group.is_in_first_scan(IndexId(*id)) => Some(*id),
        _ => None,
    };
    let wait_max = match first_scan {
        None => BACKFILL_WAIT_MAX,
        Some(_) if group.keyspace().counters().keys <= FEW_KEYS_MAX => FEW_KEYS_WAIT_MAX,
        Some(_) => REPORT_WAIT_MAX,
    };
    let queries = Arc::new(queries);
    let mut deadline = None;
    let mut pause = POLL_INTERVAL;
    // DD is about the whole index. FT.INFO shows how far the fields of an FT.ALTER are filled.
    let is_whole = queries.iter().any(|(query, _)| matches!(query.kind, QueryKind::Keys(_)));
    let mut fields = if is_whole { Fields::All } else { Fields::Filled };
    let read = loop {
        let ids = queries.iter().map(|(query, _)| IndexId(query.id)).collect();
        let own = group.clone();
        let queries = queries.clone();
        let memory = MemoryBudget::new(&executor.searches.ledger);
        let reading = group.read_indexes_of(ids, (wanted, fields), wait_max, move |indexes, slots| {
            let began = Boottime::now();
            let run = Run { group: &own, slots, began, memory, available_bytes, bytes: 0, keys: Vec::new() };
            run.answer_all(&queries, indexes)
        });
        match reading.await {
            Ok((slots, Ok(found))) => break Ok((slots, found)),
            Err(failure) => break Err(failure),
            Ok((_, Err(SearchError::Unfilled))) => fields = Fields::All,
            // § A query waits for memory without the indexes' lock, since cuts free memory.
            Ok((_, Err(_))) if Instant::now() < *deadline.get_or_insert_with(|| Instant::now() + MEMORY_WAIT_MAX) => {
                pause *= 2;
                tokio::time::sleep(pause).await;
            }
            Ok((_, Err(error))) => return Err(WireError::Relayed(error.to_string()).into()),
        }
    };
    match (read, first_scan) {
        (Ok((slots, (value, keys))), _) => {
            if !session.marking(executor.local).untouched {
                group.note_found(keys.iter().map(|key| &key[..]));
            }
            Ok(Covered { slots, value })
        }
        (Err(IndexFailure::NotDone), _) => Err(Failure::NotDone),
        (Err(IndexFailure::Suspended(_) | IndexFailure::StillIndexing), Some(id)) => {
            report_backfill(group, id, &wanted)
        }
        (Err(IndexFailure::DiskFull), _) => Err(WireError::DiskFull.into()),
        (Err(IndexFailure::Suspended(id)), None) => {
            let (query, definition) = queries.iter().find(|(query, _)| query.id == id.0).expect("it was asked for");
            let named = WireError::Relayed(SearchError::Suspended(definition.name.clone()).to_string());
            Err(if matches!(query.kind, QueryKind::Keys(_)) { IndexError::NoRoom.into() } else { named }.into())
        }
        (Err(IndexFailure::StillIndexing), None) => Err(WireError::from(IndexError::StillIndexing).into()),
    }
}

/// The index's figures, if some of its buckets have yet to be scanned.
fn backfill_of(group: &Group, id: u64) -> Option<IndexFigures> {
    group
        .index_figures()
        .into_iter()
        .find(|index| index.id.0 == id && (index.stale_bucket_count > 0 || index.is_suspended))
}

/// The figures of the last cut. § Without a backfill they would pass for current ones, so the origin asks again.
fn report_backfill(group: &Group, id: u64, wanted: &SlotSet) -> Result<Covered<Searched>, Failure> {
    let IndexFigures { stats, stale_bucket_count, is_suspended, .. } =
        backfill_of(group, id).ok_or(Failure::NotDone)?;
    let report = IndexReport { group: group.id(), documents: stats.documents, stats, stale_bucket_count, is_suspended };
    Ok(Covered { slots: owned_among(wanted, group), value: Searched::Found(vec![Ok(report.encode())]) })
}

/// The queries of one question while they run. They share their time and their limit of bytes.
struct Run<'a> {
    group: &'a Group,
    slots: &'a SlotSet,
    began: Boottime,
    memory: MemoryBudget,
    available_bytes: usize,
    bytes: usize,
    keys: Vec<Bytes>,
}

impl Run<'_> {
    /// Also returns the keys to be marked as read. Fails if the queries have to wait for memory or for a field.
    fn answer_all<C: Content>(
        mut self,
        queries: &[(Query, Arc<Definition>)],
        indexes: &[&Index<C>],
    ) -> Result<(Searched, Vec<Bytes>), SearchError> {
        let mut answers = Vec::new();
        for ((query, definition), index) in queries.iter().zip(indexes) {
            match self.answer(query, definition, index) {
                Err(error @ (SearchError::NoMemory | SearchError::Unfilled)) => return Err(error),
                Err(SearchError::NeedsMemory(bytes)) => {
                    let bytes = (self.bytes + bytes) / (answers.len() + 1) * queries.len();
                    return Ok((Searched::NeedsMemory(bytes), Vec::new()));
                }
                answer => answers.push(answer.map_err(|error| error.to_string())),
            }
        }
        Ok((Searched::Found(answers), self.keys))
    }

    fn answer<C: Content>(
        &mut self,
        query: &Query,
        definition: &Definition,
        index: &Index<C>,
    ) -> Result<Bytes, SearchError> {
        let too_large = SearchError::Limit { what: "bytes in one group's results", max: ANSWER_BYTES_MAX };
        if self.bytes > ANSWER_BYTES_MAX {
            return Err(too_large);
        }
        let began = self.began;
        let slots = self.slots;
        let available_bytes = self.available_bytes.saturating_sub(self.bytes);
        let memory = &self.memory;
        let is_late =
            |request: &Request| Boottime::now().saturating_since(began) > query_time_max(request.timeout_ms());
        let search_within = |available_bytes, request: &Request, note: &mut dyn FnMut(&[u8])| {
            let is_over = || is_late(request);
            let part =
                index.search_within(available_bytes, request, slots, &Budget { is_over: &is_over, memory }, note)?;
            memory.spend((ANSWER_COPIES - 1) * part.len())?;
            Ok::<_, SearchError>(Bytes::from(part))
        };
        let search = |request: &Request, note: &mut dyn FnMut(&[u8])| search_within(available_bytes, request, note);
        let mut mark = |key: &[u8]| {
            if self.keys.len() < MARKED_COUNT_MAX {
                self.keys.push(Bytes::copy_from_slice(key));
            }
        };
        let encoded = match &query.kind {
            QueryKind::Search(words) => search(&Request::parse(definition, &borrowed(words))?, &mut mark)?,
            QueryKind::Aggregate(words) => {
                search(Aggregation::parse(definition, &borrowed(words))?.request(), &mut mark)?
            }
            QueryKind::Fold(words) => {
                let aggregation = Aggregation::parse(definition, &borrowed(words))?;
                let is_over = || is_late(aggregation.request());
                let spent_bytes = memory.spent_bytes();
                let fold = aggregation.fold(
                    (index, slots),
                    available_bytes,
                    &Budget { is_over: &is_over, memory },
                    &mut mark,
                )?;
                memory.reserve(memory.spent_bytes() - spent_bytes)?;
                encode(&fold)
            }
            QueryKind::Hybrid(words) => Hybrid::parse(definition, &borrowed(words))?
                .answer(available_bytes, |available_bytes, side| search_within(available_bytes, side, &mut mark))?,
            QueryKind::Keys(count_max) => search(&Request::for_keys(definition, *count_max), &mut |_| ())?,
            QueryKind::TagValues(field) => {
                let tags = index.tag_values(field, slots, memory)?;
                memory.spend(ANSWER_COPIES * tags.iter().map(Bytes::len).sum::<usize>())?;
                // The origin needs far more memory for a short tag than its encoding takes.
                let bytes = tags.iter().map(|tag| size_of_val(tag) + tag.len()).sum();
                if bytes > available_bytes {
                    return Err(SearchError::NeedsMemory(bytes));
                }
                encode(&tags)
            }
            QueryKind::Report => {
                let part = search(&Request::for_keys(definition, 0), &mut |_| ())?;
                let documents = EncodedPart::read(&part).expect("it was just encoded").total;
                let group = self.group.id();
                let stats = index.stats();
                let stale_bucket_count = backfill_of(self.group, query.id).map_or(0, |index| index.stale_bucket_count);
                IndexReport { group, documents, stats, stale_bucket_count, is_suspended: false }.encode()
            }
        };
        if encoded.len() > available_bytes {
            return Err(SearchError::NeedsMemory(encoded.len()));
        }
        self.bytes += encoded.len();
        if self.bytes > ANSWER_BYTES_MAX { Err(too_large) } else { Ok(encoded) }
    }
}

pub(crate) fn borrowed(words: &[Bytes]) -> Vec<&[u8]> {
    words.iter().map(|word| &word[..]).collect()
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("plain data encodes").into()
}
