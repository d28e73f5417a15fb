//! CONFIG GET and SET over the rows of `parameters`: validation with Redis's error texts, all or nothing.
//!
//! Reading a tunable on a request's path is one atomic load; setting one validates all values of the command first and
//! then swaps the whole set, so no reader sees half a CONFIG SET.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwap;
use clap::ValueEnum;
use kvorum_runtime::evict_only::EvictOnly;
use parking_lot::Mutex;

use super::cache::{EARLY_FILLS, PROTECTS_NOTHING};
use super::evict_only::{CONFLICT, EVICT_ONLY, EVICT_ONLY_POLICY, MAXMEMORY_POLICY, NO_LIST, NOEVICTION, imply_policy};
use super::glob::glob_matches;
use super::keyspace_events::KeyspaceEvents;
use super::load::{check_redis_text, text_flags, toml_mistake};
use super::options::Config;
use super::parameters::{
    Change, Kind, MAXMEMORY, OUTPUT_LIMIT, OUTPUT_LIMIT_MAX, OUTPUT_LIMIT_MIN, OUTPUT_LIMITS, PARAMETERS, Parameter,
    SCRIPT_TIME_MS_MAX, redis_hard_limit,
};
use super::redis_version::RedisVersion;
use super::syntax::Syntax;
use super::units::{
    ByteSize, EvictionPolicy, KeyspaceGaps, LogLevel, MemoryLimit, PubsubDefault, Secret, Storage, YesNo, percentiles,
};
use super::{rewrite, rewrite_redis};

/// Longest text of a parameter; keeps one CONFIG SET from holding 512 MB for ever.
const TEXT_LEN_MAX: usize = 64 << 10;

pub(super) type Values = BTreeMap<&'static str, String>;
/// Names and values of cluster-wide parameters.
type ClusterValues = BTreeMap<String, String>;
/// A name and a value as a client gave them.
type Setting<'a> = (&'a str, &'a str);

/// The parameters that take effect while the node runs, swapped as a whole.
#[derive(Debug, Clone, PartialEq)]
pub struct Tunables {
    pub maxclients: usize,
    /// 0 is never.
    pub timeout_s: u32,
    /// 0 is off.
    pub tcp_keepalive_s: u32,
    /// `None` when clients need no password.
    pub requirepass: Option<Secret>,
    pub protected_mode: bool,
    pub proto_max_bulk_len: usize,
    pub client_query_buffer_limit: usize,
    pub client_output_limit: usize,
    /// `maxmemory-clients`, with a percentage resolved. 0 is no limit.
    pub maxmemory_clients_bytes: usize,
    /// For subscribers and monitors.
    pub pubsub_output_limit: BufferLimit,
    pub script_time_limit_ms: u64,
    /// In bytes.
    pub script_memory_limit: usize,
    /// Negative is off, 0 is every command.
    pub slowlog_log_slower_than_us: i64,
    pub slowlog_max_len: usize,
    pub acllog_max_len: usize,
    pub acl_pubsub_default: PubsubDefault,
    /// 0 is off.
    pub latency_monitor_threshold_ms: u64,
    pub latency_percentiles: Vec<f64>,
    pub log_level: LogLevel,
    pub eviction_policy: EvictionPolicy,
    /// `maxmemory` on this node, with a percentage resolved. 0 is no limit.
    pub maxmemory_bytes: u64,
    pub maxmemory_samples: usize,
    /// 0 is no limit.
    pub tracking_table_max_keys: usize,
    /// Empty for none.
    pub availability_zone: String,
    pub redis_version: RedisVersion,
    pub evict_only: Arc<EvictOnly>,
    pub evict_only_policy: EvictionPolicy,
    pub has_early_fills: bool,
    pub keyspace_gaps: KeyspaceGaps,
}

/// One class of `client-output-buffer-limit`. A size of 0 is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BufferLimit {
    pub hard_bytes: usize,
    /// May be passed for `soft_seconds` at a stretch.
    pub soft_bytes: usize,
    pub soft_seconds: u64,
}

