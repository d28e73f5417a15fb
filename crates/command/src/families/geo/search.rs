//! Finding the places in an area: GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS commands.

use std::ops::Range;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::zset::SortedSet;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::feature::Formerly;
use smallvec::SmallVec;

use crate::errors::{GeoError, WireError};
use crate::families::geo::point::Point;
use crate::families::geo::polygon::Polygon;
use crate::families::geo::query::{Center, Form, Order, Query, destination_index};
use crate::families::zset::{selection_worst_case, store_members};
use crate::parse::Argv;
use crate::spec::{Db, DbMut, KeyFind, Sizing, WorstCase, check_scratch, commands};

commands! { [Geo]
    "geosearch" -7 [Readonly] key(1, Read) long_read(geosearch);
    "geosearchstore" -8 [Write DenyOom] key(1, Replace) key(2, Read) long_write(271, geosearchstore)
        by_keys(geosearchstore_worst_case) is(ReplacesKey);
    "georadius" -6 [Write DenyOom] key(1, Read)
        keyword_keys("STORE", 6, ONE_KEY, Replace, accept) found_by(destination::<6, false>)
        keyword_keys("STOREDIST", 6, ONE_KEY, Replace, accept) found_by(destination::<6, true>)
        long_write(272, georadius) by_keys(georadius_worst_case)
        lists_found(|args, source| found_bytes(args, Center::Point, source));
    "georadiusbymember" -5 [Write DenyOom] key(1, Read)
        keyword_keys("STORE", 5, ONE_KEY, Replace, accept) found_by(destination::<5, false>)
        keyword_keys("STOREDIST", 5, ONE_KEY, Replace, accept) found_by(destination::<5, true>)
        long_write(273, georadiusbymember) by_keys(georadiusbymember_worst_case)
        lists_found(|args, source| found_bytes(args, Center::Member, source));
    "georadius_ro" -6 [Readonly] key(1, Read) long_read(georadius_ro);
    "georadiusbymember_ro" -5 [Readonly] key(1, Read) long_read(georadiusbymember_ro);
}

const ONE_KEY: KeyFind = KeyFind::Range { last: 0, step: 1, limit: 0 };
/// Measuring a distance takes about as long as copying this many bytes.
const DISTANCE_WORK_BYTES: usize = 512;
/// The same for testing a place against one edge of a polygon.
const EDGE_WORK_BYTES: usize = 8;
/// The most such tests in one search, which take a few seconds. § A constant, since replicas must agree on the outcome.
const EDGE_TESTS_MAX: usize = 1 << 31;
/// The memory of a list of places, in multiples of the places. Derived: the list may have doubled, and sorting it takes
/// a second list.
const PLACE_COPIES: usize = 3;

/// A query on one sorted set.
struct Search<'a> {
    query: &'a Query<'a>,
    zset: &'a SortedSet,
    /// The ranks of the members in the cells that cover the area.
    candidates: SmallVec<Range<usize>, 9>,
}

struct Place<'a> {
    member: &'a [u8],
    score: f64,
    meters: f64,
}

/// No options keep the keys from being found. Their errors come after WRONGTYPE, so the command reports them.
fn accept(_: &mut Argv<'_>) -> Result<(), WireError> {
    Ok(())
}

/// The destination's index if its keyword is STOREDIST (`IS_DISTANCE`) or STORE. The options begin at index `FROM`.
fn destination<const FROM: usize, const IS_DISTANCE: bool>(args: &Args<'_>) -> Option<usize> {
    let index = FROM + destination_index(args.iter().skip(FROM))?;
    (args[index - 1].eq_ignore_ascii_case(b"storedist") == IS_DISTANCE).then_some(index)
}

fn geosearch(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::Search, db, reply)
}

fn georadius_ro(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::RadiusReadOnly(Center::Point), db, reply)
}

fn georadiusbymember_ro(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::RadiusReadOnly(Center::Member), db, reply)
}

fn geosearchstore(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    write(args, Form::SearchStore, db, reply)
}

fn georadius(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    write(args, Form::Radius(Center::Point), db, reply)
}

fn georadiusbymember(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    write(args, Form::Radius(Center::Member), db, reply)
}

