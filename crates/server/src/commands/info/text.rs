//! INFO's text: a pure function of the figures. Names and order are those of Redis 7.4, since clients and exporters
//! read them. A field for a feature that Kvorum lacks has the value that an idle Redis shows.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};

use kvorum_command::{MODULE_VERSION, MODULES};
use kvorum_config::Storage;
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_topology::{FollowStatus, LinkState, NodeMemory};

use crate::commands::info::figures::{Figures, ScriptFigures, Section, ratio};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Fields that a section ends with whatever the node does.
const CLIENTS_REST: &[(&str, &str)] = &[("clients_in_timeout_table", "0")];
const MEMORY_REST: &[(&str, &str)] = &[
    // Tools subtract this from `used_memory`, which has no such part.
    ("mem_not_counted_for_evict", "0"),
    ("mem_replication_backlog", "0"),
    ("mem_total_replication_buffers", "0"),
    ("mem_clients_slaves", "0"),
];
const PERSISTENCE_HEAD: &[(&str, &str)] = &[
    ("async_loading", "0"),
    ("current_cow_peak", "0"),
    ("current_cow_size", "0"),
    ("current_cow_size_age", "0"),
    ("current_fork_perc", "0.00"),
    ("current_save_keys_processed", "0"),
    ("current_save_keys_total", "0"),
    ("rdb_changes_since_last_save", "0"),
];
const PERSISTENCE_REST: &[(&str, &str)] =
    &[("rdb_last_cow_size", "0"), ("rdb_last_load_keys_expired", "0"), ("rdb_last_load_keys_loaded", "0")];
const PERSISTENCE_REWRITES: &[(&str, &str)] = &[
    ("aof_rewrite_scheduled", "0"),
    ("aof_last_rewrite_time_sec", "-1"),
    ("aof_current_rewrite_time_sec", "-1"),
    ("aof_last_bgrewrite_status", "ok"),
];
const PERSISTENCE_REWRITES_REST: &[(&str, &str)] = &[
    ("aof_rewrites_consecutive_failures", "0"),
    ("aof_last_cow_size", "0"),
    ("module_fork_in_progress", "0"),
    ("module_fork_last_cow_size", "0"),
];
/// What was acknowledged waits in no buffer, and no write waits for a sync in the background.
const PERSISTENCE_LOG: &[(&str, &str)] = &[
    ("aof_pending_rewrite", "0"),
    ("aof_buffer_length", "0"),
    ("aof_pending_bio_fsync", "0"),
    ("aof_delayed_fsync", "0"),
];
const STATS_SYNC: &[(&str, &str)] = &[("sync_full", "0"), ("sync_partial_ok", "0"), ("sync_partial_err", "0")];
/// Due keys are known by their time: there is no search for them by samples.
const STATS_EXPIRY: &[(&str, &str)] =
    &[("expired_stale_perc", "0.00"), ("expired_time_cap_reached_count", "0"), ("expire_cycle_cpu_milliseconds", "0")];
const STATS_EVICTION: &[(&str, &str)] =
    &[("total_eviction_exceeded_time", "0"), ("current_eviction_exceeded_time", "0")];
const STATS_REST: &[(&str, &str)] = &[
    ("latest_fork_usec", "0"),
    ("total_forks", "0"),
    ("migrate_cached_sockets", "0"),
    ("slave_expires_tracked_keys", "0"),
    ("active_defrag_hits", "0"),
    ("active_defrag_misses", "0"),
    ("active_defrag_key_hits", "0"),
    ("active_defrag_key_misses", "0"),
    ("total_active_defrag_time", "0"),
    ("current_active_defrag_time", "0"),
    ("unexpected_error_replies", "0"),
    ("dump_payload_sanitizations", "0"),
    ("io_threaded_reads_processed", "0"),
    ("io_threaded_writes_processed", "0"),
    ("reply_buffer_shrinks", "0"),
    ("reply_buffer_expands", "0"),
];
const REPLICATION_REST: &[(&str, &str)] = &[
    ("second_repl_offset", "-1"),
    ("repl_backlog_active", "0"),
    ("repl_backlog_size", "1048576"),
    ("repl_backlog_first_byte_offset", "0"),
    ("repl_backlog_histlen", "0"),
];

