//! Vector sets in backups and imports. tests/differential/exchange.rs exchanges payloads with Redis.

use crate::harness::sample::ask;
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, Connection, LONG_WAIT, Reply};

#[test]
#[ignore = "long"]
fn small_and_large_sets_go_through_a_backup_into_three_nodes_unchanged() {
    let flags = ["--cluster-enabled", "no"];
    let source = Cluster::start(1, &flags);
    let target = Cluster::start(3, &flags);
    let connection = &mut source.nodes[0].connect();
    for number in 0..40 {
        // The attributes make the set too large for one RESTORE.
        let attributes = if number % 8 == 1 { format!(" SETATTR {}", "x".repeat(500_000)) } else { String::new() };
        let large = format!("VADD large REDUCE 2 VALUES 3 {number} 0.3 -7 e{number} M 5{attributes}");
        for line in [large, format!("VADD small VALUES 2 {number} -1 e{number} BIN")] {
            assert!(!matches!(ask(connection, &line), Reply::Error(_)), "{line:.40}");
        }
    }
    succeed(&source, &["backup", "backup.rdb"]);
    let file = source.directory().join("backup.rdb");
    assert_eq!(succeed(&target, &["import", file.to_str().unwrap()]), "Imported 2 keys.\n");

    let dumps = |connection: &mut Connection| {
        connection.set_timeout(LONG_WAIT);
        ["small", "large"].map(|key| connection.call(&["DUMP", key]).unwrap())
    };
    assert!(dumps(&mut target.nodes[1].connect()) == dumps(connection));
}
