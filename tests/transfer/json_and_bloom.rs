//! JSON documents, filters and sketches in backups and imports. The transcripts hold payloads in the modules' own bytes.

use crate::harness::sample::ask;
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, Connection, LONG_WAIT, Reply};

#[test]
#[ignore = "long"]
fn small_and_large_values_go_through_a_backup_into_three_nodes_unchanged() {
    let flags = ["--cluster-enabled", "no"];
    let source = Cluster::start(1, &flags);
    let target = Cluster::start(3, &flags);
    let long = format!("\"{}\"", "x".repeat(4000));
    let members: Vec<_> = (0..200).rev().map(|number| format!(r#""\"\\\n{number}":[null,{long}]"#)).collect();
    let object = format!("{{{}}}", members.join(","));
    let array = format!("[{}]", [&long[..]; 200].join(","));
    // No path can hold this name.
    let name = "n".repeat(20_000);
    let items: Vec<_> = (0..300).map(|number| number.to_string()).collect();
    let connection = &mut source.nodes[0].connect();
    for line in [
        r#"JSON.SET small $ {"b":1.0,"a":18446744073709551615}"#.to_owned(),
        format!(r#"JSON.SET large $ {{"z":[1,{object},{array},2],"odd":{{"{name}":{array}}},"a":null}}"#),
        format!("BF.MADD few {}", items.join(" ")),
        format!("BF.INSERT many EXPANSION 15000 ITEMS {}", items.join(" ")),
        format!("CF.INSERT small-cuckoo CAPACITY 64 ITEMS {}", items.join(" ")),
        format!("CF.INSERT large-cuckoo CAPACITY 2000000 ITEMS a a a a a {}", items.join(" ")),
        "CMS.INITBYDIM sketch 200000 3".to_owned(),
        format!("CMS.INCRBY sketch {}", items.join(" ")),
    ] {
        assert!(!matches!(ask(connection, &line), Reply::Error(_)), "{line:.40}");
    }
    succeed(&source, &["backup", "backup.rdb"]);
    let file = source.directory().join("backup.rdb");
    assert_eq!(succeed(&target, &["import", file.to_str().unwrap()]), "Imported 7 keys.\n");

    let dumps = |connection: &mut Connection| {
        connection.set_timeout(LONG_WAIT);
        ["small", "large", "few", "many", "small-cuckoo", "large-cuckoo", "sketch"]
            .map(|key| connection.call(&["DUMP", key]).unwrap())
    };
    let imported = &mut target.nodes[1].connect();
    assert!(dumps(imported) == dumps(connection));
    assert_eq!(ask(imported, &format!("BF.MEXISTS many {}", items.join(" "))).text(), ["1"; 300].join(" "));
}