/// The sections' text, one blank line between them.
pub fn render(sections: &BTreeSet<Section>, figures: &Figures) -> String {
    let mut text = Text(String::with_capacity(4096));
    for section in sections {
        text.open(section.title());
        match section {
            Section::Server => server(figures, &mut text),
            Section::Clients => clients(figures, &mut text),
            Section::Memory => memory(figures, &mut text),
            Section::Persistence => persistence(figures, &mut text),
            Section::Stats => stats(figures, &mut text),
            Section::Replication => replication(figures, &mut text),
            Section::Cpu => cpu(figures, &mut text),
            Section::Modules => modules(&mut text),
            Section::Search => search(figures, &mut text),
            Section::Commandstats => command_stats(figures, &mut text),
            Section::Errorstats => error_stats(figures, &mut text),
            Section::Latencystats => latency_stats(figures, &mut text),
            Section::Cluster => text.field("cluster_enabled", u8::from(!figures.is_plain)),
            Section::Keyspace => keyspace(figures, &mut text),
            Section::Kvorum => kvorum(figures, &mut text),
        }
    }
    text.0
}

struct Text(String);

impl Text {
    fn open(&mut self, title: &str) {
        if !self.0.is_empty() {
            self.0.push_str("\r\n");
        }
        self.line(format_args!("# {title}"));
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        write!(self.0, "{line}\r\n").expect("writing to a String cannot fail");
    }

    fn field(&mut self, name: &str, value: impl Display) {
        self.line(format_args!("{name}:{value}"));
    }

    fn fields(&mut self, fields: &[(&str, &str)]) {
        fields.iter().for_each(|(name, value)| self.field(name, value));
    }

    /// A count of bytes, and once more for people.
    fn bytes(&mut self, name: &str, bytes: u64) {
        self.field(name, bytes);
        self.field(&format!("{name}_human"), human(bytes));
    }
}

/// As Redis spells sizes: 1.64M.
fn human(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 'K';
    for next in ['M', 'G', 'T', 'P'] {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = next;
    }
    format!("{value:.2}{unit}")
}

fn server(figures: &Figures, text: &mut Text) {
    let server = &figures.server;
    text.field("redis_version", &server.redis_version);
    text.field("server_name", "kvorum");
    text.field("kvorum_version", VERSION);
    text.field("redis_git_sha1", "00000000");
    text.field("redis_git_dirty", 0);
    text.field("redis_build_id", "0");
    text.field("redis_mode", if figures.is_plain { "standalone" } else { "cluster" });
    text.field("os", &server.os);
    text.field("arch_bits", usize::BITS);
    text.field("monotonic_clock", "POSIX clock_gettime");
    text.field("multiplexing_api", "epoll");
    // Redis's name for the compiler's own, which these are.
    text.field("atomicvar_api", "c11-builtin");
    // As Redis's that was built by another compiler.
    text.field("gcc_version", "0.0.0");
    text.field("process_id", std::process::id());
    text.field("process_supervised", "no");
    text.field("run_id", &server.run_id);
    text.field("tcp_port", server.port);
    for expiry in &server.certificate_expiries {
        let Some(at) = expiry.unix_seconds else { continue };
        let name = format!("tls_{}_cert_expires_in_seconds", expiry.certificate);
        text.field(&name, at.cast_signed() - server.now.as_ms() / 1000);
    }
    text.field("server_time_usec", server.now.as_ms().saturating_mul(1000));
    text.field("uptime_in_seconds", server.uptime_seconds);
    text.field("uptime_in_days", server.uptime_seconds / 86_400);
    text.field("hz", &server.hz);
    text.field("configured_hz", &server.hz);
    // Redis's clock of 24 bits.
    text.field("lru_clock", (server.now.as_ms() / 1000) & 0xff_ffff);
    text.field("executable", &server.executable);
    text.field("config_file", &server.config_file);
    text.field("io_threads_active", 0);
    text.field("availability_zone", &server.availability_zone);
    for (number, bind) in server.binds.iter().enumerate() {
        text.line(format_args!("listener{number}:name=tcp,bind={bind},port={}", server.port));
    }
}

