//! Flags that many tests start their nodes with.

use super::length::ByLength;

/// Elections for want of processor time, where many nodes share two cores, are not what these tests are about.
pub const AT_EASE: [&str; 6] =
    ["--heartbeat-ms", "200", "--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "2000"];

/// For tests about timers. One timer is named with its default value, so the other timers keep their defaults too.
pub const DEFAULT_TIMERS: &[&str] = &["--heartbeat-ms", "60"];

/// [`AT_EASE`] as environment variables, or nothing if `flags` name a timer themselves. With the default timers, a node
/// takes twice the processor time while it is idle, and loses its leaderships on a busy machine.
pub fn timers_unless_named(flags: &[String]) -> Vec<(String, &'static str)> {
    if AT_EASE.chunks(2).any(|timer| flags.iter().any(|flag| flag == timer[0])) {
        return Vec::new();
    }
    let variable = |flag: &str| flag.replace("--", "KVORUM_").replace('-', "_").to_uppercase();
    AT_EASE.chunks(2).map(|timer| (variable(timer[0]), timer[1])).collect()
}

/// For tests that move hundreds of slots. A move between groups of one replica costs a third of the processor time.
pub const REPLICAS_FOR_MANY_MOVES: ByLength<[&str; 2]> =
    ByLength { short: ["--replicas", "1"], long: ["--replicas", "3"] };

pub const PLAIN: &[&str] = &["--cluster-enabled", "no"];
pub const SPREAD: &[&str] = &["--cluster-enabled", "no", "--spread", "cache:"];
/// For tests that ask each node for the keys it leads, or count on moves: a busy machine must cause no election.
pub const STEADY: &[&str] = &["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "2000"];

pub const SMALL_FILES: &[&str] = &["--log-segment-bytes", "1mb", "--log-bytes-max", "1mb"];