fn read(mut args: Argv<'_>, form: Form, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let zset = db.get::<SortedSet>(args.word()?)?;
    db.work(args.clone().map(<[u8]>::len).sum())?;
    let query = Query::parse(args, form, zset.as_ref())?;
    let Some(zset) = zset else {
        reply.array(0);
        return Ok(());
    };
    let search = Search::new(&query, &zset)?;
    db.work(search.work_bytes())?;
    let places = search.places(reply)?;
    db.work(places.iter().map(|place| place.member.len()).sum())?;
    reply_places(&places, &query, reply);
    Ok(())
}

fn write(mut args: Argv<'_>, form: Form, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let first_key = if form == Form::SearchStore { args.next() } else { None };
    let zset = db.get::<SortedSet>(args.word()?)?;
    let query = Query::parse(args, form, zset.as_ref())?;
    if query.polygon().is_some() {
        db.refuse_formerly(Formerly::NoRedis8Options)?;
    }
    let destination = first_key.or(query.destination);
    if destination.is_none() && reply.is_discarded() {
        return Ok(());
    }
    let search = zset.as_ref().map(|zset| Search::new(&query, zset)).transpose()?;
    let places = search.map(|search| db.compute(search.work_bytes(), || search.places(&mut Reply::discard())));
    let places = places.transpose()?.unwrap_or_default();
    let work_bytes = places.iter().map(|place| DISTANCE_WORK_BYTES + place.member.len()).sum();
    let score =
        |place: &Place<'_>| if query.stores_distance { place.meters / query.unit().meters } else { place.score };
    let members = places.iter().map(|place| (place.member, score(place)));
    let event = if form == Form::SearchStore { Event::Geosearchstore } else { Event::Georadiusstore };
    match destination {
        Some(key) => store_members(key, members, work_bytes, event, db, reply),
        None => db.compute(work_bytes, || reply_places(&places, &query, reply)),
    }
    Ok(())
}

/// A generous estimate of what a write around a center finds in `source`; `None` for a malformed request.
fn found_bytes(args: &Args<'_>, center: Center, source: &SortedSet) -> Option<usize> {
    let query = Query::parse(Argv::of_words(args.behind(2)), Form::Radius(center), Some(source)).ok()?;
    let count = Search::new(&query, source).ok()?.candidate_count();
    // A sorted set stores each member twice.
    Some(source.work_bytes(2 * count.min(query.count.unwrap_or(count))))
}

fn geosearchstore_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    write_worst_case(args, Form::SearchStore, sizing)
}

fn georadius_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    write_worst_case(args, Form::Radius(Center::Point), sizing)
}

fn georadiusbymember_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    write_worst_case(args, Form::Radius(Center::Member), sizing)
}

