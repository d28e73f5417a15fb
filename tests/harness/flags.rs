//! Flags that many tests start their nodes with.

use super::length::ByLength;

/// With the default timers, a node takes twice the processor time while it is idle, and loses its leaderships on a busy
/// machine.
const PATIENT_TIMERS: [(&str, &str); 3] =
    [("--heartbeat-ms", "200"), ("--election-timeout-min-ms", "1000"), ("--election-timeout-max-ms", "2000")];

/// For tests about timers. One timer is named with its default value, so the other timers keep their defaults too.
pub const DEFAULT_TIMERS: &[&str] = &["--heartbeat-ms", "60"];

/// [`PATIENT_TIMERS`] as environment variables, or nothing if `flags` name a timer themselves.
pub fn timers_unless_named(flags: &[String]) -> Vec<(String, &'static str)> {
    if PATIENT_TIMERS.iter().any(|(timer, _)| flags.iter().any(|flag| flag == timer)) {
        return Vec::new();
    }
    let variable = |flag: &str| flag.replace("--", "KVORUM_").replace('-', "_").to_uppercase();
    PATIENT_TIMERS.iter().map(|(timer, value)| (variable(timer), *value)).collect()
}

/// For tests that move hundreds of slots. A move between groups of one replica costs a third of the processor time.
pub const REPLICAS_FOR_MANY_MOVES: ByLength<[&str; 2]> =
    ByLength { short: ["--replicas", "1"], long: ["--replicas", "3"] };

pub const PLAIN: &[&str] = &["--cluster-enabled", "no"];
pub const SPREAD: &[&str] = &["--cluster-enabled", "no", "--spread", "cache:"];
pub const SMALL_FILES: &[&str] = &["--log-segment-bytes", "1mb", "--log-bytes-max", "1mb"];
/// A source keeps hardly any log for a standby that is behind.
pub const NO_STANDBY_LOG: &[&str] = &["--standby-log-bytes", "1kb"];
