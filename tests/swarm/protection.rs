//! What a seed with `evict-only` adds: its list, and keys that cross between the cache and the protected keys.
//!
//! § No protected key may be evicted. `evictions` checks each notification, the clients' mirrors excuse no difference in
//! a protected key, and [`Witnesses`] checks that the destination decides after `RENAME`, `COPY`, `MOVE` and `SWAPDB`,
//! and that a set without an expiry stays although it has the cache's prefix.

use std::net::SocketAddr;

use super::plan::{Plan, SPREAD_PREFIX};
use crate::harness::host::VIOLATION;
use crate::harness::{Connection, LIMIT, Reply, eventually};

/// Follows [`SPREAD_PREFIX`] in a spread key, and otherwise begins the key.
pub const CACHE_MARK: &str = "page:";
pub const KEPT_MARK: &str = "page:kept:";
/// The first is the database of some clients. The others are one for each round of the witnesses.
pub const CACHE_DATABASES: [u8; 3] = [3, 10, 11];
/// One for each round of the witnesses.
const PROTECTED_DATABASES: [u8; 2] = [12, 13];
/// For each way of crossing, in each round.
const WITNESS_COUNT: usize = 4;
/// The witnesses expire before the other keys and are never read, so that every policy would evict them early.
const WITNESS_SECONDS: &str = "86400";

/// How the list names the cache. Both forms have the exception [`KEPT_MARK`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheList {
    ByPrefix,
    ByDatabase,
}

/// Keys that were written as cache and have become protected. Each holds its own name.
#[derive(Default)]
pub struct Witnesses {
    protected: Vec<Place>,
    /// Sets and sorted sets that have lost their expiry, outside the listed databases.
    tags: Vec<Place>,
}

#[derive(Debug, Clone)]
struct Place {
    database: u8,
    key: String,
}

impl CacheList {
    pub fn setting(self) -> String {
        let cache = match self {
            Self::ByPrefix => format!("{CACHE_MARK},{SPREAD_PREFIX}{CACHE_MARK}"),
            Self::ByDatabase => CACHE_DATABASES.map(|database| format!("db={database}")).join(","),
        };
        format!("{cache},keep={KEPT_MARK},keep={SPREAD_PREFIX}{KEPT_MARK}")
    }

    /// Does not use the product's matching, which is under test.
    pub fn protects(self, database: u8, key: &[u8]) -> bool {
        let key = key.strip_prefix(SPREAD_PREFIX.as_bytes()).unwrap_or(key);
        let is_listed = match self {
            Self::ByPrefix => key.starts_with(CACHE_MARK.as_bytes()),
            Self::ByDatabase => CACHE_DATABASES.contains(&database),
        };
        !is_listed || key.starts_with(KEPT_MARK.as_bytes())
    }
}

impl Witnesses {
    /// Takes keys across in both directions. Round 0 precedes the load, and must succeed. In round 1 the nodes are full,
    /// so a write may be refused, or its key may be evicted before it has crossed.
    pub fn cross(&mut self, plan: &Plan, node: SocketAddr, round: usize) {
        let Some(list) = plan.memory.cache_list else { return };
        let cache = CACHE_DATABASES[1 + round];
        let protected = PROTECTED_DATABASES[round];
        let mut note = |has_crossed: bool, destination: Place| {
            assert!(has_crossed || round > 0, "{VIOLATION}no key has arrived as {destination:?}");
            if has_crossed && list.protects(destination.database, destination.key.as_bytes()) {
                self.protected.push(destination);
            }
        };
        let place = |database: u8, mark: &str, name: &str, number: usize| {
            let start = if plan.cluster.is_spread && number.is_multiple_of(2) { SPREAD_PREFIX } else { "" };
            Place { database, key: format!("{start}{mark}{{witness{number}}}{name}{round}") }
        };

        if !plan.cluster.has_key_slot_rules() {
            let places = [place(cache, CACHE_MARK, "swapped out", 0), place(protected, CACHE_MARK, "swapped in", 0)];
            let are_written = places.each_ref().map(|source| write(node, source, &source.key));
            let is_swapped = succeeds(node, 0, &["SWAPDB", &cache.to_string(), &protected.to_string()]);
            for ((source, is_written), database) in places.into_iter().zip(are_written).zip([protected, cache]) {
                note(is_written && is_swapped, Place { database, ..source });
            }
        }
        for number in 0..WITNESS_COUNT {
            for (from, to) in [(CACHE_MARK, KEPT_MARK), (KEPT_MARK, CACHE_MARK)] {
                for command in ["RENAME", "COPY"] {
                    let source = place(cache, from, &format!("before {command}"), number);
                    let destination = place(cache, to, &format!("after {command}"), number);
                    let request = [command, &source.key, &destination.key];
                    note(write(node, &source, &destination.key) && succeeds(node, cache, &request), destination);
                }
            }
            for (from, to) in [(cache, protected), (protected, cache)] {
                let source = place(from, CACHE_MARK, &format!("moved from {from} in "), number);
                let request = ["MOVE", &source.key, &to.to_string()];
                let is_moved = write(node, &source, &source.key) && succeeds(node, from, &request);
                note(is_moved, Place { database: to, ..source });
            }
            for command in ["SADD", "ZADD"] {
                let tag = place(protected, CACHE_MARK, command, number);
                let steps: [&[&str]; 3] =
                    [&[command, &tag.key, "1", "1"], &["EXPIRE", &tag.key, WITNESS_SECONDS], &["PERSIST", &tag.key]];
                let is_persistent = steps.iter().all(|request| succeeds(node, protected, request));
                assert!(is_persistent || round > 0, "{VIOLATION}{tag:?} was not made");
                self.tags.extend(is_persistent.then_some(tag));
            }
        }
    }

    pub fn check(&self, node: SocketAddr) {
        for place in &self.protected {
            let reply = read(node, "GET", place);
            let is_kept = matches!(&reply, Reply::Bulk(value) if value == place.key.as_bytes());
            assert!(is_kept, "{VIOLATION}the protected key {place:?} has become {reply:?}");
        }
        for tag in &self.tags {
            assert_eq!(read(node, "EXISTS", tag), Reply::Integer(1), "{VIOLATION}the protected set {tag:?} is gone");
        }
    }
}

fn read(node: SocketAddr, command: &str, place: &Place) -> Reply {
    let mut reply = None;
    let is_read = || {
        reply = ask(node, place.database, &[command, &place.key]);
        reply.is_some()
    };
    eventually(LIMIT, || format!("{place:?} is read"), is_read);
    reply.expect("it was read")
}

fn write(node: SocketAddr, place: &Place, value: &str) -> bool {
    succeeds(node, place.database, &["SET", &place.key, value, "EX", WITNESS_SECONDS])
}

fn succeeds(node: SocketAddr, database: u8, request: &[&str]) -> bool {
    ask(node, database, request).is_some_and(|reply| matches!(reply.text().as_str(), "OK" | "1"))
}

/// Follows redirections. `None` stands for an error or a closed connection.
fn ask(node: SocketAddr, database: u8, request: &[&str]) -> Option<Reply> {
    let mut connection = Connection::open_at(node).ok()?;
    connection.set_timeout(LIMIT);
    assert_eq!(connection.call(&["SELECT", &database.to_string()]).ok()?.text(), "OK");
    match connection.call(request).ok()? {
        Reply::Error(error) if error.starts_with("MOVED ") => {
            ask(error.rsplit(' ').next()?.parse().ok()?, database, request)
        }
        Reply::Error(_) => None,
        reply => Some(reply),
    }
}
