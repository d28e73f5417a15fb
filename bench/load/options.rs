//! What one run does, from its flags.

use std::num::{NonZeroU64, NonZeroUsize};
use std::ops::Range;
use std::time::Duration;

/// Latencies, and the bytes and errors of a run, are told at its end as one line of JSON.
pub const USAGE: &str = "usage: kvorum-load [--FLAG VALUE]...
  --host HOST           any node of the cluster, or a node without one [127.0.0.1]
  --port PORT           [6379]
  --clients COUNT       connections, spread over the nodes that serve slots [50]
  --pipeline COUNT      requests that a connection sends at a time and then waits for [1]
  --rate PER_SECOND     open loop: requests are sent when they are due, on an idle connection or behind others if none
                        is idle, and their latency counts from when they were due; 0 is a closed loop [0]
  --sets WEIGHT         SETs among the requests [1]
  --gets WEIGHT         GETs among the requests [0]
  --mget COUNT          each GET becomes an MGET of so many keys, which a cluster refuses
  --expiry-ms COUNT     each SET gives its key this expiry [none]
  --fill-misses yes     after a GET that missed, the connection's next request is a SET of that key
  --keys COUNT          different keys, drawn evenly [100000]
  --first-key NUMBER    the keys' numbers begin here; beyond those of a fill, GETs miss and SETs make new keys [0]
  --hot-keys COUNT      95 % of the requests go to so many of each node's keys [all]
  --seed NUMBER         of the draws [0]
  --memcached yes       sends its GETs to a memcached
  --key-bytes SIZE      [16]
  --value-bytes SIZE    [64]
  --seconds SECONDS     [2]
  --after-pipeline WORDS  a command that ends each pipeline and does not count as a request, such as 'WAITAOF 1 1 0'
  --fill yes            instead of all that: each key is set once, at --rate if that is given
  --command WORDS       instead of SETs and GETs: the clients repeat this command, on the given node only, without a
                        pipeline or a rate; several such flags make one request, which is sent in one write
  --subscribers COUNT   with --command 'PUBLISH CHANNEL MESSAGE': connections that receive the messages [0]
";

#[derive(Clone)]
pub struct Options {
    pub host: String,
    pub port: u16,
    pub clients: usize,
    pub pipeline: usize,
    pub rate: f64,
    pub sets: u64,
    pub gets: u64,
    pub mget_keys: Option<NonZeroUsize>,
    pub expiry_ms: Option<NonZeroU64>,
    pub fills_misses: bool,
    pub keys: u32,
    pub first_key: u32,
    pub hot_keys: usize,
    pub seed: u64,
    pub is_memcached: bool,
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub duration: Duration,
    pub is_fill: bool,
    pub after_pipeline: Vec<String>,
    pub commands: Vec<Vec<String>>,
    pub subscribers: usize,
}

/// Shorter keys could not all be different.
pub const KEY_BYTES_MIN: usize = 14;

