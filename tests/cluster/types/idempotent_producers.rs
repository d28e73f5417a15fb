//! XADD with IDMP and IDMPAUTO, where time and failures matter.

use crate::harness::requests::read;
use crate::harness::{Cluster, LIMIT, eventually};

fn say(cluster: &Cluster, line: &str) -> String {
    read(cluster, &mut cluster.client(), &line.split(' ').collect::<Vec<_>>()).text()
}

#[test]
#[ignore = "long"]
fn a_repeated_request_adds_nothing_after_a_failover_or_a_restore() {
    let mut cluster = Cluster::start(3, &[]);
    say(&cluster, "XGROUP CREATE s g 0 MKSTREAM");
    assert_eq!(say(&cluster, "XCFGSET s IDMP-DURATION 86400"), "OK");
    let add = |cluster: &Cluster| ["XADD s IDMP p r * f v", "XADD s IDMPAUTO p * f v"].map(|line| say(cluster, line));
    let ids = add(&cluster);
    let leader = cluster.leader_of("{s}");
    cluster.nodes[leader].kill();
    assert_eq!(add(&cluster), ids);
    assert_eq!(say(&cluster, "EVAL return(redis.call('RESTORE','s',0,redis.call('DUMP','s'),'REPLACE')) 1 s"), "OK");
    assert_eq!((add(&cluster), say(&cluster, "XLEN s")), (ids, "2".to_owned()));
}

#[test]
fn requests_are_forgotten_in_time_and_later_writes_free_their_memory() {
    let cluster = Cluster::start(1, &[]);
    let add = |producer: usize| say(&cluster, &format!("XADD s IDMP {producer:04000} r * f v"));
    let memory_bytes = || say(&cluster, "MEMORY USAGE s").parse::<usize>().unwrap();
    say(&cluster, "XGROUP CREATE s g 0 MKSTREAM");
    say(&cluster, "XCFGSET s IDMP-DURATION 1");
    let ids: Vec<_> = (0..10).map(add).collect();
    assert!(memory_bytes() > 12_000);
    let info = || say(&cluster, "XINFO STREAM s");
    eventually(LIMIT, info, || info().contains("pids-tracked 0 iids-tracked 0 iids-added 10"));
    say(&cluster, "XADD s * f v");
    assert!(memory_bytes() < 4000, "{}", memory_bytes());
    assert_ne!(add(0), ids[0]);
    assert!(
        cluster.nodes[0]
            .ask(&["XADD", "s", "IDMPAUTO", &"p".repeat(4097), "*", "f", "v"])
            .text()
            .contains("at most 4096 bytes")
    );
    assert_eq!(say(&cluster, "XLEN s"), "12");
}