fn clients(figures: &Figures, text: &mut Text) {
    let clients = &figures.clients;
    text.field("connected_clients", clients.connected);
    text.field("cluster_connections", clients.peer_connections);
    text.field("maxclients", clients.maxclients);
    text.field("client_recent_max_input_buffer", clients.query_bytes_max);
    text.field("client_recent_max_output_buffer", clients.output_bytes_max);
    text.field("blocked_clients", clients.blocked + figures.parked.requests);
    text.field("pubsub_clients", figures.pubsub.clients);
    text.field("tracking_clients", figures.tracking.clients);
    text.field("watching_clients", clients.watching);
    text.fields(CLIENTS_REST);
    text.field("total_watched_keys", clients.watched_keys);
    text.field("total_blocking_keys", clients.awaited_keys);
    text.field("total_blocking_keys_on_nokey", clients.needed_keys);
}

fn memory(figures: &Figures, text: &mut Text) {
    let NodeMemory { used_bytes: used, max_bytes } = figures.fullness();
    let most = figures.used_bytes_max.max(used);
    let resident = figures.process.resident_bytes;
    let allocated = figures.process.allocated_bytes;
    text.bytes("used_memory", used);
    text.bytes("used_memory_rss", resident);
    text.bytes("used_memory_peak", most);
    text.line(format_args!("used_memory_peak_perc:{:.2}%", 100.0 * ratio(used, most)));
    text.field("used_memory_overhead", figures.overhead_bytes());
    text.field("used_memory_startup", figures.startup_bytes);
    text.field("used_memory_dataset", used);
    text.line(format_args!("used_memory_dataset_perc:{:.2}%", 100.0 * ratio(used, figures.grown_bytes().max(used))));
    text.field("allocator_allocated", allocated);
    text.field("allocator_active", allocated);
    text.field("allocator_resident", resident);
    text.field("allocator_muzzy", 0);
    text.bytes("total_system_memory", figures.process.system_memory_bytes);
    script_memory(&figures.scripts, text);
    text.bytes("maxmemory", max_bytes);
    text.field("maxmemory_policy", &figures.maxmemory_policy);
    // What the allocator holds free is not known apart from what the program does not use.
    text.fields(&[("allocator_frag_ratio", "1.00"), ("allocator_frag_bytes", "0")]);
    text.field("allocator_rss_ratio", format_args!("{:.2}", ratio(resident, allocated)));
    text.field("allocator_rss_bytes", resident.saturating_sub(allocated));
    text.fields(&[("rss_overhead_ratio", "1.00"), ("rss_overhead_bytes", "0")]);
    text.field("mem_fragmentation_ratio", format_args!("{:.2}", ratio(resident, figures.accounted_bytes())));
    text.field("mem_fragmentation_bytes", resident.saturating_sub(figures.accounted_bytes()));
    text.fields(MEMORY_REST);
    text.field("mem_clients_normal", figures.clients.bytes);
    text.field("mem_cluster_links", 0);
    text.field("mem_aof_buffer", figures.log_memory_bytes);
    text.field("mem_allocator", "mimalloc");
    text.field("mem_overhead_db_hashtable_rehashing", 0);
    text.field("active_defrag_running", 0);
    text.field("lazyfree_pending_objects", figures.stats.unfreed_objects);
    text.field("lazyfreed_objects", figures.stats.freed_objects);
    text.field("evict_only_policy", &figures.evict_only_policy);
    text.field("evictable_keys", figures.cache.evictable_keys);
    text.field("evictable_bytes", figures.cache.evictable_bytes);
    text.field("protected_keys", figures.cache.protected_keys);
    text.field("protected_bytes", figures.cache.protected_bytes);
    figures.memory.named().for_each(|(name, bytes)| text.line(format_args!("memory_{name}:{bytes}")));
    if figures.spill.max_bytes > 0 {
        figures.spill.named().for_each(|(name, value)| text.line(format_args!("spill_{name}:{value}")));
    }
}