/// Current values of all parameters of one node.
#[derive(Debug)]
pub struct ConfigTable {
    values: Mutex<Values>,
    /// Parameters that CONFIG SET has changed, also those that were changed back: the file may have been rewritten in
    /// between.
    changed: Mutex<BTreeSet<&'static str>>,
    tunables: ArcSwap<Tunables>,
    /// Apart from `tunables`, because it is read for every batch of requests and this load is cheaper.
    keyspace_events: AtomicU16,
    /// The process may open no more sockets.
    clients_max: u32,
    /// The memory that a percentage in `maxmemory` refers to; 0 if unknown.
    memory_bytes: u64,
    memory_limit_bytes: u64,
    /// Of the config file.
    syntax: Syntax,
    /// The next start reads the password from `requirepass-file`, so CONFIG REWRITE must not copy it elsewhere.
    has_password_file: bool,
    is_cache: bool,
    asks_for_early_fills: bool,
}

impl ConfigTable {
    pub fn new(config: &Config) -> Self {
        let mut values: Values =
            PARAMETERS.iter().map(|parameter| (parameter.name, parameter.initial_text(config))).collect();
        for (name, text) in &config.parameters {
            // What CONFIG SET would refuse is not shown either, such as `save 900 1`.
            if let Ok(row) = find(name)
                && row.change == Change::Allowed
                && let Ok(text) = row.kind.normalized(&text.0, &values[row.name])
            {
                values.insert(row.name, text);
            }
        }
        if values[EVICT_ONLY] != NO_LIST {
            values.insert(MAXMEMORY_POLICY, NOEVICTION.to_owned());
        }
        let tunables = ArcSwap::from_pointee(Tunables::from_values(&values, 0));
        let keyspace_events = AtomicU16::new(config.notify_keyspace_events.0);
        Self {
            asks_for_early_fills: tunables.load().has_early_fills,
            values: Mutex::new(values),
            changed: Mutex::default(),
            has_password_file: config.requirepass_file.is_some(),
            is_cache: config.cache.is_some(),
            tunables,
            keyspace_events,
            clients_max: u32::MAX,
            memory_bytes: 0,
            memory_limit_bytes: config.memory_limit.0,
            syntax: config.syntax,
        }
    }

    pub fn with_clients_max(self, clients_max: u32) -> Self {
        Self { clients_max, ..self }
    }

    /// Shows the cluster's storage, which a node that joins learns only after its start.
    pub fn show_storage(&self, storage: Storage) {
        let appendonly = if storage == Storage::Disk { "yes" } else { "no" };
        self.values.lock().extend([("storage", storage.to_string()), ("appendonly", appendonly.to_owned())]);
    }

    /// The same for the cluster's prefixes.
    pub fn show_spread(&self, prefixes: &[String]) {
        self.values.lock().extend([("spread", prefixes.join(","))]);
    }

    /// The same for a node that has taken plain mode from its cluster.
    pub fn show_plain_mode(&self) {
        self.values.lock().insert("cluster-enabled", "no".to_owned());
    }

    /// Sets the memory that a percentage in `maxmemory` refers to. Without it, a percentage means no limit.
    pub fn with_memory_bytes(self, memory_bytes: u64) -> Self {
        self.tunables.store(Arc::new(Tunables::from_values(&self.values.lock(), memory_bytes)));
        Self { memory_bytes, ..self }
    }

    /// `memory-limit`; 0 if it is left to the system.
    pub fn memory_limit_bytes(&self) -> u64 {
        self.memory_limit_bytes
    }

    /// False if the size of the machine's memory is unknown, as in a simulation.
    pub fn knows_memory(&self) -> bool {
        self.memory_bytes > 0
    }

    /// Hot path: one atomic load.
    pub fn tunables(&self) -> arc_swap::Guard<Arc<Tunables>> {
        self.tunables.load()
    }

