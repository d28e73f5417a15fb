//! Nodes of other releases and processors.
//!
//! `KVORUM_RELEASE_0_8` may name a binary of the last release. Without it, this build stands in: it then knows only
//! that release's feature level and speaks only its peer protocol. `KVORUM_ARM` may name what
//! `tests/build-arm` prints; its stand-in has other key hashes.

use kvorum_raft::known_level;

use super::membership::status;
use super::{Cluster, KVORUM, LIMIT, Node, eventually, eventually_with_backoff};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    Release08,
    Current,
    /// The current release with other key hashes, as with another ahash or `target-cpu=native`.
    OtherHash,
    /// The current release on another processor.
    Arm,
    /// A later release, which knows one more feature level.
    Next,
}

impl Build {
    pub fn level(self) -> u64 {
        match self {
            Self::Release08 => 8,
            Self::Current | Self::OtherHash | Self::Arm => known_level().into(),
            Self::Next => Self::Current.level() + 1,
        }
    }

    fn program(self) -> String {
        let variable =
            if self == Self::Arm { "KVORUM_ARM".to_owned() } else { format!("KVORUM_RELEASE_0_{}", self.level()) };
        std::env::var(&variable).unwrap_or_else(|_| {
            if self == Self::Arm || self.level() < Self::Current.level() {
                println!("{variable} is not set: this build stands in");
            }
            KVORUM.to_owned()
        })
    }
}

pub fn start_as(node: &mut Node, build: Build) {
    node.program[0] = build.program();
    let pretended = if build.level() == Build::Current.level() { String::new() } else { build.level().to_string() };
    node.set_environment("_KVORUM_LEVEL", &pretended);
    let has_other_hash = build == Build::OtherHash || (build == Build::Arm && node.program[0] == KVORUM);
    node.set_environment("_KVORUM_HASH_VARIANT", if has_other_hash { "1" } else { "" });
    node.start();
}

pub fn start_cluster(builds: &[Build]) -> Cluster {
    let mut cluster = Cluster::prepare(builds.len(), &["--log-bytes-max", "1mb"]);
    cluster.nodes.iter_mut().zip(builds).for_each(|(node, build)| start_as(node, *build));
    wait_all_ready(&cluster);
    cluster
}

pub fn wait_all_ready(cluster: &Cluster) {
    for node in &cluster.nodes {
        eventually(LIMIT, || node.log(), || node.ask_http("/readyz").starts_with("HTTP/1.0 200"));
    }
}

pub fn level_at(node: &Node) -> u64 {
    let status = status(node);
    assert!(status.is_object(), "the node has no status\n{}", node.log());
    status["feature_level"].as_u64().unwrap_or(1)
}

pub fn wait_for_latest_level(cluster: &Cluster) {
    cluster
        .nodes
        .iter()
        .for_each(|node| eventually_with_backoff(LIMIT, || node.log(), || level_at(node) == Build::Current.level()));
}
