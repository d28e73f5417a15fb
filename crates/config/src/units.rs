//! Types of settings: sizes, addresses, secrets and closed lists of words. Each parses from what a person writes and
//! prints as something that parses again.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use clap::ValueEnum;

/// A number of bytes, written as in redis.conf: plain, or with k (1000), kb (1024), m, mb, g or gb, in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// The value of `maxmemory`: a size such as `4gb`, or a share such as `60%`. Zero means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLimit {
    Bytes(ByteSize),
    /// A share, at most 100, of the memory that the node's container or machine has.
    Percent(u8),
}

/// A TCP address whose host may be a name. IPv6 literals are written in brackets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

/// A password. Its `Debug` form says only whether there is one.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub String);

/// Where a cluster keeps its keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Storage {
    /// In memory, and in a log and snapshots on disk. Keys survive a restart of all nodes.
    #[default]
    Disk,
    /// In memory alone. Keys survive for as long as a majority of their replicas runs.
    Memory,
}

/// What an acknowledged write has reached on each node of the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Appendfsync {
    /// Before each write is acknowledged. Survives a power failure of all nodes.
    Always,
    /// About once a second. A power failure of a majority can lose the last second's writes.
    Everysec,
    /// When the operating system decides. A power failure of a majority can lose recent writes.
    No,
}

/// The channels that a new ACL user or selector starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PubsubDefault {
    /// None, as in Redis 7.
    Resetchannels,
    /// All, as in Redis 6.
    Allchannels,
}

/// What a node does when it knows that its subscribers have missed messages or keyspace notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum KeyspaceGaps {
    /// Only log and count the gap.
    Count,
    /// Also close the subscribers' connections.
    Close,
}

/// How a leader makes sure that it still leads before it answers a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ReadMode {
    /// Use a lease. Assumes that the nodes' clocks run at nearly the same speed.
    Lease,
    /// Ask a majority for each batch of reads. Slower, but independent of clocks.
    ReadIndex,
}

/// Least severe message that is logged. Redis's words are accepted too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogLevel {
    #[value(alias = "nothing")]
    Error,
    #[value(alias = "warning")]
    Warn,
    #[value(alias = "notice")]
    Info,
    #[value(alias = "verbose")]
    Debug,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One line of plain text per message.
    Text,
    /// One JSON object per line.
    Json,
}

/// Whether a service manager is told that the node has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Supervised {
    No,
    Systemd,
    Auto,
}

/// `yes` or `no`, as everywhere in redis.conf; TOML's `true` and `false` mean the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum YesNo {
    #[value(alias = "true")]
    Yes,
    #[value(alias = "false")]
    No,
}

/// Which keys are evicted at the memory limit: Redis's policies, and the two weighted ones, which combine a key's idle
/// time, size and hit count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EvictionPolicy {
    Noeviction,
    AllkeysLru,
    AllkeysLfu,
    AllkeysRandom,
    VolatileLru,
    VolatileLfu,
    VolatileRandom,
    VolatileTtl,
    AllkeysWeighted,
    VolatileWeighted,
}

