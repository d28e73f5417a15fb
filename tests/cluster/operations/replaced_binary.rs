//! A node whose program file is replaced while it runs, as by a package upgrade.

use std::fs;

use crate::harness::membership::{address, operate, status};
use crate::harness::queries::{wait_for_info, wait_ready};
use crate::harness::{Cluster, KVORUM};

#[test]
#[ignore = "ci"]
fn ci_a_node_whose_binary_was_replaced_restarts_with_the_program_that_it_runs() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let [installed, unpacked] = ["kvorum", "kvorum.new"].map(|name| folder.path().canonicalize().unwrap().join(name));
    fs::hard_link(KVORUM, &installed).unwrap();
    let mut cluster = Cluster::start(1, &[]);
    let added = cluster.add(&[]);
    cluster.nodes[added].program[0] = installed.display().to_string();
    cluster.nodes[added].start();
    cluster.nodes.iter().for_each(wait_ready);
    fs::write(&unpacked, "another release").unwrap();
    fs::rename(&unpacked, &installed).unwrap();

    let member = &cluster.nodes[0];
    let added = &cluster.nodes[added];
    operate(member, &["add-node", &address(added)]).unwrap();
    wait_ready(added);
    assert_eq!(status(added)["cluster_id"], status(member)["cluster_id"]);
    assert_eq!(fs::read_to_string(format!("/proc/{}/comm", added.pid())).unwrap(), "kvorum\n");
    wait_for_info(added, &format!("executable:{}", installed.display()));
}
