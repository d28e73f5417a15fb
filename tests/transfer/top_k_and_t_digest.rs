//! Top-k sketches, t-digests and rate limiters in backups and imports. The transcripts hold payloads that Redis wrote.

use crate::harness::sample::ask;
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, Connection, LONG_WAIT, Reply};

#[test]
#[ignore = "long"]
fn small_and_large_sketches_go_through_a_backup_into_three_nodes_unchanged() {
    let flags = ["--cluster-enabled", "no"];
    let source = Cluster::start(1, &flags);
    let target = Cluster::start(3, &flags);
    let numbers = (0..700).map(|number| (number * number % 101).to_string()).collect::<Vec<_>>().join(" ");
    let connection = &mut source.nodes[0].connect();
    for line in [
        "TOPK.RESERVE small 5".to_owned(),
        // Larger than the values that an import does not cut into pieces.
        "TOPK.RESERVE large 100 100000 3 0.9".to_owned(),
        format!("TOPK.ADD small {numbers}"),
        format!("TOPK.ADD large {numbers}"),
        "TDIGEST.CREATE empty".to_owned(),
        "TDIGEST.CREATE digest".to_owned(),
        format!("TDIGEST.ADD digest {numbers}"),
        "CL.THROTTLE limiter 1 1 3600 2".to_owned(),
    ] {
        assert!(!matches!(ask(connection, &line), Reply::Error(_)), "{line:.40}");
    }
    succeed(&source, &["backup", "backup.rdb"]);
    let file = source.directory().join("backup.rdb");
    assert_eq!(succeed(&target, &["import", file.to_str().unwrap()]), "Imported 5 keys.\n");

    let dumps = |connection: &mut Connection| {
        connection.set_timeout(LONG_WAIT);
        ["small", "large", "empty", "digest", "limiter"].map(|key| connection.call(&["DUMP", key]).unwrap())
    };
    let imported = &mut target.nodes[1].connect();
    assert!(dumps(imported) == dumps(connection));
    for line in ["TOPK.LIST large WITHCOUNT", "TOPK.QUERY large 0 2", "TDIGEST.QUANTILE digest 0.1 0.5 0.99"] {
        assert_eq!(ask(imported, line), ask(connection, line), "{line}");
    }
    assert!(ask(imported, "CL.THROTTLE limiter 1 1 3600").text().starts_with("1 2 0 "));
}
