//! Removing items, and compacting the layers that this leaves half empty.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::cuckoo::{CuckooFilter, FILTER_BYTES_MAX, Fingerprint, LAYER_COUNT_MAX, PROBE_COUNT_MAX};
use kvorum_keyspace::types::pages::{PAGE_BYTES, STORED_PAGE_BYTES};
use kvorum_protocol::Reply;

use super::read::PROBE_WORK_BYTES;
use crate::errors::{CuckooError, WireError};
use crate::parse::Argv;
use crate::spec::{DbMut, Size, Sizing, WorstCase, commands};

commands! { [Cuckoo]
    "cf.del"     3 [Write Fast] key(1, Take) long_write(525, cf_del) by_keys(del_worst_case) touches(CompactedIfDue);
    "cf.compact" 2 [Write]      key(1, Edit) long_write(526, cf_compact) by_keys(compact_worst_case) touches(Compacted);
}

/// As in Redis, a key of another type counts as missing.
fn cf_del(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let fingerprint = Fingerprint::of(args.word()?);
    let work_bytes = |filter: &CuckooFilter| {
        let compacts = filter.exists() && filter.header().is_compaction_due(1) && filter.contains(fingerprint);
        if compacts { compaction_bytes(filter) } else { 0 }
    };
    let removed = db.update_long(key, work_bytes, |filter| Ok(filter.exists().then(|| filter.remove(fingerprint))));
    let is_removed = removed.ok().flatten().ok_or(CuckooError::NotFoundByDel)?;
    db.notify_if(is_removed, Event::Silent, key);
    reply.boolean(is_removed);
    Ok(())
}

fn cf_compact(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let compacted = db.update_long(key, compaction_bytes, |filter| Ok(filter.exists().then(|| filter.compact())));
    compacted.ok().flatten().ok_or(CuckooError::NotFoundByCompact)?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

/// Each stored byte may be a fingerprint that tries every older layer.
fn compaction_bytes(filter: &CuckooFilter) -> usize {
    let older_count = if filter.exists() { filter.header().layer_count - 1 } else { 0 };
    (filter.stored_page_count() * PAGE_BYTES * older_count).min(PROBE_COUNT_MAX) * PROBE_WORK_BYTES
}

fn del_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let delete_count = sizing.noted(key).added.len + 1;
    let filter = sizing.collection::<CuckooFilter>(key);
    Some(compaction_worst_case(key, filter.filter(|filter| filter.header().is_compaction_due(delete_count)), sizing))
}

fn compact_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    Some(compaction_worst_case(key, sizing.collection(key), sizing))
}

/// A fingerprint that moves into an older layer may be the first in its page. That happens at most once to each: to
/// those of `compacted`, which is the stored filter if it may be compacted, and to those that the ops ahead add.
///
/// Every op of the family notes one element for each item, and at most one page for it. So the bytes that were noted
/// beyond that are for compactions, and are not counted again.
fn compaction_worst_case(key: &[u8], compacted: Option<CuckooFilter>, sizing: &mut Sizing<'_>) -> WorstCase {
    const PAGE_COUNT_MAX: u64 = (FILTER_BYTES_MAX / PAGE_BYTES + LAYER_COUNT_MAX) as u64;
    let noted = sizing.noted(key);
    let bytes = if noted.is_replaced {
        sizing.size(key).bytes.min(PAGE_COUNT_MAX) * STORED_PAGE_BYTES
    } else {
        let page_count = compacted.map_or(0, |filter| filter.compacted_pages_max() as u64) + noted.added.len;
        let counted_bytes = noted.added.bytes.saturating_sub(noted.added.len * STORED_PAGE_BYTES);
        (page_count * STORED_PAGE_BYTES).saturating_sub(counted_bytes)
    };
    // A deletion stores no page. It is noted as an item, because it brings the next compaction nearer.
    sizing.grow(key, Size { bytes: bytes + STORED_PAGE_BYTES, len: 1 });
    WorstCase::keeping(bytes)
}
