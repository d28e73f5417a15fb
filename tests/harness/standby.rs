//! Founds a standby, waits for its link, and compares it with its source.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Instant;

use serde_json::Value;

use super::host::VIOLATION;
use super::membership::status;
use super::requests::{connect, exchange};
use super::snapshots::take_snapshot;
use super::transfer::{Digests, digests_of};
use super::{Cluster, LIMIT, LONG_WAIT, Node, Reply, encode, eventually, eventually_with_backoff};

/// The `copied_slots` of a standby that has had only its first copy.
pub const ONE_COPY: u64 = 1024;

/// The size of the values of [`write_mib`].
pub const VALUE_BYTES: usize = 16 << 10;
/// The trouble of a standby whose memory is too small for its source.
pub const TOO_SMALL: &str = "the source's data does not fit";
/// A source that keeps hardly any log, so that an outage of a few MiB makes its standby copy again.
pub const FORGETFUL: &[&str] = &["--storage", "memory", "--log-bytes-max", "1mb", "--standby-log-bytes", "1kb"];

/// Each number stands for one MiB of keys. No write may be refused.
pub fn write_mib(node: &Node, numbers: Range<u64>) {
    let mut connection = connect(node);
    let value = "v".repeat(VALUE_BYTES);
    for number in numbers {
        let set = |index: usize| encode(&["SET", format!("{number}:{index}").as_str(), value.as_str()]);
        let requests: Vec<Vec<u8>> = (0..(1 << 20) / VALUE_BYTES).map(set).collect();
        let expected = vec![Reply::Simple("OK".to_owned()); requests.len()];
        assert_eq!(exchange(&mut connection, &requests), expected, "{}", node.log_tail());
    }
}

/// Writes until every node has deleted all log segments that it has now.
pub fn purge_log(source: &Cluster) {
    let segments = |node: &Node| {
        let files = std::fs::read_dir(node.directory.join("log")).expect("a directory").flatten();
        files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "log"))
    };
    let old: Vec<_> = source.nodes.iter().flat_map(segments).collect();
    let write_more = || {
        write_mib(&source.nodes[0], 0..1);
        source.nodes.iter().for_each(|node| drop(take_snapshot(node)));
        old.iter().all(|path| !path.exists())
    };
    eventually(LIMIT, || format!("{old:?} are deleted"), write_more);
}

pub fn url_of(addresses: impl IntoIterator<Item = SocketAddr>) -> String {
    format!("redis://{}", addresses.into_iter().map(|address| address.to_string()).collect::<Vec<_>>().join(","))
}

/// Returns once the standby has its first copy.
pub fn start_standby(count: usize, url: &str, flags: &[&str]) -> Cluster {
    let standby = Cluster::start(count, &[&["--standby-of", url][..], flags].concat());
    catch_up(&standby.nodes[0]);
    standby
}

/// Waits until the standby reports all writes that its source has acknowledged by now. Returns its `copied_slots`.
pub fn catch_up(standby: &Node) -> u64 {
    catch_up_by(standby, &|| status(standby))
}

/// Like [`catch_up`], for a node whose status needs another client.
pub fn catch_up_by(standby: &Node, read_status: &dyn Fn() -> Value) -> u64 {
    wait_for_link(standby, read_status, |_| false)["copied_slots"].as_u64().expect("a link counts its copies")
}

/// Like [`catch_up`]. False if the standby says instead that it is too small.
pub fn catches_up_unless_too_small(standby: &Node) -> bool {
    let is_too_small = |link: &Value| link["trouble"].as_str().is_some_and(|text| text.contains(TOO_SMALL));
    !is_too_small(&wait_for_link(standby, &|| status(standby), is_too_small))
}

/// Returns the link's status once it is current, or once it `ends_early`.
fn wait_for_link(standby: &Node, read_status: &dyn Fn() -> Value, ends_early: impl Fn(&Value) -> bool) -> Value {
    let began = Instant::now();
    let mut link = Value::Null;
    let what = || format!("the standby catches up: {}\n{}", read_status()["pair"], standby.log_tail());
    eventually_with_backoff(LIMIT, what, || {
        let waited_ms = began.elapsed().as_millis();
        link = read_status()["pair"]["link"].clone();
        let is_fresh = link["lag_ms"].as_u64().is_some_and(|lag_ms| u128::from(lag_ms) < waited_ms);
        (is_fresh && link["state"] == "connected" && link["is_whole"] == true) || ends_early(&link)
    });
    link
}

/// Waits until the link's trouble contains `expected`.
pub fn wait_for_trouble(standby: &Node, expected: &str) {
    let what = || format!("{expected} in {}\n{}", status(standby)["pair"], standby.log_tail());
    let is_told = || status(standby)["pair"]["link"]["trouble"].as_str().is_some_and(|text| text.contains(expected));
    eventually_with_backoff(LONG_WAIT, what, is_told);
}

/// Compares once, as soon as the standby reports no lag, so no key may be about to expire. Returns `copied_slots`.
#[track_caller]
pub fn check_equal(source: &Cluster, standby: &Cluster) -> u64 {
    let copied_slots = catch_up(&standby.nodes[0]);
    let keys = differing_keys(&digests_of(source), &digests_of(standby));
    assert!(keys.is_empty(), "{VIOLATION}the standby differs in {keys:?}");
    copied_slots
}

/// The first few. `DEBUG DIGEST` cannot compare two clusters in general, because it depends on each key's group.
pub fn differing_keys(one: &Digests, other: &Digests) -> Vec<String> {
    one.keys().chain(other.keys()).filter(|key| one.get(*key) != other.get(*key)).take(20).cloned().collect()
}
