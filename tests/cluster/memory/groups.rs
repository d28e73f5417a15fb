//! The memory of replicas themselves: a cluster takes only as many groups as fit, and a group costs little.

use crate::harness::cgroup::{Cgroup, check_within_limit, start_limited};
use crate::harness::membership::{group_count, operate};
use crate::harness::queries::say;
use crate::harness::standby::{ONE_COPY, VALUE_BYTES, check_equal, url_of, write_mib};
use crate::harness::{Cluster, LIMIT, Node, eventually};

const PLAIN: [&str; 4] = ["--cluster-enabled", "no", "--threads", "2"];

fn has_been_killed(node: &Node) -> bool {
    node.cgroup.as_ref().is_some_and(Cgroup::was_exceeded)
}

#[test]
#[ignore = "long"]
fn a_filled_store_takes_as_many_groups_as_fit_and_restarts_with_them() {
    const DATA_MIB: u64 = 108;
    let mut cluster = start_limited(3, 256, &[&PLAIN[..], &["--groups", "3"]].concat());
    write_mib(&cluster.nodes[0], 0..DATA_MIB);

    operate(&cluster.nodes[0], &["set-groups", "64"]).unwrap();
    let is_over = || cluster.nodes.iter().any(has_been_killed) || group_count(&cluster.nodes[0]) == 64;
    eventually(2 * LIMIT, || cluster.nodes[0].log_tail(), is_over);
    cluster.nodes.iter_mut().for_each(check_within_limit);

    let refusal = operate(&cluster.nodes[0], &["set-groups", "1024"]).unwrap_err();
    let (_, advice) = refusal.split_once("do not fit into the memory of").expect(&refusal);
    let fitting: usize = advice.split(' ').skip_while(|word| *word != "but").nth(1).unwrap().parse().unwrap();
    assert!((64..256).contains(&fitting), "{refusal}");

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let expected = ((DATA_MIB << 20) / VALUE_BYTES as u64).to_string();
    eventually(LIMIT, || cluster.nodes[0].log_tail(), || say(&cluster.nodes[0], "DBSIZE") == expected);
    cluster.nodes.iter_mut().for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn a_node_that_is_founded_with_too_many_groups_names_the_limit_that_it_needs() {
    let mut cluster = Cluster::prepare(1, &["--groups", "1024", "--threads", "2"]);
    let node = &mut cluster.nodes[0];
    node.cgroup = Some(Cgroup::new(96));
    node.start();
    assert_eq!(node.wait(LIMIT), Some(1), "{}", node.log_tail());
    assert!(node.log().contains("1024 replicas, which need a memory limit of at least"), "{}", node.log_tail());
}

#[test]
#[ignore = "long"]
fn a_standby_with_more_groups_keeps_up_with_a_full_cache_of_its_own_size() {
    let cache = [&PLAIN[..], &["--maxmemory-policy", "allkeys-lru"]].concat();
    let mut source = start_limited(1, 128, &[&cache[..], &["--groups", "2"]].concat());
    let url = url_of([source.nodes[0].address()]);
    let mut standby = start_limited(1, 128, &[&cache[..], &["--standby-of", &url, "--groups", "8"]].concat());
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
    write_mib(&source.nodes[0], 0..200);
    assert_eq!(check_equal(&source, &standby), ONE_COPY, "{}", standby.nodes[0].log());
    source.nodes.iter_mut().chain(&mut standby.nodes).for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn many_groups_are_refused_while_a_server_cannot_say_whether_they_fit() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[2].kill();
    let refusal = operate(&cluster.nodes[0], &["set-groups", "200"]).unwrap_err();
    assert!(refusal.contains(&format!("{}, which is not connected", cluster.nodes[2].address())), "{refusal}");
}

#[test]
#[ignore = "long"]
fn a_store_keeps_a_node_whose_data_would_not_fit_on_the_others() {
    let cluster = Cluster::start(4, &[&PLAIN[..], &["--groups", "4", "--maxmemory", "20mb"]].concat());
    let member = &cluster.nodes[0];
    write_mib(member, 0..22);
    let leaving = cluster.nodes[3].address().to_string();
    let refusal = operate(member, &["remove-node", &leaving]).unwrap_err();
    assert!(refusal.contains("would have to hold"), "{refusal}");
    assert_eq!(say(member, "CONFIG SET maxmemory 40mb"), "OK");
    eventually(LIMIT, || member.log_tail(), || operate(member, &["remove-node", &leaving]).is_ok());
}