    #[inline]
    pub fn keyspace_events(&self) -> KeyspaceEvents {
        KeyspaceEvents(self.keyspace_events.load(Ordering::Relaxed))
    }

    /// Names and values that match a glob pattern, letter case aside, sorted by name; empty when nothing does. An alias
    /// is listed under its own name, as in Redis.
    pub fn get(&self, pattern: &str) -> Vec<(&'static str, String)> {
        let pattern = pattern.to_ascii_lowercase();
        let values = self.values.lock();
        let names = PARAMETERS.iter().flat_map(|parameter| {
            std::iter::once((parameter.name, parameter.name))
                .chain(parameter.alias.map(|alias| (alias, parameter.name)))
        });
        let matching = names.filter(|(shown, _)| glob_matches(pattern.as_bytes(), shown.as_bytes()));
        let value = |name| match name {
            // Tools parse this as a number of bytes.
            MAXMEMORY => self.tunables.load().maxmemory_bytes.to_string(),
            _ => values[name].clone(),
        };
        let mut found: Vec<_> = matching.map(|(shown, name)| (shown, value(name))).collect();
        found.sort_unstable();
        found
    }

    /// Sets all or nothing, on this node. The error is Redis's reply, `ERR` included.
    pub fn set(&self, changes: &[(&str, &str)]) -> Result<(), String> {
        let mut values = self.values.lock();
        let next = self.validated(&values, changes)?;
        self.store(&mut values, next);
        Ok(())
    }

