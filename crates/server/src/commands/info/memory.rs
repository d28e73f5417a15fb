//! MEMORY, but for USAGE, which is a read like any other, in `command`.

use std::collections::BTreeSet;

use kvorum_command::MemoryCommand;
use kvorum_config::EvictionPolicy;
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::Reply;
use kvorum_runtime::ledger::signed;

use crate::commands::context::CommandContext;
use crate::commands::info::figures;
use crate::commands::info::figures::Figures;

/// Below this there is nothing to diagnose; Redis's number.
const DATASET_BYTES_MIN: u64 = 5 << 20;
/// Up to this much memory beside the data is not worth a remark, however little data there is.
const OVERHEAD_BYTES_USUAL: u64 = 128 << 20;

pub fn run(command: MemoryCommand, context: &mut CommandContext<'_>) {
    let shared = context.shared;
    let figures = || Figures::gather(&BTreeSet::new(), shared);
    match command {
        MemoryCommand::Stats => stats(&figures(), context.reply),
        MemoryCommand::Doctor => context.reply.verbatim("txt", doctor(&figures()).as_bytes()),
        MemoryCommand::Purge => {
            shared.purge_requested.store(true, std::sync::atomic::Ordering::Relaxed);
            context.reply.ok();
        }
        MemoryCommand::MallocStats => context.reply.bulk(b"The allocator keeps no statistics; see MEMORY STATS."),
    }
}

enum Value {
    Count(u64),
    Ratio(f64),
}

/// Names and order of Redis 7.4, followed by Kvorum's own.
fn stats(figures: &Figures, reply: &mut Reply) {
    let values = values(figures);
    let has_keys = |database: &usize| figures.led().any(|group| group.databases[*database].keys > 0);
    let databases: Vec<usize> = (0..DATABASE_COUNT).filter(has_keys).collect();
    reply.map(values.len() + databases.len() + figures.memory.named().count());
    for (name, value) in values {
        // Redis puts the databases before its sums of overheads.
        for database in databases.iter().filter(|_| name == "overhead.db.hashtable.lut") {
            reply.bulk(format!("db.{database}").as_bytes());
            reply.map(2);
            // Tables hold keys and values in one piece here: what a table costs beside them is in the overhead.
            for field in ["overhead.hashtable.main", "overhead.hashtable.expires"] {
                reply.bulk(field.as_bytes());
                reply.integer(0);
            }
        }
        reply.bulk(name.as_bytes());
        match value {
            Value::Count(bytes) => reply.integer(signed(bytes)),
            Value::Ratio(ratio) => reply.double(ratio),
        }
    }
    for (name, bytes) in figures.memory.named() {
        reply.bulk(format!("memory.{name}").as_bytes());
        reply.integer(signed(bytes));
    }
}

