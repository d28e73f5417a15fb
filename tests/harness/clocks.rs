//! Nodes whose wall clocks are wrong, and checks of the times that they take and give. The nodes are in plain mode.

use std::time::{Duration, Instant, UNIX_EPOCH};

use super::flags::PLAIN;
use super::host::VIOLATION;
use super::queries::{say, wait_for_reply};
use super::shim::Shim;
use super::{Cluster, Node, eventually_with_backoff};

pub const HOUR_SECONDS: i64 = 3600;
pub const LIFE_MS: i64 = 1_800_000;
/// A group's clock may be this far off the wall clock, and a busy machine takes some time to answer.
const ERROR_MS_MAX: i64 = 5000;
pub const NOTICE_WAIT_MAX: Duration = Duration::from_secs(15);
/// Enough keys for each of three groups to have one.
const KEY_COUNT: usize = 8;

/// The wall clock of each node of a cluster.
pub struct Clocks(pub Vec<Shim>);

/// Keys and hash fields that were given half an hour to live.
pub struct Mortals {
    prefix: String,
    born: Instant,
}

impl Clocks {
    pub fn set_all(&self, ahead_seconds: i64) {
        self.0.iter().for_each(|shim| shim.shift_wall_clock(ahead_seconds));
    }
}

/// One node for each clock, which is so many seconds ahead. The nodes are not started. `None` if the test is skipped.
pub fn prepare_with_clocks(ahead_seconds: &[i64], flags: &[&str]) -> Option<(Cluster, Clocks)> {
    let mut cluster = Cluster::prepare(ahead_seconds.len(), &[PLAIN, flags].concat());
    let mut shims = Vec::new();
    for (number, ahead) in ahead_seconds.iter().enumerate() {
        let shim = Shim::build(cluster.directory(), &format!("clock-{number}"))?;
        shim.load_into(&mut cluster.nodes[number]);
        shim.shift_wall_clock(*ahead);
        shims.push(shim);
    }
    Some((cluster, Clocks(shims)))
}

pub fn start_with_clocks(ahead_seconds: &[i64], flags: &[&str]) -> Option<(Cluster, Clocks)> {
    let (mut cluster, clocks) = prepare_with_clocks(ahead_seconds, flags)?;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    Some((cluster, clocks))
}

pub fn restart_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
}

/// The right time.
pub fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis()).expect("it fits")
}

/// Whether the reply is a number of milliseconds near `expected_ms`.
pub fn is_near(reply: &str, expected_ms: i64) -> bool {
    reply.parse::<i64>().is_ok_and(|ms| (ms - expected_ms).abs() <= ERROR_MS_MAX)
}

#[track_caller]
pub fn check_near(node: &Node, line: &str, expected_ms: i64) {
    let mut reply = String::new();
    let is_answered = || {
        reply = say(node, line);
        reply.parse::<i64>().is_ok()
    };
    eventually_with_backoff(NOTICE_WAIT_MAX, || format!("{line} gives a number\n{}", node.log_tail()), is_answered);
    assert!(is_near(&reply, expected_ms), "{VIOLATION}{line}: {reply} instead of {expected_ms}");
}

/// Waits until each group has logged that the wall clock is so many seconds ahead of the right time.
pub fn await_wall_time(node: &Node, ahead_seconds: i64) {
    for number in 0..KEY_COUNT {
        let is_taken = || {
            say(node, &format!("SET probe{number} v PXAT {}", now_ms() + 1000 * ahead_seconds + LIFE_MS));
            is_near(&say(node, &format!("PTTL probe{number}")), LIFE_MS)
        };
        let what = || format!("a new key lives as long as was asked\n{}", node.log_tail());
        eventually_with_backoff(NOTICE_WAIT_MAX, what, is_taken);
        say(node, &format!("DEL probe{number}"));
    }
}

impl Mortals {
    /// Gives relative times, which mean the same whatever the clocks say.
    pub fn set(node: &Node, prefix: &str) -> Self {
        let born = Instant::now();
        for number in 0..KEY_COUNT {
            wait_for_reply(node, &format!("SET {prefix}{number} v PX {LIFE_MS}"), "OK");
            wait_for_reply(node, &format!("HSETEX {{{prefix}{number}}}h PX {LIFE_MS} FIELDS 1 f v"), "1");
        }
        Self { prefix: prefix.to_owned(), born }
    }

    pub fn left_ms(&self) -> i64 {
        LIFE_MS - i64::try_from(self.born.elapsed().as_millis()).expect("a test ends before")
    }

    /// The keys and fields have the rest of their half hour, and say when that is by the right time.
    #[track_caller]
    pub fn check(&self, node: &Node) {
        for key in (0..KEY_COUNT).map(|number| format!("{}{number}", self.prefix)) {
            check_near(node, &format!("PTTL {key}"), self.left_ms());
            check_near(node, &format!("PEXPIRETIME {key}"), now_ms() + self.left_ms());
            check_near(node, &format!("HPTTL {{{key}}}h FIELDS 1 f"), self.left_ms());
            check_near(node, &format!("HPEXPIRETIME {{{key}}}h FIELDS 1 f"), now_ms() + self.left_ms());
        }
    }
}