    /// Checks the changes as [`Self::set`] does, but changes nothing. Returns the cluster-wide ones, normalized, and
    /// the rest as they were given.
    pub fn split<'a>(&self, changes: &[Setting<'a>]) -> Result<(ClusterValues, Vec<Setting<'a>>), String> {
        let next = self.validated(&self.values.lock(), changes)?;
        let mut shared = ClusterValues::new();
        let mut own = Vec::new();
        for change in changes {
            match find(change.0)? {
                row if row.is_cluster_wide => drop(shared.insert(row.name.to_owned(), next[row.name].clone())),
                _ => own.push(*change),
            }
        }
        imply_policy(&mut shared, !self.tunables().evict_only.is_empty());
        Ok((shared, own))
    }

    /// The current values of the cluster-wide parameters. A percentage stays a percentage.
    pub fn cluster_values(&self) -> ClusterValues {
        let values = self.values.lock();
        cluster_wide().map(|row| (row.name.to_owned(), values[row.name].clone())).collect()
    }

    /// Whether one of Redis's directives that has no flag of its own sets this parameter, under either of its names.
    pub fn is_directive_of(config: &Config, name: &str) -> bool {
        config.parameters.iter().any(|(given, _)| find(given).is_ok_and(|row| row.name == name))
    }

    /// Sets every cluster-wide parameter to its value in `shared`, or else to its default. A newer release may have
    /// written `shared`: unknown names are ignored, and the reasons for skipping invalid values are returned.
    pub fn adopt(&self, shared: &ClusterValues) -> Vec<String> {
        static DEFAULTS: LazyLock<Config> = LazyLock::new(Config::default);
        let mut values = self.values.lock();
        let mut next = values.clone();
        let mut errors = Vec::new();
        for row in cluster_wide() {
            let text = shared.get(row.name).cloned().unwrap_or_else(|| row.initial_text(&DEFAULTS));
            match row.kind.normalized(&text, &values[row.name]) {
                Ok(text) => drop(next.insert(row.name, text)),
                Err(reason) => errors.push(format!("{} {text}: {reason}", row.name)),
            }
        }
        // § If a race has left both a list and an evicting policy, the list wins. So does a list that cannot be read.
        if shared.get(EVICT_ONLY).is_some_and(|list| list != NO_LIST) {
            next.insert(MAXMEMORY_POLICY, NOEVICTION.to_owned());
        }
        self.store(&mut values, next);
        errors
    }

    /// The config file's text with every setting that has changed since the start written into it; comments and order
    /// stay. A TOML file has no keys for remembered parameters. An error says why the file would not load.
    pub fn rewritten(&self, file_text: &str) -> Result<String, String> {
        self.rewrite(file_text).map(|(text, _)| text)
    }

    /// Whether this node's flag, variable or file said `early-fills yes` at its start.
    pub fn asks_for_early_fills(&self) -> bool {
        self.asks_for_early_fills
    }

    /// Like [`Self::rewritten`], and also returns the cluster-wide values that it wrote.
    pub fn rewrite(&self, file_text: &str) -> Result<(String, ClusterValues), String> {
        let values = self.values.lock();
        if self.is_cache && values[EVICT_ONLY] != NO_LIST {
            return Err(format!("{EVICT_ONLY}: {PROTECTS_NOTHING}"));
        }
        let changed = self.changed.lock().clone();
        let rows = PARAMETERS.iter().filter(|row| changed.contains(row.name));
        let rows = rows.filter(|row| row.name != "requirepass" || !self.has_password_file);
        let changes = rows.map(|row| (row, values[row.name].as_str()));
        let text = match self.syntax {
            Syntax::Toml => {
                let with_key = changes.filter_map(|(row, value)| Some((row.file_key?, row.kind.file_value(value))));
                let text = rewrite::rewritten(file_text, with_key).map_err(|error| toml_mistake(file_text, &error))?;
                text_flags(&text).map(|_| text)?
            }
            Syntax::Redis => {
                let text = rewrite_redis::rewritten(file_text, changes);
                check_redis_text(&text).map(|()| text)?
            }
        };
        let shared = cluster_wide().filter(|row| changed.contains(row.name));
        Ok((text, shared.map(|row| (row.name.to_owned(), values[row.name].clone())).collect()))
    }

    /// All values as they are after the changes.
    fn validated(&self, values: &Values, changes: &[Setting<'_>]) -> Result<Values, String> {
        let parameters = changes.iter().map(|(name, _)| find(name)).collect::<Result<Vec<_>, _>>()?;
        let mut next = values.clone();
        for (index, (parameter, (name, text))) in parameters.iter().zip(changes).enumerate() {
            let failed = |reason: &str| refused(&name.to_ascii_lowercase(), reason);
            if parameters[..index].iter().any(|earlier| earlier.name == parameter.name) {
                return Err(failed("duplicate parameter"));
            }
            match parameter.change {
                Change::Allowed => {}
                Change::Unchanged if *text == next[parameter.name] => {}
                // Redis repeats the name as it was written here alone.
                Change::Immutable | Change::Unchanged => return Err(refused(name, "can't set immutable config")),
            }
            next.insert(
                parameter.name,
                parameter.kind.normalized(text, &next[parameter.name]).map_err(|reason| failed(&reason))?,
            );
            align_output_limits(&mut next, parameter.name);
        }
        if next[EVICT_ONLY] != NO_LIST {
            if self.is_cache && parameters.iter().any(|row| row.name == EVICT_ONLY) {
                return Err(refused(EVICT_ONLY, PROTECTS_NOTHING));
            }
            let policy = next.insert(MAXMEMORY_POLICY, NOEVICTION.to_owned());
            if parameters.iter().any(|row| row.name == MAXMEMORY_POLICY) && policy.as_deref() != Some(NOEVICTION) {
                return Err(refused(MAXMEMORY_POLICY, CONFLICT));
            }
        }
        let tunables = Tunables::from_values(&next, self.memory_bytes);
        let asked_for = tunables.maxclients;
        let most = self.clients_max as usize;
        if asked_for > most && asked_for != self.tunables.load().maxclients {
            return Err(format!(
                "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system is not able to handle the \
                 specified number of clients, try with {most}"
            ));
        }
        Ok(next)
    }

    fn store(&self, values: &mut Values, next: Values) {
        self.tunables.store(Arc::new(Tunables::from_values(&next, self.memory_bytes)));
        let events: KeyspaceEvents = next["notify-keyspace-events"].parse().expect("the row takes only these letters");
        self.keyspace_events.store(events.0, Ordering::Relaxed);
        let changed = next.iter().filter(|(name, value)| values[*name] != **value).map(|(name, _)| *name);
        self.changed.lock().extend(changed);
        *values = next;
    }
}

