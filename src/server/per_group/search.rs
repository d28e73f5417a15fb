//! One group's part of a search, at the group's leader.
//!
//! The question is a `Task::Search` and one more word with a postcard list of [`Query`]. § All queries of a question
//! see the same cut, and are masked by the wanted slots that the group owned at that cut.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::clock::Boottime;
use crate::cluster::GroupId;
use crate::command::{IndexError, WireError};
use crate::raft::{Group, IndexFailure, IndexFigures, IndexId};
use crate::search::{Aggregation, Budget, Content, Definition, Index, IndexStats, Request, SearchError};
use crate::server::client::Session;
use crate::server::per_group::keyed::Failure;
use crate::server::per_group::question::{Covered, owned_among};
use crate::server::state::Shared;
use crate::slot::SlotSet;

/// How long a query may run in one group if it has no TIMEOUT, and how long at most. A query holds up the index's
/// updates, and in the end the group's writes.
const QUERY_TIME_DEFAULT: Duration = Duration::from_secs(5);
const QUERY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a search waits for an index that is being built. § This is no parking, so it does not end in CLUSTERDOWN.
const BACKFILL_WAIT_MAX: Duration = Duration::from_secs(30);
/// FT.INFO waits only briefly for a backfill, since clients use it to watch one.
const REPORT_WAIT_MAX: Duration = Duration::from_millis(500);
/// The limit on one group's answers to all queries of a transaction.
const ANSWER_BYTES_MAX: usize = 256 << 20;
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
    /// [`IndexReport`]. It is the only query of its question.
    Report,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Searched {
    /// § A name stands for another definition in this later version. The origin has to begin again with that version.
    Outdated(u64),
    /// For each query, its encoded value or its error reply.
    Found(Vec<Result<Bytes, String>>),
    /// The rows would take about this many bytes, which is more than the question allows.
    NeedsRoom(usize),
}

/// One group's share of FT.INFO.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IndexReport {
    pub group: GroupId,
    /// The documents in the covered slots. The other figures are those of the whole group.
    pub documents: u64,
    pub stats: IndexStats,
    pub stale_bucket_count: usize,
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
    shared: &Shared,
    session: &Session,
    group: &Arc<Group>,
    (wanted, version, room_bytes): (SlotSet, u64, usize),
    encoded: &[u8],
) -> Result<Covered<Searched>, Failure> {
    let queries: Vec<Query> = postcard::from_bytes(encoded).map_err(|_| WireError::Misunderstood)?;
    // § A leader that is behind the origin waits.
    let catalog = shared.replication.settings.catalog_from(version).await.ok_or(Failure::NotDone)?;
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
    let report_id = if let [(Query { id, kind: QueryKind::Report, .. }, _)] = &queries[..] { Some(*id) } else { None };
    let wait_max = report_id.and_then(|id| backfill_of(group, id)).map_or(BACKFILL_WAIT_MAX, |_| REPORT_WAIT_MAX);
    let (ids, group_id) = (queries.iter().map(|(query, _)| IndexId(query.id)).collect(), group.id());
    let reading = group.read_indexes_of(ids, wanted, wait_max, move |indexes, slots| {
        let mut run = Run { group: group_id, slots, began: Boottime::now(), room_bytes, bytes: 0, keys: Vec::new() };
        let mut answers = Vec::new();
        for ((query, definition), index) in queries.iter().zip(indexes) {
            match run.answer(&query.kind, definition, index) {
                Err(SearchError::NeedsRoom(bytes)) => {
                    let bytes = (run.bytes + bytes) / (answers.len() + 1) * queries.len();
                    return (Searched::NeedsRoom(bytes), Vec::new());
                }
                answer => answers.push(answer.map_err(|error| error.to_string())),
            }
        }
        (Searched::Found(answers), run.keys)
    });
    match (reading.await, report_id) {
        (Ok((slots, (value, keys))), _) => {
            if !session.marking(shared).untouched {
                group.note_found(keys.iter().map(|key| &key[..]));
            }
            Ok(Covered { slots, value })
        }
        (Err(IndexFailure::NotDone), _) => Err(Failure::NotDone),
        (Err(IndexFailure::OutOfMemory | IndexFailure::StillIndexing), Some(id)) => report_backfill(group, id, &wanted),
        (Err(IndexFailure::DiskFull), _) => Err(WireError::DiskFull.into()),
        (Err(IndexFailure::OutOfMemory), None) => Err(WireError::from(IndexError::NoRoom).into()),
        (Err(IndexFailure::StillIndexing), None) => Err(WireError::from(IndexError::StillIndexing).into()),
    }
}

