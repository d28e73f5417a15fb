//! SORT and SORT_RO, from the sorted key to the reply.

use std::ops::Range;

use kvorum_keyspace::types::list::{End, List};
use kvorum_keyspace::types::set::Set;
use kvorum_keyspace::types::zset::SortedSet;
use kvorum_keyspace::{Collection, Event, ValueType};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::sort::order::{Order, Unsorted};
use crate::families::sort::pattern::{LOOKUP_WORK_BYTES, look_up};
use crate::families::sort::request::{Request, Sorting, Store, check_patterns, destination_index};
use crate::families::sort::texts::Texts;
use crate::families::sort::view::{BoundedRead, READ_WORK_BYTES_MAX, View, WORKER_WORK_BYTES_MAX};
use crate::families::sort::worst_case::sort_worst_case;
use crate::parse::Argv;
use crate::spec::{Db, DbMut, KeyFind, check_reply_size, check_scratch, commands, reply_or_error};

commands! { [Set SortedSet List Dangerous]
    "sort" -2 [Write DenyOom] key(1, Read)
        keyword_keys("STORE", 2, ONE_KEY, Replace, Argv::word) found_by(destination_index)
        reach(check_patterns) long_write(280, sort) by_keys(sort_worst_case) lists_at_most(LimitOrAll);
    "sort_ro" -2 [Readonly MovableKeys] key(1, Read) reach(check_patterns) long_read(sort_ro);
}

const ONE_KEY: KeyFind = KeyFind::Range { last: 0, step: 1, limit: 0 };
/// A read with LIMIT takes at least this many elements before it drops those that it cannot need.
const PRUNED_AT_ONCE_MIN: usize = 1 << 15;

/// The value of the sorted key.
pub(super) enum Source {
    Missing,
    List(List),
    Set(Set),
    SortedSet(SortedSet),
}

fn sort(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let mut request = Request::parse(args, Store::Allowed)?;
    let source = db.entry(request.key).map(|entry| entry.collection().ok_or(WireError::WrongType));
    let source = Source::of(source.transpose()?)?;
    let Some(destination) = request.destination else {
        // Only the node that answers has to sort. § Lookups remove keys that are due, so every replica makes them.
        if reply.is_discarded() && !request.forms_keys() {
            return Ok(());
        }
        let result = finish(source.weigh(&request, db)?, &request, db)?;
        return db.compute(result.work_bytes(), || reply_with(&result, reply));
    };
    // A set has no order that is worth storing.
    if request.sorting == Sorting::Skipped && matches!(source, Source::Set(_)) {
        request.sorting = Sorting::ByElements;
        request.order.is_alpha = true;
    }
    let result = finish(source.weigh(&request, db)?, &request, db)?;
    let mut list = db.empty::<List>();
    // The result is freed within `compute` too.
    db.compute(result.work_bytes(), || { result }.iter().for_each(|text| list.push(End::Right, text)));
    reply.integer(list.len() as i64);
    db.store(destination, list, Event::Sortstore);
    Ok(())
}

fn sort_ro(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let request = Request::parse(args, Store::Refused)?;
    let source = Source::of(db.collection(request.key)?)?;
    let bytes_left = if request.forms_keys() {
        if db.is_on_worker() { WORKER_WORK_BYTES_MAX } else { READ_WORK_BYTES_MAX }
    } else {
        db.work(source.copy_bytes(source.ranks(&request)).saturating_mul(1 + request.gets.len()))?;
        usize::MAX
    };
    let ranks = source.ranks(&request);
    let mut view = BoundedRead { db, reply, bytes_left };
    let weighed_count = if matches!(request.sorting, Sorting::By(_)) { ranks.len() } else { 0 };
    view.check_work(source.copy_bytes(ranks).saturating_add(weighed_count * LOOKUP_WORK_BYTES))?;
    let unsorted = source.weigh_best(&request, &mut view)?;
    if request.gets.is_empty() {
        db.compute(unsorted.work_bytes(), reply, |reply| {
            reply_or_error(reply, |reply| {
                check_scratch(reply, unsorted.scratch_bytes())?;
                reply_with(&unsorted.sort()?, reply)
            });
        });
        return Ok(());
    }
    // The order decides which keys GET looks up, so this sort cannot wait until the locks are released.
    reply_with(&finish(unsorted, &request, &mut view)?, reply)
}

/// Sorts, and replaces the elements by what GET asks for.
fn finish(unsorted: Unsorted, request: &Request<'_>, view: &mut impl View) -> Result<Texts, WireError> {
    view.admit(|| unsorted.scratch_bytes())?;
    let sorted = view.compute(unsorted.work_bytes(), || unsorted.sort())??;
    if request.gets.is_empty() { Ok(sorted) } else { look_up(&request.gets, &sorted, view) }
}

fn reply_with(result: &Texts, reply: &mut Reply) -> Result<(), WireError> {
    check_reply_size(reply, result.byte_count())?;
    result.reply(reply);
    Ok(())
}

