//! Work that is done in steps, or outside the lock, gives the same results as work that is done at once.

use crate::harness::{Cluster, Connection, LONG_WAIT, Node, Reply, eventually};

const FIELD_COUNT: usize = 20_000;

fn call(connection: &mut Connection, line: &str) -> Reply {
    connection.set_timeout(LONG_WAIT);
    connection.call(&line.split_whitespace().collect::<Vec<_>>()).expect("a reply")
}

/// Fills a hash with fields that all expire in the same millisecond, and with one that stays.
fn fill_expiring(connection: &mut Connection, key: &str) {
    let pairs: String = (0..FIELD_COUNT).map(|number| format!(" f{number} v")).collect();
    assert_eq!(call(connection, &format!("HSET {key} stays here")), Reply::Integer(1));
    assert_eq!(call(connection, &format!("HSETEX {key} PX 50 FIELDS {FIELD_COUNT}{pairs}")), Reply::Integer(1));
}

#[test]
#[ignore = "long"]
fn many_due_fields_are_removed_in_steps_that_no_command_can_see() {
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no", "--notify-keyspace-events", "Eh"]);
    let mut connection = cluster.nodes[0].connect();
    let mut events = cluster.nodes[0].connect();
    call(&mut events, "SUBSCRIBE __keyevent@0__:hexpired");
    fill_expiring(&mut connection, "idle");
    for _step in 0..FIELD_COUNT.div_ceil(1024) {
        assert_eq!(events.receive().expect("an event for each step").items()[2].text(), "idle");
    }
    fill_expiring(&mut connection, "busy");
    events.receive().expect("the first step");
    assert_eq!(call(&mut connection, "HLEN busy"), Reply::Integer(1));
    assert_eq!(call(&mut connection, "HMGET busy f1 f2 f3 f4 f5").items(), vec![Reply::Null; 5]);
    assert_eq!(call(&mut connection, "HKEYS busy").items(), [Reply::Bulk(b"stays".to_vec())]);
    fill_expiring(&mut connection, "written");
    eventually(
        LONG_WAIT,
        || "f1 expires".to_owned(),
        || call(&mut connection, "HSETNX written f1 new") == Reply::Integer(1),
    );
    assert_eq!(call(&mut connection, "HLEN written"), Reply::Integer(2));
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    cluster.wait_ready();
    let digest = |node: &Node| node.ask(&["DEBUG", "DIGEST"]);
    let are_equal = || cluster.nodes.iter().all(|node| digest(node) == digest(&cluster.nodes[0]));
    eventually(LONG_WAIT, || "equal replicas".to_owned(), are_equal);
}

#[test]
fn a_bitfield_over_distant_offsets_changes_those_fields_alone() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.nodes[0].connect();
    let original = "x".repeat(1_000_000);
    call(&mut connection, &format!("SET bits {original}"));
    // Each field straddles two pieces of the string, and the later ones lie beyond its end.
    let offsets: Vec<usize> = (1..30).step_by(3).map(|piece| (piece << 17) - 1).collect();
    let steps: String = offsets.iter().map(|offset| format!(" INCRBY u16 {} 257", offset * 8)).collect();
    let mut expected = original.into_bytes();
    for _round in 0..2 {
        call(&mut connection, "COPY bits before REPLACE");
        assert_eq!(call(&mut connection, &format!("BITFIELD bits{steps}")).items().len(), offsets.len());
        assert!(call(&mut connection, "GET before") == Reply::Bulk(expected.clone()));
        expected.resize(offsets[offsets.len() - 1] + 2, 0);
        offsets.iter().flat_map(|offset| [*offset, offset + 1]).for_each(|offset| expected[offset] += 1);
        assert!(call(&mut connection, "GET bits") == Reply::Bulk(expected.clone()));
    }
}
