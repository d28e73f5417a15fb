//! Creating filters and adding items. Hot path.

use kvorum_keyspace::types::cuckoo::{CuckooFilter, Dimensions, Fingerprint, Header, Insertion, PROBE_COUNT_MAX};
use kvorum_keyspace::types::pages::STORED_PAGE_BYTES;
use kvorum_keyspace::{Collection, DOUBLING_FACTOR, Event, HashSecret, MemberHasher, ValueType};
use kvorum_protocol::{Protocol, Reply};

use super::options::{DEFAULTS, full_bytes, parse_insert, parse_reserve};
use super::read::PROBE_WORK_BYTES;
use crate::errors::{CuckooError, WireError};
use crate::parse::Argv;
use crate::spec::{DbMut, Precision, Size, Sizing, WorstCase, commands};

commands! { [Cuckoo]
    "cf.reserve"  -3 [Write DenyOom] key(1, Grow) write(520, cf_reserve) by_request(1, 0) pads(reserve_padding);
    "cf.add"       3 [Write DenyOom] key(1, Grow) write(521, cf_add) by_keys(add_worst_case);
    "cf.addnx"     3 [Write DenyOom] key(1, Merge) write(522, cf_addnx) by_keys(add_worst_case);
    "cf.insert"   -4 [Write DenyOom] key(1, Grow) counted_write(523, cf_insert, 16) by_keys(insert_worst_case)
        pads(insert_padding);
    "cf.insertnx" -4 [Write DenyOom] key(1, Merge) counted_write(524, cf_insertnx, 16) by_keys(insertnx_worst_case)
        pads(insert_padding);
}

/// A filter with this many layers takes no more items; Redis's `cf-max-expansions`. As in Redis, only a command's first
/// item is checked.
const OPEN_LAYER_COUNT_MAX: usize = 32;

/// § The probes that CF.INSERT may make, and those that each item adds. Most items need far fewer, but copies of one
/// item open layer after layer, and the group's writes wait meanwhile.
const INSERT_PROBE_COUNT: usize = 1 << 23;
const ITEM_PROBE_COUNT: usize = 32;

/// What happens to an item that the filter seems to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Known {
    AddedAgain,
    Skipped,
}

fn reserve_padding(args: Argv<'_>) -> Option<usize> {
    full_bytes(&Header::new(parse_reserve(args).ok()?))
}

fn insert_padding(mut args: Argv<'_>) -> Option<usize> {
    full_bytes(&Header::new(parse_insert("cf.insert", &mut args).ok()??))
}

fn cf_reserve(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let dimensions = parse_reserve(args)?;
    db.update(key, |filter: &mut CuckooFilter| match filter.exists() {
        true => Err(CuckooError::Exists.into()),
        false => Ok(filter.create(Header::new(dimensions)).ok_or(CuckooError::CannotCreate)?),
    })?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

fn cf_add(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    add_one(Known::AddedAgain, args, db, reply)
}

fn cf_addnx(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    add_one(Known::Skipped, args, db, reply)
}

fn cf_insert(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    add_all(Known::AddedAgain, args, db, reply)
}

fn cf_insertnx(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    add_all(Known::Skipped, args, db, reply)
}

fn add_one(known: Known, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let item = args.word()?;
    let layer_count_max = open_layer_count_max(db);
    let is_added = db.update(key, |filter| {
        open(filter, Some(DEFAULTS), layer_count_max)?;
        match known.add(filter, item, &mut 0) {
            None => Ok(false),
            Some(Insertion::Inserted) => Ok(true),
            Some(Insertion::Full) => Err(CuckooError::Full.into()),
            Some(Insertion::TooLarge) => Err(CuckooError::CannotGrow.into()),
        }
    })?;
    db.notify_if(is_added, Event::Silent, key);
    reply.boolean(is_added);
    Ok(())
}

/// If the items take too much work, the reply ends with an error in place of the first one that was left out.
fn add_all(known: Known, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let dimensions = parse_insert(known.command(), &mut args)?;
    let item_count = args.len();
    let layer_count_max = open_layer_count_max(db);
    let share = if db.is_from_redis() { PROBE_COUNT_MAX } else { INSERT_PROBE_COUNT + item_count * ITEM_PROBE_COUNT };
    let probe_count_max = share.min(PROBE_COUNT_MAX);
    let work_bytes = |filter: &CuckooFilter| {
        let header = if filter.exists() { filter.header() } else { Header::new(dimensions.unwrap_or(DEFAULTS)) };
        let layer_count = header.layer_count + item_count / header.layer_bytes(0);
        let probe_count = 2 * layer_count + usize::from(header.dimensions.displacement_count);
        item_count.saturating_mul(probe_count).min(probe_count_max) * PROBE_WORK_BYTES
    };
    let answers: Vec<_> = db.update_long(key, work_bytes, |filter| {
        open(filter, dimensions, layer_count_max)?;
        let mut probe_count = 0;
        let add = |item| (probe_count < probe_count_max).then(|| known.add(filter, item, &mut probe_count));
        Ok(args.map_while(add).collect())
    })?;
    db.notify_if(answers.contains(&Some(Insertion::Inserted)), Event::Silent, key);
    let is_cut = answers.len() < item_count;
    let is_from_redis = db.is_from_redis();
    let has_booleans = known == Known::AddedAgain && reply.protocol() == Protocol::Resp3;
    reply.array(answers.len() + usize::from(is_cut));
    for answer in answers {
        match answer {
            // § Redis has stored this item, so only an error keeps the link from going on without it.
            Some(Insertion::TooLarge) if is_from_redis => WireError::from(CuckooError::CannotGrow).reply(reply),
            Some(insertion) if has_booleans => reply.boolean(insertion == Insertion::Inserted),
            Some(Insertion::Inserted) => reply.integer(1),
            Some(Insertion::Full | Insertion::TooLarge) => reply.integer(-1),
            None => reply.integer(0),
        }
    }
    if is_cut {
        WireError::from(CuckooError::TooManyItems).reply(reply);
    }
    Ok(())
}

/// Redis passes on only the commands that its own setting has allowed.
fn open_layer_count_max(db: &DbMut<'_, '_>) -> usize {
    if db.is_from_redis() { usize::MAX } else { OPEN_LAYER_COUNT_MAX }
}

/// Creates a missing filter, or checks that an existing one still takes items.
fn open(filter: &mut CuckooFilter, dimensions: Option<Dimensions>, layer_count_max: usize) -> Result<(), CuckooError> {
    if !filter.exists() {
        filter.create(Header::new(dimensions.ok_or(CuckooError::NotFound)?)).ok_or(CuckooError::CannotCreate)
    } else if filter.header().layer_count >= layer_count_max {
        Err(CuckooError::TooManyLayers)
    } else {
        Ok(())
    }
}

fn add_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    sizing.grow(args.next()?, Size { bytes: STORED_PAGE_BYTES, len: 1 });
    Some(WorstCase::keeping(STORED_PAGE_BYTES))
}