impl Options {
    /// # Errors
    /// What is wrong with the flags, for who typed them.
    pub fn parse(mut words: impl Iterator<Item = String>) -> Result<Options, String> {
        let mut options = Options {
            host: "127.0.0.1".to_owned(),
            port: 6379,
            clients: 50,
            pipeline: 1,
            rate: 0.0,
            sets: 1,
            gets: 0,
            mget_keys: None,
            expiry_ms: None,
            fills_misses: false,
            keys: 100_000,
            first_key: 0,
            hot_keys: usize::MAX,
            seed: 0,
            is_memcached: false,
            key_bytes: 16,
            value_bytes: 64,
            duration: Duration::from_secs(2),
            is_fill: false,
            after_pipeline: Vec::new(),
            commands: Vec::new(),
            subscribers: 0,
        };
        while let Some(flag) = words.next() {
            let value = words.next().ok_or_else(|| format!("{flag} needs a value"))?;
            match flag.as_str() {
                "--host" => options.host = value,
                "--port" => options.port = number(&flag, &value)?,
                "--clients" => options.clients = number(&flag, &value)?,
                "--pipeline" => options.pipeline = number(&flag, &value)?,
                "--rate" => options.rate = number(&flag, &value)?,
                "--sets" => options.sets = number(&flag, &value)?,
                "--gets" => options.gets = number(&flag, &value)?,
                "--keys" => options.keys = number(&flag, &value)?,
                "--first-key" => options.first_key = number(&flag, &value)?,
                "--mget" => options.mget_keys = Some(number(&flag, &value)?),
                "--expiry-ms" => options.expiry_ms = Some(number(&flag, &value)?),
                "--fill-misses" => options.fills_misses = value == "yes",
                "--hot-keys" => options.hot_keys = number(&flag, &value)?,
                "--seed" => options.seed = number(&flag, &value)?,
                "--memcached" => options.is_memcached = value == "yes",
                "--key-bytes" => options.key_bytes = number(&flag, &value)?,
                "--value-bytes" => options.value_bytes = number(&flag, &value)?,
                "--seconds" => {
                    let seconds = number(&flag, &value)?;
                    options.duration =
                        Duration::try_from_secs_f64(seconds).map_err(|_| format!("--seconds cannot be {value}"))?;
                }
                "--fill" => options.is_fill = value == "yes",
                "--after-pipeline" => options.after_pipeline = value.split(' ').map(str::to_owned).collect(),
                "--command" => options.commands.push(value.split(' ').map(str::to_owned).collect()),
                "--subscribers" => options.subscribers = number(&flag, &value)?,
                _ => return Err(format!("{flag} is no flag")),
            }
        }
        options.check()
    }

    pub fn key_numbers(&self) -> Range<u32> {
        self.first_key..self.first_key + self.keys
    }

    fn check(self) -> Result<Options, String> {
        if self.clients == 0 || self.pipeline == 0 || self.keys == 0 || self.sets + self.gets == 0 {
            return Err("--clients, --pipeline, --keys and one of --sets and --gets must be above 0".to_owned());
        }
        if self.hot_keys == 0 || (self.is_memcached && (self.sets > 0 || self.is_fill)) {
            return Err("--hot-keys must be above 0, and --memcached needs --sets 0".to_owned());
        }
        if self.key_bytes < KEY_BYTES_MIN {
            return Err(format!("--key-bytes must be at least {KEY_BYTES_MIN}"));
        }
        if !self.rate.is_finite() || self.rate < 0.0 {
            return Err("--rate must be 0 or more".to_owned());
        }
        if self.first_key.checked_add(self.keys).is_none() {
            return Err(format!("--first-key and --keys must add up to at most {}", u32::MAX));
        }
        if [self.mget_keys.is_some(), self.fills_misses, self.is_memcached].into_iter().filter(|is| *is).count() > 1 {
            return Err("--mget, --fill-misses and --memcached cannot be combined".to_owned());
        }
        if !self.commands.is_empty() && (self.pipeline > 1 || self.rate > 0.0 || self.is_fill) {
            return Err("--command cannot be combined with --pipeline, --rate or --fill".to_owned());
        }
        if !self.after_pipeline.is_empty() && (self.rate > 0.0 || self.is_fill || !self.commands.is_empty()) {
            return Err("--after-pipeline cannot be combined with --rate, --fill or --command".to_owned());
        }
        let is_publish = |words: &[String]| words.len() == 3 && words[0].eq_ignore_ascii_case("publish");
        if self.subscribers > 0 && !matches!(&self.commands[..], [words] if is_publish(words)) {
            return Err("--subscribers needs one --command 'PUBLISH CHANNEL MESSAGE'".to_owned());
        }
        Ok(self)
    }
}

fn number<T: std::str::FromStr>(flag: &str, value: &str) -> Result<T, String> {
    value.parse().map_err(|_| format!("{flag} cannot be {value}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &str) -> Result<Options, String> {
        Options::parse(flags.split(' ').map(str::to_owned))
    }

    #[test]
    fn keys_are_numbered_from_the_first_key() {
        assert_eq!(parse("--first-key 10 --keys 5").unwrap().key_numbers(), 10..15);
    }

    #[test]
    fn impossible_loads_are_refused() {
        for flags in ["--mget 0", "--expiry-ms 0", "--first-key 4294967295", "--mget 2 --fill-misses yes"] {
            assert!(parse(flags).is_err(), "{flags}");
        }
    }
}