fn script_memory(scripts: &ScriptFigures, text: &mut Text) {
    text.field("used_memory_lua", scripts.lua_bytes);
    text.field("used_memory_vm_eval", scripts.lua_bytes);
    text.field("used_memory_lua_human", human(scripts.lua_bytes));
    text.field("used_memory_scripts_eval", scripts.script_bytes);
    text.field("number_of_cached_scripts", scripts.script_count);
    text.field("number_of_functions", scripts.function_count);
    text.field("number_of_libraries", scripts.library_count);
    // Functions have no interpreters of their own.
    text.field("used_memory_vm_functions", 0);
    text.bytes("used_memory_vm_total", scripts.lua_bytes);
    text.field("used_memory_functions", scripts.library_bytes);
    text.bytes("used_memory_scripts", scripts.script_bytes + scripts.library_bytes);
}

fn persistence(figures: &Figures, text: &mut Text) {
    let lacks_snapshot = figures.following.as_ref().is_some_and(|following| following.replication_id.is_empty());
    text.field("loading", u8::from(figures.is_loading || lacks_snapshot));
    text.fields(PERSISTENCE_HEAD);
    let saves = figures.saves;
    text.field("rdb_bgsave_in_progress", u8::from(saves.running_seconds.is_some()));
    text.field("rdb_last_save_time", saves.succeeded_at.unwrap_or(figures.server.started).as_ms() / 1000);
    text.field("rdb_last_bgsave_status", if saves.has_last_failed { "err" } else { "ok" });
    text.field("rdb_last_bgsave_time_sec", saves.last_seconds.map_or(-1, u64::cast_signed));
    text.field("rdb_current_bgsave_time_sec", saves.running_seconds.map_or(-1, u64::cast_signed));
    text.field("rdb_saves", saves.count);
    text.fields(PERSISTENCE_REST);
    text.field("aof_enabled", u8::from(figures.storage == Storage::Disk));
    text.field("aof_rewrite_in_progress", u8::from(figures.groups.iter().any(|group| group.owes_snapshot)));
    text.fields(PERSISTENCE_REWRITES);
    text.field("aof_rewrites", saves.rewrite_count);
    text.fields(PERSISTENCE_REWRITES_REST);
    // A log that cannot be written for another reason ends the node.
    text.field("aof_last_write_status", if figures.disk_full { "err" } else { "ok" });
    // A snapshot is what a rewrite is to Redis.
    text.field("aof_current_size", figures.groups.iter().map(|group| group.log_bytes).sum::<u64>());
    text.field("aof_base_size", figures.groups.iter().map(|group| group.covered_log_bytes).sum::<u64>());
    text.fields(PERSISTENCE_LOG);
}