/// The index's figures, if some of its buckets have yet to be scanned.
fn backfill_of(group: &Group, id: u64) -> Option<IndexFigures> {
    group.index_figures().into_iter().find(|index| index.id.0 == id && index.stale_bucket_count > 0)
}

/// The figures of the last cut. § Without a backfill they would pass for current ones, so the origin asks again.
fn report_backfill(group: &Group, id: u64, wanted: &SlotSet) -> Result<Covered<Searched>, Failure> {
    let IndexFigures { stats, stale_bucket_count, .. } = backfill_of(group, id).ok_or(Failure::NotDone)?;
    let report = IndexReport { group: group.id(), documents: stats.documents, stats, stale_bucket_count };
    Ok(Covered { slots: owned_among(wanted, group), value: Searched::Found(vec![Ok(encode(&report))]) })
}

/// The queries of one question while they run. They share their time and their limit of bytes.
struct Run<'a> {
    group: GroupId,
    slots: &'a SlotSet,
    began: Boottime,
    room_bytes: usize,
    bytes: usize,
    keys: Vec<Bytes>,
}

impl Run<'_> {
    fn answer<C: Content>(
        &mut self,
        kind: &QueryKind,
        definition: &Definition,
        index: &Index<C>,
    ) -> Result<Bytes, SearchError> {
        let too_large = SearchError::Limit { what: "bytes in one group's results", max: ANSWER_BYTES_MAX };
        if self.bytes > ANSWER_BYTES_MAX {
            return Err(too_large);
        }
        let (began, slots, room_bytes) = (self.began, self.slots, self.room_bytes.saturating_sub(self.bytes));
        let search = |request: &Request| {
            let time_max = query_time_max(request.timeout_ms());
            let is_over = || Boottime::now().saturating_since(began) > time_max;
            index.search_within(room_bytes, request, slots, &Budget { is_over: &is_over })
        };
        let mut search_and_mark = |request: &Request| {
            let part = search(request)?;
            self.keys.extend(part.rows.iter().take(MARKED_COUNT_MAX - self.keys.len()).map(|row| row.key.clone()));
            Ok::<_, SearchError>(encode(&part))
        };
        let encoded = match kind {
            QueryKind::Search(words) => search_and_mark(&Request::parse(definition, &borrowed(words))?)?,
            QueryKind::Aggregate(words) => {
                search_and_mark(Aggregation::parse(definition, &borrowed(words))?.request())?
            }
            QueryKind::Keys(count_max) => encode(&search(&Request::for_keys(definition, *count_max))?),
            QueryKind::TagValues(field) => encode(&index.tag_values(field, slots)?),
            QueryKind::Report => {
                let documents = search(&Request::for_keys(definition, 0))?.total;
                encode(&IndexReport { group: self.group, documents, stats: index.stats(), stale_bucket_count: 0 })
            }
        };
        if encoded.len() > room_bytes {
            return Err(SearchError::NeedsRoom(encoded.len()));
        }
        self.bytes += encoded.len();
        if self.bytes > ANSWER_BYTES_MAX { Err(too_large) } else { Ok(encoded) }
    }
}

pub(crate) fn borrowed(words: &[Bytes]) -> Vec<&[u8]> {
    words.iter().map(|word| &word[..]).collect()
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_stdvec(value).expect("plain data encodes").into()
}