fn write_worst_case(mut args: Argv<'_>, form: Form, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let first_key = if form == Form::SearchStore { args.next() } else { None };
    let source = args.next()?;
    let zset = sizing.collection::<SortedSet>(source);
    let pending = sizing.pending(source);
    let query = Query::parse(args.clone(), form, None).ok()?;
    let candidates = match (&zset, query.member) {
        (Some(zset), None) if !pending.is_replaced => Search::new(&query, zset).ok()?.candidates,
        // § An op ahead may add or move the member at the center, so the areas around all its possible places count.
        (Some(zset), Some(member)) if let Some(scores) = sizing.pending_scores(source, member) => {
            let mut candidates = SmallVec::new();
            for score in scores.into_iter().chain(zset.score(member)) {
                let query = Query::parse_around(args.clone(), form, score).ok()?;
                candidates.extend(Search::new(&query, zset).ok()?.candidates);
            }
            candidates
        }
        (_, _) => std::iter::once(0..zset.as_ref().map_or(0, SortedSet::len)).collect(),
    };
    let count_max = query.count.unwrap_or(usize::MAX);
    let candidate_count = candidates.iter().map(Range::len).sum::<usize>();
    let stored =
        first_key.or(query.destination).map(|key| selection_worst_case((key, source), &candidates, count_max, sizing));
    let place_bytes = (PLACE_COPIES * size_of::<Place<'_>>()) as u64;
    let listed_count = (candidate_count as u64 + pending.added.len).min(listed_count_max(count_max) as u64);
    Some(stored.unwrap_or_default().and_working(listed_count * place_bytes))
}

/// A search for the best `count` places drops the others whenever it has this many.
fn listed_count_max(count: usize) -> usize {
    count.saturating_mul(2).max(1024)
}

fn reply_places(places: &[Place<'_>], query: &Query<'_>, reply: &mut Reply) {
    reply.array(places.len());
    for place in places {
        if query.detail_count() > 0 {
            reply.array(1 + query.detail_count());
        }
        reply.bulk(place.member);
        if query.with_distance {
            query.unit().reply(place.meters, reply);
        }
        if query.with_hash {
            reply.integer(place.score as i64);
        }
        if query.with_position {
            Point::of_score(place.score).reply(reply);
        }
    }
}

impl<'a> Search<'a> {
    fn new(query: &'a Query<'a>, zset: &'a SortedSet) -> Result<Self, GeoError> {
        let scores = query.area().map(|area| area.covering_scores()).unwrap_or_default();
        let candidates = scores.iter().map(|scores| zset.count_below(scores.start)..zset.count_below(scores.end));
        let search = Self { query, zset, candidates: candidates.collect() };
        if search.edge_test_count() <= EDGE_TESTS_MAX { Ok(search) } else { Err(GeoError::PolygonTooCostly) }
    }

    fn candidate_count(&self) -> usize {
        self.candidates.iter().map(Range::len).sum()
    }

    fn edge_test_count(&self) -> usize {
        self.candidate_count().saturating_mul(self.query.polygon().map_or(0, Polygon::edge_count))
    }

    fn work_bytes(&self) -> usize {
        self.candidate_count() * DISTANCE_WORK_BYTES + self.edge_test_count() * EDGE_WORK_BYTES
    }

    fn places(&self, reply: &mut Reply) -> Result<Vec<Place<'a>>, WireError> {
        let area = self.query.area();
        let count = self.query.count.unwrap_or(usize::MAX);
        let candidates = self.candidates.iter().flat_map(|ranks| self.zset.range(ranks.clone()));
        let inside = candidates.filter_map(|(member, score)| {
            Some(Place { member, score, meters: area.as_ref()?.meters_to(Point::of_score(score))? })
        });
        let mut places = Vec::new();
        for place in inside.take(if self.query.takes_any { count } else { usize::MAX }) {
            if places.len() == listed_count_max(count) {
                self.keep_best(&mut places, count);
            }
            if places.len() == places.capacity() {
                check_scratch(reply, PLACE_COPIES * size_of_val(&places[..]))?;
            }
            places.push(place);
        }
        self.keep_best(&mut places, count);
        Ok(places)
    }

    fn keep_best(&self, places: &mut Vec<Place<'_>>, count: usize) {
        // § The sort is stable, so every replica keeps the same places among those at one distance.
        match self.query.order {
            Some(Order::NearestFirst) => places.sort_by(|left, right| left.meters.total_cmp(&right.meters)),
            Some(Order::FarthestFirst) => places.sort_by(|left, right| right.meters.total_cmp(&left.meters)),
            None => (),
        }
        places.truncate(count);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use crate::spec::keys_of;
    use crate::table;

    #[test]
    fn the_keys_of_a_request_are_its_source_and_its_last_destination() {
        for (request, expected) in [
            ("GEORADIUS k 0 0 1 m", "k"),
            ("GEORADIUS k 0 0 1 m STORE", "k"),
            ("GEORADIUS k 0 0 1 m STORE a STOREDIST b store c", "k c"),
            ("GEORADIUS k 0 0 1 m STORE storedist COUNT 1", "k storedist"),
            ("GEORADIUS k 0 0 1 m STOREDIST store STORE b", "k b"),
            ("GEORADIUSBYMEMBER k store 1 m", "k"),
            ("GEORADIUSBYMEMBER k store 1 m STOREDIST a", "k a"),
        ] {
            let words = OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>());
            let keys: Vec<_> = keys_of(table::resolve(&words.args()).unwrap(), &words.args()).collect();
            assert_eq!(keys.join(&b' '), expected.as_bytes(), "{request}");
        }
    }
}