fn stats(figures: &Figures, text: &mut Text) {
    let stats = &figures.stats;
    text.field("total_connections_received", stats.connections_received);
    text.field("total_commands_processed", stats.commands);
    text.field("instantaneous_ops_per_sec", stats.per_second.commands.round());
    text.field("total_net_input_bytes", stats.read_bytes);
    text.field("total_net_output_bytes", stats.written_bytes);
    text.field("total_reads_processed", stats.reads);
    text.field("total_writes_processed", stats.writes);
    text.field("total_net_repl_input_bytes", stats.peer_read_bytes);
    text.field("total_net_repl_output_bytes", stats.peer_written_bytes);
    text.field("instantaneous_input_kbps", format_args!("{:.2}", stats.per_second.read_bytes / 1024.0));
    text.field("instantaneous_output_kbps", format_args!("{:.2}", stats.per_second.written_bytes / 1024.0));
    text.field("instantaneous_input_repl_kbps", format_args!("{:.2}", stats.per_second.peer_read_bytes / 1024.0));
    text.field("instantaneous_output_repl_kbps", format_args!("{:.2}", stats.per_second.peer_written_bytes / 1024.0));
    text.field("rejected_connections", stats.connections_rejected);
    text.fields(STATS_SYNC);
    text.field("expired_subkeys", stats.expired_fields);
    text.field("expired_keys", stats.expired_keys);
    text.fields(STATS_EXPIRY);
    text.field("evicted_keys", stats.evicted_keys);
    text.field("evicted_scripts", figures.scripts.evicted_count);
    text.field("evicted_clients", stats.evicted_clients);
    text.fields(STATS_EVICTION);
    text.field("keyspace_hits", stats.keyspace_hits);
    text.field("keyspace_misses", stats.keyspace_misses);
    text.field("keyspace_hit_ratio", format_args!("{:.4}", figures.hit_ratio()));
    text.field("worker_stretch_max_usec", figures.stretch.time.as_micros());
    text.field("worker_stretch_command", figures.stretch.command);
    text.field("replica_reads", stats.replica_reads);
    text.field("replica_reads_declined", stats.replica_reads_declined);
    text.field("pubsub_channels", figures.pubsub.channels);
    text.field("pubsub_patterns", figures.pubsub.patterns);
    text.field("pubsubshard_channels", figures.pubsub.shard_channels);
    text.field("client_query_buffer_limit_disconnections", stats.query_overflows);
    text.field("client_output_buffer_limit_disconnections", stats.mailbox_overflows);
    text.fields(STATS_REST);
    text.field("tracking_total_keys", figures.tracking.keys);
    text.field("tracking_total_items", figures.tracking.items);
    text.field("tracking_total_prefixes", figures.tracking.prefixes);
    text.field("acl_access_denied_auth", stats.denied_auths);
    let [commands, keys, channels] = stats.denied_requests;
    text.field("acl_access_denied_cmd", commands);
    text.field("acl_access_denied_key", keys);
    text.field("acl_access_denied_channel", channels);
    // Redis lacks this field of Valkey, so it appears only after a refusal.
    if stats.denied_databases > 0 {
        text.field("acl_access_denied_db", stats.denied_databases);
    }
    text.field("total_error_replies", stats.error_replies);
    text.field("slowlog_entries", stats.slowlog_entries);
}

/// A node may lead some groups and follow in others, which Redis's fields cannot express. So each node is shown as a
/// master without replicas.
fn replication(figures: &Figures, text: &mut Text) {
    match &figures.following {
        Some(following) => source_link(following, text),
        None => text.field("role", "master"),
    }
    if let Some(lag_ms) = figures.standby_lag_ms {
        text.field("standby_lag_ms", lag_ms);
    }
    text.field("connected_slaves", 0);
    text.field("master_failover_state", "no-failover");
    text.field("master_replid", figures.following.as_ref().map_or(&figures.node, |source| &source.replication_id));
    text.field("master_replid2", "0".repeat(40));
    let offset = figures.following.as_ref().map_or(figures.replication_offset(), |source| source.offset);
    text.field("master_repl_offset", offset);
    text.fields(REPLICATION_REST);
}

fn modules(text: &mut Text) {
    for (name, _) in MODULES {
        text.line(format_args!(
            "module:name={name},ver={MODULE_VERSION},api=1,filters=0,usedby=[],using=[],options=[]"
        ));
    }
}

fn search(Figures { search, .. }: &Figures, text: &mut Text) {
    text.field("search_number_of_indexes", search.indexes);
    text.field("search_total_indexed_documents", search.documents);
    text.bytes("search_used_memory_indexes", search.bytes);
    text.field("search_used_memory_vector_index", search.vector_bytes);
    text.field("search_errors_indexing_failures", search.failures);
    text.field("search_backlog_keys", search.backlog_keys);
    text.field("search_backlog_key_slots", search.backlog_key_slots);
    text.field("search_unlinked_vectors", search.unlinked_vectors);
    text.field("search_paused_scans", search.paused);
    text.field("search_cursors", search.cursors);
    text.field("search_used_memory_cursors", search.cursor_bytes);
    text.field("search_total_queries_processed", search.queries);
    text.field("search_total_query_execution_time_ms", search.query_micros / 1000);
}

