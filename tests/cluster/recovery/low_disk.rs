//! New nodes whose disks have less free space than `--disk-free-min`.

use std::time::Duration;

use crate::harness::{Cluster, Node, Reply, eventually, skip};

#[test]
#[ignore = "ci"]
fn ci_a_new_cluster_that_is_short_of_space_answers_reads_once_it_is_ready_and_refuses_writes() {
    for count in [1, 3] {
        let mut cluster = Cluster::prepare(count, &["--disk-free-min", "1024gb"]);
        let disk = rustix::fs::statvfs(cluster.directory()).expect("the directory is there");
        if disk.f_bavail * disk.f_frsize >= 1 << 40 {
            return skip("a temporary directory with less free space than --disk-free-min can ask for");
        }
        cluster.nodes.iter_mut().for_each(Node::start);
        for node in &cluster.nodes {
            eventually(Duration::from_secs(60), || node.log(), || node.ask_http("/readyz").contains(" 200 "));
        }
        let mut client = cluster.client();
        for key in (0..12).map(|index| format!("key:{index}")) {
            assert_eq!(client.call(&["GET", &key]).expect("answers"), Reply::Null, "{count} node(s)");
            // A leader refuses writes once it has heard that a majority is short.
            let is_refused = || client.call(&["DEL", &key]).is_ok_and(|reply| reply.text().starts_with("MISCONF"));
            eventually(Duration::from_secs(10), || format!("{count} node(s) refuse a write to {key}"), is_refused);
        }
    }
}