const PERCENTILES_MAX: usize = 16;
/// The longest name that the DNS allows.
const HOST_BYTES_MAX: usize = 253;
const UNITS: [(&str, u64); 7] =
    [("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10), ("g", 1_000_000_000), ("m", 1_000_000), ("k", 1000), ("b", 1)];

/// Numbers separated by blanks.
pub(super) fn percentiles(text: &str) -> Result<Vec<f64>, String> {
    let numbers = text.split_whitespace().map(|word| word.parse().ok().filter(|number| (0.0..=100.0).contains(number)));
    let numbers: Option<Vec<f64>> = numbers.collect();
    let numbers = numbers.filter(|all| all.len() <= PERCENTILES_MAX);
    numbers.ok_or_else(|| format!("argument(s) must be at most {PERCENTILES_MAX} numbers from 0 to 100"))
}

/// A host name as written, or an IP address in its standard form and without brackets. `None` for anything else.
pub(super) fn normalized_host(text: &str) -> Option<String> {
    let text = text.trim();
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Some(ip.to_canonical().to_string());
    }
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    if let Some((address, interface)) = bare.split_once('%') {
        let address: Ipv6Addr = address.parse().ok()?;
        return interface.split('.').all(is_label).then(|| format!("{address}%{interface}"));
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    // No name consists of numbers only: that is a port or a mistyped IPv4 address.
    let is_numeric = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (name.len() <= HOST_BYTES_MAX && name.split('.').all(is_label) && !is_numeric).then(|| text.to_owned())
}

/// True for `0.0.0.0` and `::`.
pub(super) fn is_wildcard(host: &str) -> bool {
    host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

impl YesNo {
    pub fn is_yes(self) -> bool {
        self == Self::Yes
    }
}

impl EvictionPolicy {
    pub fn is_lfu(self) -> bool {
        matches!(self, Self::AllkeysLfu | Self::VolatileLfu)
    }

    /// Whether OBJECT FREQ has an answer, rather than OBJECT IDLETIME.
    pub fn counts_uses(self) -> bool {
        self.is_lfu() || matches!(self, Self::AllkeysWeighted | Self::VolatileWeighted)
    }
}

impl ByteSize {
    /// Saturates on a 32-bit machine.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lower = text.trim().to_ascii_lowercase();
        let (digits, unit) = UNITS
            .iter()
            .find_map(|(suffix, unit)| lower.strip_suffix(suffix).map(|digits| (digits, *unit)))
            .unwrap_or((lower.as_str(), 1));
        let all_digits = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        let count: Option<u64> = if all_digits { digits.parse().ok() } else { None };
        match count.and_then(|count| count.checked_mul(unit)) {
            Some(bytes) => Ok(Self(bytes)),
            None => Err("a size is a number of bytes, optionally followed by kb, mb or gb".to_string()),
        }
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let exact = UNITS[..3].iter().find(|(_, unit)| self.0 >= *unit && self.0.is_multiple_of(*unit));
        match exact {
            Some((suffix, unit)) => write!(f, "{}{suffix}", self.0 / unit),
            None => write!(f, "{}", self.0),
        }
    }
}

impl MemoryLimit {
    /// The limit in bytes on a node that may use `memory_bytes`.
    pub fn bytes_of(self, memory_bytes: u64) -> u64 {
        match self {
            Self::Bytes(size) => size.0,
            Self::Percent(percent) => {
                u64::try_from(u128::from(memory_bytes) * u128::from(percent) / 100).unwrap_or(u64::MAX)
            }
        }
    }
}

impl FromStr for MemoryLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(digits) = text.trim().strip_suffix('%') else {
            return text.parse().map(Self::Bytes).map_err(|error| format!("{error}; or give a percentage, like 60%"));
        };
        match digits.parse() {
            Ok(0) => Ok(Self::Bytes(ByteSize(0))),
            Ok(percent @ 1..=100) => Ok(Self::Percent(percent)),
            Ok(_) | Err(_) => Err("a percentage must be a whole number from 0 to 100".to_string()),
        }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(size) => write!(f, "{}", size.0),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || format!("'{text}' is not host:port");
        let (host, port) = text.trim().rsplit_once(':').ok_or_else(malformed)?;
        // Without brackets, the last group of an IPv6 address could be taken for the port.
        let is_ambiguous = host.contains(':') && !host.starts_with('[');
        let host = normalized_host(host).filter(|_| !is_ambiguous).ok_or_else(malformed)?;
        match port.parse() {
            Ok(port) if port > 0 => Ok(Self { host, port }),
            Ok(_) | Err(_) => Err(malformed()),
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Secret {
    /// Whether this was given, in a time that does not tell how many bytes were right.
    pub fn is(&self, given: &[u8]) -> bool {
        let secret = self.0.as_bytes();
        let mut differs = u8::from(secret.len() != given.len());
        for (index, byte) in given.iter().enumerate() {
            differs |= byte ^ secret.get(index).copied().unwrap_or(!byte);
        }
        differs == 0
    }
}

impl FromStr for Secret {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_string()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "set" })
    }
}