fn source_link(FollowStatus { host, port, offset, link, .. }: &FollowStatus, text: &mut Text) {
    let is_up = link.state == LinkState::Connected;
    text.field("role", "slave");
    text.field("master_host", host);
    text.field("master_port", port);
    text.field("master_link_status", if is_up { "up" } else { "down" });
    text.field("master_last_io_seconds_ago", if is_up { link.silent_seconds.cast_signed() } else { -1 });
    text.field("master_sync_in_progress", u8::from(link.state == LinkState::Sync));
    text.field("slave_read_repl_offset", offset.saturating_add(if is_up { link.lag_bytes } else { 0 }));
    text.field("slave_repl_offset", offset);
    // § The source's Sentinels must neither promote this cluster nor send readers to it.
    text.fields(&[("slave_priority", "0"), ("slave_read_only", "1"), ("replica_announced", "0")]);
    text.field("master_link_state", link.state.name());
    text.field("master_link_lag_bytes", link.lag_bytes);
    text.field("master_link_error", link.trouble.as_deref().unwrap_or_default());
}

fn cpu(figures: &Figures, text: &mut Text) {
    let process = &figures.process;
    for (name, seconds) in [
        ("used_cpu_sys", process.cpu_system_seconds),
        ("used_cpu_user", process.cpu_user_seconds),
        ("used_cpu_sys_children", process.children_system_seconds),
        ("used_cpu_user_children", process.children_user_seconds),
        // What Redis does on its main thread all threads do here.
        ("used_cpu_sys_main_thread", process.cpu_system_seconds),
        ("used_cpu_user_main_thread", process.cpu_user_seconds),
    ] {
        text.field(name, format_args!("{seconds:.6}"));
    }
}

fn command_stats(figures: &Figures, text: &mut Text) {
    for (name, counts) in &figures.commands {
        text.line(format_args!(
            "cmdstat_{name}:calls={},usec={},usec_per_call={:.2},rejected_calls={},failed_calls={}",
            counts.calls,
            counts.micros,
            ratio(counts.micros, counts.calls),
            counts.rejected,
            counts.failed,
        ));
    }
}

fn error_stats(figures: &Figures, text: &mut Text) {
    for (word, count) in &figures.errors {
        text.line(format_args!("errorstat_{word}:count={count}"));
    }
}

fn latency_stats(figures: &Figures, text: &mut Text) {
    for (name, counts) in figures.commands.iter().filter(|(_, counts)| counts.calls > 0) {
        let percentiles = figures.latency_percentiles.iter();
        let words = percentiles.map(|percent| format!("p{percent}={}.000", counts.latency.percentile_us(*percent)));
        text.line(format_args!("latency_percentiles_usec_{name}:{}", words.collect::<Vec<_>>().join(",")));
    }
}

/// In cluster mode, the keys of the groups that this node leads, so that the nodes add up. Empty databases are left
/// out.
fn keyspace(figures: &Figures, text: &mut Text) {
    let led: Vec<_> = figures.led().map(|group| group.databases).collect();
    let parts = figures.cluster_keys.as_ref().map_or(&led[..], std::slice::from_ref);
    for database in 0..DATABASE_COUNT {
        let keys: u64 = parts.iter().map(|counts| counts[database].keys).sum();
        let expires: u64 = parts.iter().map(|counts| counts[database].keys_with_ttl).sum();
        if keys > 0 {
            text.line(format_args!("db{database}:keys={keys},expires={expires},avg_ttl=0"));
        }
    }
}

fn kvorum(figures: &Figures, text: &mut Text) {
    text.field("node_id", &figures.node);
    text.field("cluster_id", &figures.cluster_id);
    text.field("topology_epoch", figures.epoch);
    text.field("leads_meta_group", u8::from(figures.leads_meta));
    text.field("groups_here", figures.groups.len());
    text.field("groups_led", figures.led().count());
    text.field("parked_requests", figures.parked.requests);
    text.field("parked_bytes", figures.parked.bytes);
    text.field("parked_worst_ms", figures.parked.wait_ms_max);
    for group in &figures.groups {
        let role = if group.leads { "leader" } else { "follower" };
        text.line(format_args!(
            "group_{}:role={role},replica={},term={},applied={},keys={},bytes={},log_bytes={}",
            group.id, group.replica, group.term, group.applied_index, group.keys, group.keyspace_bytes, group.log_bytes,
        ));
    }
}

#[cfg(test)]
#[path = "text_tests.rs"]
mod tests;