fn cluster_wide() -> impl Iterator<Item = &'static Parameter> {
    PARAMETERS.iter().filter(|row| row.is_cluster_wide)
}

/// § A client must not be able to make SAVE write outside `dir`.
pub(super) fn check_file_name(text: &str) -> Result<(), String> {
    let is_path = matches!(text, "" | "." | "..") || text.contains(['/', '\\', '\0']);
    if is_path { Err("dbfilename can't be a path, just a filename".to_owned()) } else { Ok(()) }
}

fn refused(name: &str, reason: &str) -> String {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
}

fn find(name: &str) -> Result<&'static Parameter, String> {
    let is_named = |shown: &str| shown.eq_ignore_ascii_case(name);
    let found = PARAMETERS.iter().find(|parameter| is_named(parameter.name) || parameter.alias.is_some_and(is_named));
    found.ok_or_else(|| format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'"))
}

impl Kind {
    /// As a person would write it in the file. A password of digits is no number.
    fn file_value(self, text: &str) -> toml_edit::Value {
        let number = match self {
            Self::Integer { .. } | Self::Clamped { .. } | Self::Memory { .. } | Self::MemoryLimit => {
                text.parse::<i64>().ok()
            }
            Self::YesNo
            | Self::OneOf(_)
            | Self::Percentiles
            | Self::Text
            | Self::Zone
            | Self::FileName
            | Self::KeyspaceEvents
            | Self::RedisVersion
            | Self::EvictOnly
            | Self::OutputLimits
            | Self::Only(_)
            | Self::OnlyCurrent => None,
        };
        number.map_or_else(|| text.into(), Into::into)
    }

    /// The text as CONFIG GET will print it, or Redis's reason for refusing it. Parts that the text omits keep their
    /// values from `current`.
    fn normalized(self, text: &str, current: &str) -> Result<String, String> {
        match self {
            Self::YesNo => one_of(&["yes", "no"], text).ok_or_else(|| "argument must be 'yes' or 'no'".to_string()),
            Self::Integer { min, max } => in_bounds(integer(text)?, min, max),
            Self::Clamped { min, max } => {
                let number = integer(text)?;
                in_bounds(number, 0, i64::from(i32::MAX)).map(|_| number.clamp(min, max).to_string())
            }
            Self::Memory { min, max } => {
                let size: ByteSize = text.parse().map_err(|_| "argument must be a memory value".to_string())?;
                in_bounds(size.0, min, max)
            }
            Self::MemoryLimit => match text.parse::<MemoryLimit>() {
                Ok(limit) => Ok(limit.to_string()),
                Err(reason) if text.ends_with('%') => Err(reason),
                Err(_) => Err("argument must be a memory value".to_string()),
            },
            Self::OneOf(words) => one_of(words, text)
                .ok_or_else(|| format!("argument(s) must be one of the following: {}", words.join(", "))),
            Self::Percentiles => percentiles(text).map(|_| text.to_string()),
            Self::KeyspaceEvents => text.parse().map(|events: KeyspaceEvents| events.to_string()),
            Self::RedisVersion => text.parse().map(|version: RedisVersion| version.to_string()),
            Self::EvictOnly => text.parse().map(|list: EvictOnly| list.to_string()),
            Self::OutputLimits => output_limits(text, current),
            Self::Text if text.len() > TEXT_LEN_MAX => Err(format!("argument is longer than {TEXT_LEN_MAX} bytes")),
            Self::Zone => super::zone::parse_zone(text),
            Self::FileName => check_file_name(text).map(|()| text.to_owned()),
            Self::Text => Ok(text.to_string()),
            Self::Only(value) if text.eq_ignore_ascii_case(value) => Ok(value.to_string()),
            Self::Only(value) => Err(format!("Kvorum supports only '{value}'")),
            Self::OnlyCurrent if text.eq_ignore_ascii_case(current) => Ok(current.to_owned()),
            Self::OnlyCurrent => Err(format!("Kvorum supports only '{current}' with this cluster's storage")),
        }
    }
}

