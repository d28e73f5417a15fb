//! `--cache SIZE`: the one switch that makes a node an evicting cache for any client. It changes only defaults.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::checks::MEMORY_LIMIT_BYTES_MIN;
use super::evict_only::{EVICT_ONLY, MAXMEMORY_POLICY};
use super::options::Config;
use super::units::{ByteSize, EvictionPolicy, Storage};

/// § `--cache` leaves this setting off. Some libraries invalidate by setting an absent key, which looks like a fill.
pub const EARLY_FILLS: &str = "early-fills";
/// Why a node with `--cache` may not be a member of a cluster that protects keys.
pub const NOT_A_CACHE: &str = "this node has --cache, but its cluster is a store: its maxmemory-policy is noeviction. \
    Give --memory-limit instead of --cache. If every key may be evicted, then send \
    CONFIG SET evict-only none maxmemory-policy allkeys-weighted";
/// Why `evict-only` is refused beside `cache`.
pub(super) const PROTECTS_NOTHING: &str =
    "cache lets every key be evicted; for a cache beside durable data, give evict-only and memory-limit without cache";

/// The value of `--cache`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheSize {
    /// The limit of the container, or else the machine's memory.
    Auto,
    Limit(ByteSize),
}

impl Config {
    /// Whether `--cache` says that this node's cluster evicts keys.
    pub fn expects_cache(&self) -> bool {
        self.cache.is_some() && self.maxmemory_policy != EvictionPolicy::Noeviction
    }

    /// Gives the settings that are not among `given` their defaults for a cache. Returns the cluster-wide ones of
    /// those.
    pub(super) fn settle_cache(&mut self, given: &BTreeSet<String>) -> Result<BTreeSet<String>, String> {
        let Some(size) = self.cache else { return Ok(BTreeSet::new()) };
        // § Protected keys must not be kept in memory alone unless that is asked for.
        if !self.evict_only_list()?.is_empty() {
            return Err(format!("{EVICT_ONLY}: {PROTECTS_NOTHING}"));
        }
        let is_open = |name: &str| !given.contains(name);
        if let (CacheSize::Limit(limit), true) = (size, is_open("memory-limit")) {
            self.memory_limit = limit;
        }
        if is_open(MAXMEMORY_POLICY) {
            self.maxmemory_policy = EvictionPolicy::AllkeysWeighted;
        }
        if is_open("cluster-enabled") {
            self.cluster_enabled = false;
            self.is_mode_open = false;
        }
        self.storage.get_or_insert(Storage::Memory);
        Ok(is_open(MAXMEMORY_POLICY).then(|| MAXMEMORY_POLICY.to_owned()).into_iter().collect())
    }
}

impl FromStr for CacheSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("auto") {
            return Ok(Self::Auto);
        }
        let least = ByteSize(MEMORY_LIMIT_BYTES_MIN);
        let limit = text.parse().ok().filter(|limit| *limit >= least);
        limit.map(Self::Limit).ok_or_else(|| format!("give a size of at least {least}, such as 4gb, or auto"))
    }
}

impl fmt::Display for CacheSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Limit(limit) => limit.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigTable, load};

    /// The values of `names` under `flags`, or the error.
    fn settled(flags: &str, names: &str) -> String {
        let flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
        let config = match load(&flags, &|_| None, &|_| unreachable!("there is no file")) {
            Ok(loaded) => loaded.config,
            Err(error) => return error.to_string(),
        };
        let table = ConfigTable::new(&config);
        let value = |name| if name == "groups" { format!("{:?}", config.groups) } else { table.get(name).remove(0).1 };
        names.split(' ').map(value).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_switch_changes_only_defaults() {
        let names = "memory-limit maxmemory-policy storage cluster-enabled early-fills groups";
        let four = "--initial-cluster 127.0.0.1:6379,127.0.0.1:2,127.0.0.1:3,127.0.0.1:4";
        for (flags, expected) in [
            ("--port 6379", "0 noeviction disk yes no None"),
            ("--cache 1gb", "1073741824 allkeys-weighted memory no no None"),
            ("--cache AUTO", "0 allkeys-weighted memory no no None"),
            ("--cache 1gb --memory-limit 0 --early-fills yes", "0 allkeys-weighted memory no yes None"),
            ("--cache auto --maxmemory-policy allkeys-lru --storage disk", "0 allkeys-lru disk no no None"),
            ("--cache auto --appendonly yes --cluster-enabled yes", "0 allkeys-weighted disk yes no None"),
            // Over several groups, the transactions with which many libraries write in bulk would be refused.
            (&format!("--cache auto {four}"), "0 allkeys-weighted memory no no None"),
            (&format!("--cache auto {four} --groups 2"), "0 allkeys-weighted memory no no Some(2)"),
        ] {
            assert_eq!(settled(flags, names), expected, "{flags}");
        }
    }

    #[test]
    fn protected_keys_and_small_sizes_are_refused() {
        assert!(settled("--cache 1gb --evict-only cache:", "").contains("give evict-only and memory-limit without"));
        let table = ConfigTable::new(&Config { cache: Some(CacheSize::Auto), ..Config::default() });
        assert!(table.set(&[(EVICT_ONLY, "cache:")]).unwrap_err().contains(PROTECTS_NOTHING));
        assert_eq!(table.set(&[(EVICT_ONLY, "none")]), Ok(()));
        // Another node has taken the list. This node could not start with it in its file.
        table.adopt(&[(EVICT_ONLY.to_owned(), "cache:".to_owned())].into());
        assert!(table.rewritten("").unwrap_err().contains(PROTECTS_NOTHING));
        for size in ["0", "63mb", "yes", "50%"] {
            assert!(settled(&format!("--cache {size}"), "").contains("at least 64mb"), "{size}");
        }
    }
}