fn insert_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    Known::AddedAgain.worst_case(args, sizing)
}

fn insertnx_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    Known::Skipped.worst_case(args, sizing)
}

impl Known {
    fn command(self) -> &'static str {
        match self {
            Self::AddedAgain => "cf.insert",
            Self::Skipped => "cf.insertnx",
        }
    }

    /// `None` if the item is skipped.
    #[inline]
    fn add(self, filter: &mut CuckooFilter, item: &[u8], probe_count: &mut usize) -> Option<Insertion> {
        let fingerprint = Fingerprint::of(item);
        if self == Self::Skipped {
            *probe_count += 2 * filter.header().layer_count;
            if filter.contains(fingerprint) {
                return None;
            }
        }
        Some(filter.insert(fingerprint, probe_count))
    }

    /// Each item may be the first in its page, since repeated items can open any number of layers. Usually far fewer
    /// are, so the exact bound adds the items to a clone.
    fn worst_case(self, mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
        let key = args.next()?;
        let dimensions = parse_insert(self.command(), &mut args).ok()?;
        let len = args.len() as u64;
        let page_count = match sizing.precision {
            Precision::Quick => None,
            Precision::Exact { bytes_max } => {
                let measure = |filter| self.measure(filter, dimensions, args.clone(), bytes_max);
                // The stored filter may have expired when the op has its turn.
                let is_lasting = sizing.stored(key, |entry| entry.expire_at().is_none()) == Some(true);
                let missing = Collection::new(ValueType::Cuckoo, MemberHasher::new(HashSecret([0; 4])));
                let in_new = if is_lasting { Some(0) } else { measure(missing.into()) };
                in_new.zip(sizing.collection(key).map_or(Some(0), measure)).map(|(new, stored)| new.max(stored))
            }
        };
        let bytes = page_count.unwrap_or(len) * STORED_PAGE_BYTES;
        sizing.grow(key, Size { bytes, len });
        // Each item's answer takes one byte in a list.
        Some(WorstCase::keeping(bytes).and_working(DOUBLING_FACTOR * len))
    }

    /// The pages that the items store in `filter`. `None` if finding that out could allocate more than `bytes_max`.
    fn measure(
        self,
        mut filter: CuckooFilter,
        dimensions: Option<Dimensions>,
        items: Argv<'_>,
        bytes_max: u64,
    ) -> Option<u64> {
        let old_count = filter.stored_page_count();
        let mut probe_count = 0;
        if open(&mut filter, dimensions, usize::MAX).is_err() {
            return Some(0);
        }
        for item in items {
            if filter.stored_page_count() as u64 * STORED_PAGE_BYTES > bytes_max {
                return None;
            }
            if probe_count < PROBE_COUNT_MAX {
                self.add(&mut filter, item, &mut probe_count);
            }
        }
        Some((filter.stored_page_count() - old_count) as u64)
    }
}
