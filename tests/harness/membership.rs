//! `kvorum cluster`, and the members, replicas and leaders that a node reports.

use std::collections::BTreeMap;
use std::process::Command;

use super::plain_load::WAIT_MAX;
use super::queries::{say, wait_for_info};
use super::{Cluster, KVORUM, LIMIT, Node, eventually, eventually_with_backoff};

pub fn address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.port)
}

/// `kvorum cluster` with these words, asked of `member`: its output, or its error.
pub fn operate(member: &Node, words: &[&str]) -> Result<String, String> {
    let output = Command::new(KVORUM)
        .arg("cluster")
        .args(words)
        .args(["--node", &address(member)])
        .output()
        .expect("the binary runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Data replicas on each of the nodes, by the topology that `member` knows; none while a replica is still to go.
fn replicas(member: &Node, nodes: &[&Node]) -> Option<Vec<usize>> {
    let status = status(member);
    let ids: Option<Vec<String>> = nodes
        .iter()
        .map(|node| {
            let known = status["nodes"].as_array()?.iter().find(|known| known["address"] == address(node).as_str())?;
            (known["state"] == "up").then(|| known["id"].as_str().map(str::to_owned))?
        })
        .collect();
    let groups = status["groups"].as_array()?;
    let all: Vec<_> = groups
        .iter()
        .filter(|group| group["id"] != 0)
        .flat_map(|group| group["replicas"].as_array())
        .flatten()
        .collect();
    let settled = all.iter().all(|replica| replica["voter"] == true && replica["leaving"] == false);
    settled.then(|| {
        ids.map(|ids| {
            ids.iter().map(|id| all.iter().filter(|replica| replica["node"] == id.as_str()).count()).collect()
        })
    })?
}

pub fn wait_spread(member: &Node, nodes: &[&Node], expected: &[usize]) {
    let found = || {
        let mut counts = replicas(member, nodes)?;
        counts.sort_unstable();
        Some(counts)
    };
    eventually_with_backoff(
        LIMIT,
        || {
            let logs: Vec<String> = nodes.iter().map(|node| node.log()).collect();
            format!("replicas are {:?}, wanted {expected:?}\n{}", found(), logs.join("\n----\n"))
        },
        || found().as_deref() == Some(expected),
    );
}

/// Each of as many groups as there are nodes has its share of the slots, within a tenth, and none is on its way.
pub fn wait_even(member: &Node, groups: usize) {
    let status = || member.ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    let is_even = || {
        let status: serde_json::Value = serde_json::from_str(&status()).ok()?;
        let counts = status["groups"].as_array()?.iter().filter(|group| group["id"] != 0);
        let counts: Vec<u64> = counts.filter_map(|group| group["slot_count"].as_u64()).collect();
        let share = 1024 / groups as u64;
        let even = counts.iter().all(|count| (share * 9 / 10..=share * 11 / 10 + 1).contains(count));
        Some(counts.len() == groups && even && status["moves"].as_array()?.is_empty())
    };
    eventually_with_backoff(
        LIMIT,
        || format!("{groups} groups share the slots: {}", status()),
        || is_even() == Some(true),
    );
}

/// Addresses of the nodes with a replica of a group (0 is meta), voters or not as asked.
pub fn homes(member: &Node, group: usize, voters: bool) -> Vec<String> {
    let status = status(member);
    let address = |id: &serde_json::Value| {
        let nodes = status["nodes"].as_array().expect("nodes");
        nodes.iter().find(|node| node["id"] == *id).expect("a member")["address"].as_str().expect("text").to_owned()
    };
    let group =
        status["groups"].as_array().expect("groups").iter().find(|found| found["id"] == group).expect("it is there");
    let replicas = group["replicas"].as_array().expect("replicas").iter();
    replicas.filter(|replica| replica["voter"] == voters).map(|replica| address(&replica["node"])).collect()
}

/// Null if the node gives none.
pub fn status(node: &Node) -> serde_json::Value {
    serde_json::from_str(&node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text()).unwrap_or_default()
}

/// Data groups.
pub fn group_count(node: &Node) -> usize {
    status(node)["groups"].as_array().map_or(0, |groups| groups.len() - 1)
}

/// Messages are dropped for a node without a link, and a cluster is ready before all links are up.
pub fn wait_linked(cluster: &Cluster) {
    cluster.wait_ready();
    let field = format!("cluster_connections:{}", cluster.nodes.len() - 1);
    cluster.nodes.iter().for_each(|node| wait_for_info(node, &field));
}

/// A node that is catching up is refused at first.
pub fn take_leadership(node: &Node) {
    eventually(WAIT_MAX, || format!("the node leads\n{}", node.log()), || say(node, "CLUSTER FAILOVER") == "OK");
}

/// The index that each group has applied. Empty if the node does not answer.
pub fn applied_indexes(node: &Node) -> BTreeMap<String, u64> {
    let entry = |line: &str| {
        let (group, fields) = line.strip_prefix("group_")?.split_once(':')?;
        let index = fields.split(',').find_map(|field| field.strip_prefix("applied="))?;
        Some((group.to_owned(), index.parse().ok()?))
    };
    say(node, "INFO").lines().filter_map(entry).collect()
}