impl Source {
    pub fn of(collection: Option<Collection>) -> Result<Self, WireError> {
        let Some(collection) = collection else { return Ok(Self::Missing) };
        match collection.value_type() {
            ValueType::List => Ok(Self::List(collection.into())),
            ValueType::Set => Ok(Self::Set(collection.into())),
            ValueType::SortedSet => Ok(Self::SortedSet(collection.into())),
            ValueType::String
            | ValueType::Hash
            | ValueType::Stream
            | ValueType::Json
            | ValueType::Bloom
            | ValueType::Cuckoo
            | ValueType::CountMin
            | ValueType::TopK
            | ValueType::TDigest
            | ValueType::TimeSeries
            | ValueType::VectorSet => Err(WireError::WrongType),
        }
    }

    /// Copies the elements that the request needs, and looks up their weights.
    fn weigh(self, request: &Request<'_>, view: &mut impl View) -> Result<Unsorted, WireError> {
        let ranks = self.ranks(request);
        let order = (request.sorting != Sorting::Skipped).then_some(request.order);
        let from = if order.is_none() && self.is_reversed(request.order) { End::Right } else { End::Left };
        let elements = view.compute(self.copy_bytes(ranks.clone()), || self.copy(ranks, from))?;
        let weights = match request.sorting {
            Sorting::By(pattern) => Some(look_up(&[pattern], &elements, view)?),
            Sorting::ByElements | Sorting::Skipped => None,
        };
        Ok(Unsorted { elements, weights, order })
    }

    /// Like [`Self::weigh`], but asks for its memory, and drops the elements beyond LIMIT as it goes.
    fn weigh_best(self, request: &Request<'_>, view: &mut BoundedRead<'_, '_>) -> Result<Unsorted, WireError> {
        let ranks = self.ranks(request);
        let mut best = Texts::default();
        let admit = |ranks: Range<usize>, beside: &Texts, view: &mut BoundedRead<'_, '_>| {
            let mut bytes = beside.byte_count();
            self.visit(ranks.clone(), End::Left, |element| bytes += element.len());
            view.admit(|| Texts::peak_bytes(ranks.len() + beside.len(), bytes))
        };
        let count = request.order.kept(ranks.len()).end;
        let step = (2 * count).max(PRUNED_AT_ONCE_MIN);
        if request.sorting == Sorting::Skipped || request.forms_keys() || ranks.len() <= 2 * step {
            admit(ranks, &best, view)?;
            return self.weigh(request, view);
        }
        for start in ranks.clone().step_by(step) {
            let part = start..ranks.end.min(start + step);
            admit(part.clone(), &best, view)?;
            view.compute(self.copy_bytes(part.clone()), || {
                self.visit(part, End::Left, |element| best.push([element]))
            })?;
            let order = Some(Order { offset: 0, count, ..request.order });
            let unsorted = Unsorted { elements: best, weights: None, order };
            view.admit(|| unsorted.scratch_bytes())?;
            best = view.compute(unsorted.work_bytes(), || unsorted.sort())??;
        }
        Ok(Unsorted { elements: best, weights: None, order: Some(request.order) })
    }

    /// The ranks of the elements that the request needs: all, unless it skips sorting.
    pub fn ranks(&self, request: &Request<'_>) -> Range<usize> {
        let len = match self {
            Self::Missing => 0,
            Self::List(list) => list.len(),
            Self::Set(set) => set.len(),
            Self::SortedSet(zset) => zset.len(),
        };
        let kept = request.order.kept(len);
        match request.sorting {
            Sorting::Skipped if self.is_reversed(request.order) => len - kept.end..len - kept.start,
            Sorting::Skipped => kept,
            Sorting::ByElements | Sorting::By(_) => 0..len,
        }
    }

    /// Whether DESC turns the collection's own order round. A set has none.
    fn is_reversed(&self, order: Order) -> bool {
        order.is_descending && !matches!(self, Self::Set(_))
    }

    fn copy_bytes(&self, ranks: Range<usize>) -> usize {
        match self {
            Self::Missing => 0,
            Self::List(list) => list.work_bytes(ranks.len()).max(list.copy_bytes(ranks)),
            Self::Set(set) => set.work_bytes(ranks.len()),
            Self::SortedSet(zset) => zset.range_work_bytes(ranks),
        }
    }

    fn copy(&self, ranks: Range<usize>, from: End) -> Texts {
        let mut texts = Texts::default();
        self.visit(ranks, from, |element| texts.push([element]));
        texts
    }

    pub fn visit(&self, ranks: Range<usize>, from: End, mut push: impl FnMut(&[u8])) {
        match (self, from) {
            (Self::Missing, _) => (),
            (Self::List(list), End::Left) => list.range(ranks).for_each(|item| push(&item)),
            (Self::List(list), End::Right) => list.range(ranks).rev().for_each(|item| push(&item)),
            (Self::Set(set), _) => set.range(ranks).for_each(|member| push(&member)),
            (Self::SortedSet(zset), End::Left) => zset.range(ranks).for_each(|(member, _)| push(member)),
            (Self::SortedSet(zset), End::Right) => zset.range(ranks).rev().for_each(|(member, _)| push(member)),
        }
    }
}