fn values(figures: &Figures) -> Vec<(&'static str, Value)> {
    let used = figures.used_bytes();
    let most = figures.used_bytes_max;
    let resident = figures.process.resident_bytes;
    let allocated = figures.process.allocated_bytes;
    // All replicas' keys: it is their bytes that are counted.
    let keys: u64 = figures.groups.iter().map(|group| group.keys).sum();
    let ratio = |part: u64, whole: u64| Value::Ratio(figures::ratio(part, whole));
    let percent = |part: u64, whole: u64| ratio(part.saturating_mul(100), whole);
    vec![
        ("peak.allocated", Value::Count(most)),
        ("total.allocated", Value::Count(used)),
        ("startup.allocated", Value::Count(figures.startup_bytes)),
        ("replication.backlog", Value::Count(0)),
        ("clients.slaves", Value::Count(0)),
        ("clients.normal", Value::Count(figures.clients.bytes)),
        ("cluster.links", Value::Count(0)),
        ("aof.buffer", Value::Count(figures.log_memory_bytes)),
        ("lua.caches", Value::Count(figures.scripts.script_bytes)),
        ("functions.caches", Value::Count(figures.scripts.library_bytes)),
        // Keys are kept in sorted vectors, which have no lookup table and are never rehashed.
        ("overhead.db.hashtable.lut", Value::Count(0)),
        ("overhead.db.hashtable.rehashing", Value::Count(0)),
        ("overhead.total", Value::Count(figures.overhead_bytes())),
        ("db.dict.rehashing.count", Value::Count(0)),
        ("keys.count", Value::Count(keys)),
        ("keys.bytes-per-key", Value::Count(used.checked_div(keys).unwrap_or(0))),
        ("dataset.bytes", Value::Count(used)),
        ("dataset.percentage", percent(used, figures.grown_bytes())),
        ("peak.percentage", percent(used, most)),
        ("allocator.allocated", Value::Count(allocated)),
        ("allocator.active", Value::Count(allocated)),
        ("allocator.resident", Value::Count(resident)),
        ("allocator.muzzy", Value::Count(0)),
        // What the allocator holds free is not known apart from what the program does not use.
        ("allocator-fragmentation.ratio", Value::Ratio(1.0)),
        ("allocator-fragmentation.bytes", Value::Count(0)),
        ("allocator-rss.ratio", ratio(resident, allocated)),
        ("allocator-rss.bytes", Value::Count(resident.saturating_sub(allocated))),
        ("rss-overhead.ratio", Value::Ratio(1.0)),
        ("rss-overhead.bytes", Value::Count(0)),
        ("fragmentation", ratio(resident, figures.accounted_bytes())),
        ("fragmentation.bytes", Value::Count(resident.saturating_sub(figures.accounted_bytes()))),
        ("maxmemory", Value::Count(figures.maxmemory_bytes)),
        ("keys.evicted", Value::Count(figures.stats.evicted_keys)),
        ("keys.hit-ratio", Value::Ratio(figures.hit_ratio())),
    ]
}

fn doctor(figures: &Figures) -> String {
    let policy = match &figures.evict_only {
        Some(list) => format!("{} for the cache {list:?}", figures.evict_only_policy),
        None => figures.maxmemory_policy.clone(),
    };
    let limit = match figures.maxmemory_bytes {
        0 => format!("without maxmemory, with the policy {policy}"),
        bytes => format!("maxmemory is {bytes} with the policy {policy}"),
    };
    let ledger: Vec<_> = figures.memory.named().map(|(name, bytes)| format!("{name} {bytes}")).collect();
    let summary = [
        format!("Data: {} bytes in {} replicas, {limit}.", figures.used_bytes(), figures.groups.len()),
        format!("Evictable: {} keys in {} bytes.", figures.cache.evictable_keys, figures.cache.evictable_bytes),
        format!("Protected: {} keys in {} bytes.", figures.cache.protected_keys, figures.cache.protected_bytes),
        format!("The node's memory in bytes: {}.", ledger.join(", ")),
        format!("Log in memory: {} bytes.", figures.log_memory_bytes),
        format!("Client buffers: {} bytes.", figures.clients.bytes),
        format!("Resident in all: {} bytes.", figures.process.resident_bytes),
        format!("Evicted: {} keys.", figures.stats.evicted_keys),
        format!("Hit ratio: {:.1} %.", 100.0 * figures.hit_ratio()),
    ];
    summary.iter().map(String::as_str).chain(findings(figures)).flat_map(|line| [line, "\n"]).collect()
}