macro_rules! display_as_clap_word {
    ($($name:ty),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.to_possible_value().expect("no variant is skipped").get_name())
            }
        }
    )*};
}

display_as_clap_word!(
    Storage,
    Appendfsync,
    PubsubDefault,
    KeyspaceGaps,
    ReadMode,
    LogLevel,
    LogFormat,
    Supervised,
    YesNo,
    EvictionPolicy
);

/// § Removes white space and invisible marks from both ends of a zone's name. Names that look alike must be one
/// zone, or a group would seem to be spread while its majority is in one place.
pub fn trim_zone(name: &str) -> &str {
    let is_invisible = |c| matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
    name.trim_matches(|c: char| c.is_whitespace() || is_invisible(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_take_the_suffixes_of_redis_conf() {
        let table: [(&str, Option<u64>); 14] = [
            ("0", Some(0)),
            ("100", Some(100)),
            ("1k", Some(1000)),
            ("1kb", Some(1024)),
            ("1M", Some(1_000_000)),
            ("512mb", Some(512 << 20)),
            ("2GB", Some(2 << 30)),
            ("7b", Some(7)),
            ("", None),
            ("kb", None),
            ("-1", None),
            ("+1", None),
            ("1.5mb", None),
            ("18446744073709551615kb", None),
        ];
        for (text, expected) in table {
            assert_eq!(text.parse::<ByteSize>().ok().map(|size| size.0), expected, "{text:?}");
        }
    }

    #[test]
    fn sizes_print_as_something_that_parses_to_the_same() {
        for bytes in [0, 1, 1000, 1024, 1536, 512 << 20, 1 << 30, (1 << 30) + 1, u64::MAX] {
            assert_eq!(ByteSize(bytes).to_string().parse(), Ok(ByteSize(bytes)));
        }
        assert_eq!(ByteSize(512 << 20).to_string(), "512mb");
    }

    #[test]
    fn addresses_need_a_host_and_a_port() {
        let address = |text: &str| text.parse::<HostPort>().map(|address| (address.host, address.port));
        assert_eq!(address("a.example:7001"), Ok(("a.example".to_string(), 7001)));
        assert_eq!(address("[::1]:7001"), Ok(("::1".to_string(), 7001)));
        for text in ["", "host", ":7001", "host:0", "host:70000", "::1:7001", "[::1:7001", "a b:1", "http://a:1"] {
            assert!(address(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_host_is_normalized_or_refused() {
        for (text, expected) in [
            ("Node_1.example.", "Node_1.example."),
            (" localhost ", "localhost"),
            ("123456789012a", "123456789012a"),
            ("[0:0::1]", "::1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("[fe80:0::1%eth0]", "fe80::1%eth0"),
        ] {
            assert_eq!(normalized_host(text).as_deref(), Some(expected));
        }
        for text in ["", ".", "a..b", "a:1", "a b", "a,b", "a@b", "[a]", "7001", "10.0.0.256", "a%b", &"a".repeat(254)]
        {
            assert_eq!(normalized_host(text), None, "{text:?}");
        }
    }

    #[test]
    fn an_ipv6_address_prints_in_brackets() {
        assert_eq!("[::1]:7001".parse::<HostPort>().unwrap().to_string(), "[::1]:7001");
    }

    #[test]
    fn a_secret_is_itself_alone() {
        let secret = Secret("secret".to_string());
        assert!(secret.is(b"secret"));
        for wrong in [&b""[..], b"secre", b"secrets", b"Secret", b"secret\0"] {
            assert!(!secret.is(wrong));
        }
    }

    #[test]
    fn a_secret_never_shows_in_debug_output() {
        assert_eq!(format!("{:?}", Secret("hunter2".to_string())), "set");
    }
}
