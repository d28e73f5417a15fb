//! The value of `redis-version`: the release of Redis that clients are told they are talking to.

use std::fmt;
use std::str::FromStr;

/// Programs rely on this value, so it stays although Kvorum has the commands of later releases.
pub const DEFAULT_REDIS_VERSION: &str = "7.4.0";

/// Major, minor and patch number. Each has one byte in Lua's `redis.REDIS_VERSION_NUM`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedisVersion(pub [u8; 3]);

impl FromStr for RedisVersion {
    type Err = String;

    /// All three numbers are required: clients parse three, and TOML would read a bare 8.10 as the number 8.1.
    fn from_str(text: &str) -> Result<Self, String> {
        let number = |part: &str| part.parse().ok().filter(|_| !part.starts_with('+'));
        let numbers: Option<Vec<u8>> = text.splitn(4, '.').map(number).collect();
        let version = numbers.and_then(|numbers| numbers.try_into().ok()).map(Self);
        version.ok_or_else(|| "a version is three numbers from 0 to 255, such as 8.6.0".to_owned())
    }
}

impl fmt::Display for RedisVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}