fn findings(figures: &Figures) -> Vec<&'static str> {
    let used = figures.used_bytes();
    let has_list = figures.evict_only.is_some();
    let noeviction = EvictionPolicy::Noeviction.to_string();
    let refuses = !has_list && figures.maxmemory_policy == noeviction;
    let nearly_fills = |bytes: u64, max: u64| max > 0 && bytes >= max - max / 10;
    let bounds = [figures.memory.capacity_bytes, figures.maxmemory_bytes];
    let nearly_fills_node = |bytes: u64| bounds.into_iter().any(|max| nearly_fills(bytes, max));
    let is_large = used >= DATASET_BYTES_MIN;
    let unexplained = figures.process.resident_bytes.saturating_sub(figures.accounted_bytes());
    let findings = [
        (
            refuses && nearly_fills(used, figures.memory.capacity_bytes),
            "The data takes over 90 % of the node's capacity and nothing is evicted, so writes are refused when it is \
             full. Raise the node's memory limit or choose a maxmemory-policy.",
        ),
        (figures.memory.is_low, "Little memory is free, so writers are slowed and stalled clients are closed."),
        (
            refuses && nearly_fills(used, figures.maxmemory_bytes),
            "The data takes over 90 % of maxmemory and nothing is evicted, so writes are refused at the limit. Raise \
             maxmemory or choose a maxmemory-policy.",
        ),
        (
            has_list && !figures.cache.is_recounting && nearly_fills_node(figures.cache.protected_bytes),
            "Protected keys take over 90 % of the room for data, and writes are refused when they fill it. Raise the \
             node's memory limit or maxmemory, delete keys, or add to evict-only.",
        ),
        (
            has_list && figures.evict_only_policy == noeviction && nearly_fills_node(used),
            "The data takes over 90 % of its room and evict-only-policy is noeviction, so writes are refused when it \
             is full. Choose another evict-only-policy.",
        ),
        (
            is_large && figures.used_bytes_max > used + used / 2,
            "This node once held more than 150 % of the data that it holds now.",
        ),
        (
            unexplained > (used / 2).max(OVERHEAD_BYTES_USUAL),
            "Much resident memory is neither data, log nor client buffers. That is usual during a snapshot and shortly \
             after many keys were deleted.",
        ),
        (
            figures.clients.bytes > (used / 2).max(OVERHEAD_BYTES_USUAL),
            "Client buffers are large, and maxmemory does not cover them. CLIENT LIST shows each client's tot-mem.",
        ),
    ];
    let found: Vec<_> = findings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect();
    match (found.is_empty(), is_large) {
        (false, _) => found,
        (true, true) => vec!["Nothing looks wrong."],
        (true, false) => vec!["There is too little data to find anything wrong with it."],
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::Protocol;
    use redis_protocol::resp2::types::OwnedFrame as Frame;

    use super::*;
    use crate::commands::info::figures::GroupFigures;

    fn figures(keys: u64, bytes: u64) -> Figures {
        let mut group = GroupFigures { leads: true, keys, keyspace_bytes: bytes, ..GroupFigures::default() };
        group.databases[0].keys = keys;
        let mut figures = Figures { groups: vec![group], startup_bytes: 1 << 20, ..Figures::default() };
        figures.process.allocated_bytes = 100 << 20;
        figures.process.resident_bytes = 110 << 20;
        figures.used_bytes_max = bytes;
        figures
    }

    #[test]
    fn stats_are_one_whole_reply_with_and_without_keys() {
        for (keys, pairs) in [(0, 46), (10, 47)] {
            let mut reply = Reply::new(Protocol::Resp2);
            stats(&figures(keys, keys * 100), &mut reply);
            let bytes = reply.take().freeze();
            let (frame, length) = redis_protocol::resp2::decode::decode(&bytes).unwrap().unwrap();
            let Frame::Array(values) = frame else { panic!("{frame:?}") };
            assert_eq!((length, values.len()), (bytes.len(), 2 * pairs));
            let per_key =
                values.iter().position(|value| *value == Frame::BulkString(b"keys.bytes-per-key".to_vec())).unwrap();
            let expected = if keys > 0 { 100 } else { 0 };
            assert_eq!(values[per_key + 1], Frame::Integer(expected));
        }
    }

    #[test]
    fn the_doctor_names_each_problem() {
        type Change = fn(&mut Figures);
        assert!(doctor(&figures(1, 100)).contains("too little data"));
        let changes: [(Change, &str); 8] = [
            (|figures| figures.memory.capacity_bytes = 52 << 20, "of the node's capacity"),
            (|figures| figures.memory.is_low = true, "Little memory is free"),
            (|_| (), "Nothing looks wrong"),
            (|figures| figures.used_bytes_max = 400 << 20, "150 %"),
            (|figures| figures.process.resident_bytes = 400 << 20, "neither data, log nor client buffers"),
            (|figures| figures.clients.bytes = 400 << 20, "Client buffers are large"),
            (|figures| figures.maxmemory_bytes = 52 << 20, "writes are refused"),
            (|figures| figures.maxmemory_bytes = 60 << 20, "Nothing looks wrong"),
        ];
        for (change, expected) in changes {
            let mut figures = Figures { maxmemory_policy: "noeviction".to_owned(), ..figures(1_000_000, 50 << 20) };
            change(&mut figures);
            assert!(doctor(&figures).contains(expected), "{}", doctor(&figures));
        }
    }
}