fn integer(text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| "argument couldn't be parsed into an integer".to_string())
}

fn in_bounds<N: PartialOrd + std::fmt::Display>(number: N, min: N, max: N) -> Result<String, String> {
    if number < min || number > max {
        return Err(format!("argument must be between {min} and {max} inclusive"));
    }
    Ok(number.to_string())
}

fn one_of(words: &[&'static str], text: &str) -> Option<String> {
    words.iter().find(|word| word.eq_ignore_ascii_case(text)).map(|word| (*word).to_string())
}

/// Keeps Redis's hard limit for normal clients and Kvorum's own limit in step: the parameter that was `set` decides.
/// Redis's parameter reads back as it was set, and Kvorum's shows the limit in force.
fn align_output_limits(values: &mut Values, set: &str) {
    let mut limits: Vec<String> = values[OUTPUT_LIMITS].split_whitespace().map(str::to_string).collect();
    match set {
        OUTPUT_LIMITS => {
            values.insert(OUTPUT_LIMIT, output_limit_of(&limits[1]).to_string());
        }
        OUTPUT_LIMIT => {
            let hard = values[OUTPUT_LIMIT].parse().map_or(0, redis_hard_limit);
            limits.splice(1..4, [hard.to_string(), "0".to_owned(), "0".to_owned()]);
            values.insert(OUTPUT_LIMITS, limits.join(" "));
        }
        _ => (),
    }
}

/// The `client-output-limit` for a hard limit in bytes, where 0 is none.
fn output_limit_of(hard: &str) -> u64 {
    hard.parse().ok().filter(|hard| *hard > 0).unwrap_or(OUTPUT_LIMIT_MAX).clamp(OUTPUT_LIMIT_MIN, OUTPUT_LIMIT_MAX)
}

/// Checks a value of `client-output-buffer-limit`, and returns the `client-output-limit` that it sets, if any.
pub(super) fn normal_output_limit(text: &str) -> Result<Option<u64>, String> {
    let limits = output_limits(text, "normal unset 0 0 slave 0 0 0 pubsub 0 0 0")?;
    Ok(limits.split(' ').nth(1).filter(|hard| *hard != "unset").map(output_limit_of))
}

/// `class hard soft seconds` for one class or more.
fn output_limits(text: &str, current: &str) -> Result<String, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    if !words.len().is_multiple_of(4) {
        return Err("Wrong number of arguments in buffer limit configuration.".to_string());
    }
    let mut limits: Vec<String> = current.split_whitespace().map(str::to_string).collect();
    for limit in words.as_chunks::<4>().0 {
        let class = match limit[0].to_ascii_lowercase().as_str() {
            "normal" => 0,
            "slave" | "replica" => 1,
            "pubsub" => 2,
            _ => return Err("Invalid client class specified in buffer limit configuration.".to_string()),
        };
        let bytes = |word: &str| word.parse::<ByteSize>().ok().map(|size| size.0.to_string());
        let seconds = limit[3].parse::<u32>().ok().map(|seconds| seconds.to_string());
        let (Some(hard), Some(soft), Some(seconds)) = (bytes(limit[1]), bytes(limit[2]), seconds) else {
            return Err("Error in hard, soft or soft_seconds setting in buffer limit configuration.".to_string());
        };
        limits.splice(4 * class + 1..4 * class + 4, [hard, soft, seconds]);
    }
    Ok(limits.join(" "))
}

/// The last class of what `output_limits` returns.
fn pubsub_limit(limits: &str) -> BufferLimit {
    let mut numbers = limits.rsplit(' ').map(|word| word.parse().unwrap_or(usize::MAX));
    let [soft_seconds, soft_bytes, hard_bytes] = std::array::from_fn(|_| numbers.next().unwrap_or(0));
    BufferLimit { hard_bytes, soft_bytes, soft_seconds: soft_seconds as u64 }
}

impl Tunables {
    /// The policy by which keys are marked and evicted: `evict-only-policy` if there is a list.
    pub fn policy_in_force(&self) -> EvictionPolicy {
        if self.evict_only.is_empty() { self.eviction_policy } else { self.evict_only_policy }
    }

    /// Every value was normalized by its row's kind, initial values included (a test holds them to it).
    fn from_values(values: &Values, memory_bytes: u64) -> Self {
        fn number<N: TryFrom<i64>>(values: &Values, name: &str) -> N {
            let number = values[name].parse::<i64>().ok().and_then(|number| N::try_from(number).ok());
            number.expect("the row's bounds keep the number within its type")
        }
        fn word<W: ValueEnum>(values: &Values, name: &str) -> W {
            W::from_str(&values[name], true).expect("the row lists only words of this type")
        }
        let maxmemory: MemoryLimit = values[MAXMEMORY].parse().expect("the row takes only memory limits");
        let of_clients: MemoryLimit = values["maxmemory-clients"].parse().expect("the row takes only memory limits");
        let password = &values["requirepass"];
        // Redis stops no script at this threshold, so it counts only where it was raised above Redis's default.
        let busy_ms: u64 = number(values, "busy-reply-threshold");
        let raised_ms = if busy_ms > 5000 { busy_ms.min(SCRIPT_TIME_MS_MAX) } else { 0 };
        Self {
            maxclients: number(values, "maxclients"),
            timeout_s: number(values, "timeout"),
            tcp_keepalive_s: number(values, "tcp-keepalive"),
            requirepass: (!password.is_empty()).then(|| Secret(password.clone())),
            protected_mode: word::<YesNo>(values, "protected-mode").is_yes(),
            proto_max_bulk_len: number(values, "proto-max-bulk-len"),
            client_query_buffer_limit: number(values, "client-query-buffer-limit"),
            client_output_limit: number(values, "client-output-limit"),
            maxmemory_clients_bytes: ByteSize(of_clients.bytes_of(maxmemory.bytes_of(memory_bytes))).as_usize(),
            pubsub_output_limit: pubsub_limit(&values[OUTPUT_LIMITS]),
            script_time_limit_ms: raised_ms.max(number(values, "script-time-limit-ms")),
            script_memory_limit: number(values, "script-memory-limit"),
            slowlog_log_slower_than_us: number(values, "slowlog-log-slower-than"),
            slowlog_max_len: number(values, "slowlog-max-len"),
            acllog_max_len: number(values, "acllog-max-len"),
            acl_pubsub_default: word(values, "acl-pubsub-default"),
            latency_monitor_threshold_ms: number(values, "latency-monitor-threshold"),
            latency_percentiles: percentiles(&values["latency-tracking-info-percentiles"]).unwrap_or_default(),
            log_level: word(values, "loglevel"),
            eviction_policy: word(values, MAXMEMORY_POLICY),
            evict_only: Arc::new(values[EVICT_ONLY].parse().expect("the row takes only lists")),
            evict_only_policy: word(values, EVICT_ONLY_POLICY),
            has_early_fills: word::<YesNo>(values, EARLY_FILLS).is_yes(),
            keyspace_gaps: word(values, "notify-keyspace-gaps"),
            maxmemory_bytes: maxmemory.bytes_of(memory_bytes),
            maxmemory_samples: number(values, "maxmemory-samples"),
            availability_zone: values["availability-zone"].clone(),
            redis_version: values["redis-version"].parse().expect("the row takes only versions"),
            tracking_table_max_keys: values["tracking-table-max-keys"].parse().unwrap_or(usize::MAX),
        }
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
