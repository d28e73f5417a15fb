//! What a backup holds while the cluster changes, and the ways to get one.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use crate::harness::host::VIOLATION;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::sample::{LIBRARY, ask, assert_same, contents, fill};
use crate::harness::transfer::{backed_up, fail, keys_in, rdb, string_record, succeed};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, eventually, skip};

/// Sends SYNC, and reads up to the first byte of the file. Returns the end mark too.
fn begin_sync(node: &Node) -> (Connection, String) {
    let mut connection = node.connect();
    let mut line = String::new();
    connection.set_timeout(LONG_WAIT);
    ask(&mut connection, "REPLCONF capa eof rdb-only 1");
    connection.send(&["SYNC"]).and_then(|()| connection.reader().read_line(&mut line)).expect("it answers");
    (connection, line.trim().trim_start_matches("$EOF:").to_owned())
}

/// `None` if the mark does not come.
fn finish_sync((mut connection, mark): (Connection, String)) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    connection.reader().read_to_end(&mut bytes).expect("the node closes the connection");
    bytes.strip_suffix(mark.as_bytes()).map(<[u8]>::to_vec)
}

/// One client writes 0, 1, 2 and so on to the keys in turn. At any instant, the values are less than a round apart.
#[test]
#[ignore = "long"]
fn a_backup_has_each_key_once_and_each_group_as_of_one_instant_while_slots_move_under_writes() {
    const KEY_COUNT: usize = 24;
    let cluster = Cluster::start(3, &[]);
    ask(&mut cluster.nodes[0].connect(), "CLUSTER KVORUM PAUSE");
    let keys: Vec<String> = (0..KEY_COUNT).map(|number| format!("key{number}")).collect();
    let places: Vec<(String, String)> = keys.iter().map(|key| place(&cluster, 0, key).unwrap()).collect();
    let moving: Vec<&str> = places[..KEY_COUNT / 2].iter().map(|(slot, _)| slot.as_str()).collect();
    let mut client = cluster.client();
    let acknowledged = AtomicUsize::new(0);
    let mut write = || {
        let number = acknowledged.load(SeqCst);
        if client.call(&["SET", &keys[number % KEY_COUNT], &number.to_string()]).is_ok_and(|reply| reply.text() == "OK")
        {
            acknowledged.fetch_add(1, SeqCst);
        }
    };
    while acknowledged.load(SeqCst) < KEY_COUNT {
        write();
    }
    let check = |node: &Node| {
        let oldest = acknowledged.load(SeqCst) - KEY_COUNT;
        let found = keys_in(&finish_sync(begin_sync(node)).expect("a whole file"));
        assert_eq!(found.len(), KEY_COUNT, "{VIOLATION}{found:?}");
        let mut units = BTreeMap::<_, Vec<usize>>::new();
        for (key, (slot, group)) in keys.iter().zip(&places) {
            let unit = if moving.contains(&slot.as_str()) { ("slot", slot) } else { ("group", group) };
            units.entry(unit).or_default().push(found[key].parse().unwrap());
        }
        for (unit, values) in units {
            let min = *values.iter().min().unwrap();
            let max = *values.iter().max().unwrap();
            assert!(min >= oldest && max - min < KEY_COUNT, "{VIOLATION}{unit:?} has {values:?} after {oldest}");
        }
    };
    std::thread::scope(|scope| {
        let mover = scope.spawn(|| {
            for group in ["1", "2", "3"] {
                start_move(&cluster, &moving.join(","), group);
                wait_moved(&cluster, &["key0"], group);
            }
        });
        let nodes = cluster.nodes.iter().cycle();
        let checker = scope.spawn(move || nodes.take_while(|_| !mover.is_finished()).for_each(check));
        while !checker.is_finished() {
            write();
        }
    });
}

#[test]
#[ignore = "long"]
fn a_slow_reader_gets_the_data_of_before_a_flush_and_no_end_mark_after_a_crash() {
    let mut cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    // Far more than the sockets hold.
    for number in 0..36 {
        assert_eq!(client.call(&["SETRANGE", &format!("key{number}"), "999999", "x"]).unwrap().text(), "1000000");
    }
    let [first, second, third] = [(); 3].map(|()| begin_sync(&cluster.nodes[0]));
    assert_eq!(third.1, "-ERR this node is already sending 2 backups");
    cluster.nodes.iter().for_each(|node| drop(ask(&mut node.connect(), "FLUSHALL")));
    assert_eq!(keys_in(&finish_sync(first).unwrap()).values().map(String::len).sum::<usize>(), 36_000_000);
    assert!(backed_up(&cluster).is_empty());
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    assert!(finish_sync(second).is_none());
}

#[test]
#[ignore = "long"]
fn a_backup_is_private_and_restores_into_a_cluster_of_another_shape() {
    let old = Cluster::start(1, &["--cluster-enabled", "no"]);
    let new = Cluster::start(1, &["--groups", "3"]);
    fill(&mut old.nodes[0].connect());
    let path = new.directory().join("b.rdb");
    let partial = new.directory().join("b.rdb.partial");
    let other = fs::File::create(&partial).unwrap();
    other.lock().unwrap();
    fail(&old, &["backup", path.to_str().unwrap()], "another backup");
    other.unlock().unwrap();
    fail(&old, &["backup", "."], "not a regular file");
    assert!(succeed(&old, &["backup", path.to_str().unwrap()]).contains("loads in Redis 7.4 or later"));
    assert_eq!((fs::metadata(&path).unwrap().permissions().mode() & 0o777, partial.exists()), (0o600, false));
    for source in ["b.rdb", &format!("redis://{}", old.nodes[0].address())] {
        succeed(&new, &["import", source]);
        assert_same(&contents(&new.ports()), &contents(&old.ports()), source);
        ask(&mut new.nodes[0].connect(), "FLUSHALL");
    }
}

#[test]
fn a_transfer_that_breaks_off_leaves_the_earlier_backup() {
    let mut cluster = Cluster::start(1, &[]);
    succeed(&cluster, &["backup", "b.rdb"]);
    cluster.nodes[0].kill();
    let listener = TcpListener::bind(cluster.nodes[0].address()).unwrap();
    let node = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        for reply in [
            &b"-NOPERM\r\n"[..],
            b"+OK\r\n",
            b"+OK\r\n",
            b"+OK\r\n",
            b"+OK\r\n",
            &[b"$99\r\n", &rdb(&string_record("k", "v"))[..22]].concat(),
        ] {
            assert!(stream.read(&mut [0; 256]).unwrap() > 0);
            stream.write_all(reply).unwrap();
        }
    });
    let earlier = fs::read(cluster.directory().join("b.rdb")).unwrap();
    fail(&cluster, &["backup", "b.rdb"], "cut off after byte 22. The server has stopped, or has abandoned");
    node.join().unwrap();
    assert_eq!(fs::read(cluster.directory().join("b.rdb")).unwrap(), earlier);
    assert!(!cluster.directory().join("b.rdb.partial").exists());
}

#[test]
fn save_and_bgsave_write_dbfilename_and_replace_no_foreign_file() {
    let cluster = Cluster::start(1, &["--dbfilename", "first.rdb"]);
    let node = &cluster.nodes[0];
    let connection = &mut cluster.nodes[0].connect();
    let directory = std::path::PathBuf::from(ask(connection, "CONFIG GET dir").items()[1].text());
    let info = || node.ask(&["INFO", "persistence"]).text();
    let started = ask(connection, "LASTSAVE").text();
    eventually(LONG_WAIT, info, || node.ask(&["TIME"]).items()[0].text() > started);
    assert_eq!(ask(connection, "LASTSAVE").text(), started);
    for (command, reply) in [("SAVE", "OK"), ("BGSAVE SCHEDULE", "Background saving started")] {
        node.ask(&["SET", "key", command]);
        assert_eq!(ask(connection, command).text(), reply);
        eventually(LONG_WAIT, info, || info().contains("rdb_bgsave_in_progress:0"));
        assert_eq!(keys_in(&fs::read(directory.join("first.rdb")).unwrap())["key"], command);
    }
    assert!(info().contains("rdb_saves:2") && info().contains("rdb_last_bgsave_status:ok"));
    assert!(ask(connection, "LASTSAVE").text() > started);
    assert_eq!(node.ask(&["BGSAVE", "now"]).text(), "ERR syntax error");
    assert!(node.ask(&["CONFIG", "SET", "dbfilename", "../out.rdb"]).text().ends_with("just a filename"));
    let foreign = rdb(&string_record("written by", "another server"));
    fs::write(directory.join("dump.rdb"), &foreign).unwrap();
    for (name, expected) in [("dump.rdb", "not a Kvorum backup"), ("password-required", "must end in .rdb")] {
        ask(connection, &format!("CONFIG SET dbfilename {name}"));
        assert!(node.ask(&["SAVE"]).text().contains(expected) && info().contains("rdb_last_bgsave_status:err"));
    }
    assert_eq!(fs::read(directory.join("dump.rdb")).unwrap(), foreign);
    for command in ["save", "bgsave", "sync", "replconf"] {
        assert!(node.ask(&["COMMAND", "INFO", command]).text().contains("@admin"));
    }
}

#[test]
fn redis_cli_gets_a_file_and_a_replica_is_refused() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let path = cluster.directory().join("cli.rdb");
    assert!(node.ask(&["SYNC"]).text().contains("cannot feed a Redis replica"));
    node.ask(&["SET", "key", "value"]);
    node.ask(&["FUNCTION", "LOAD", LIBRARY]);
    let help = Command::new("redis-cli").arg("--help").output().map(|output| [output.stdout, output.stderr].concat());
    if !String::from_utf8_lossy(&help.unwrap_or_default()).contains("--functions-rdb") {
        return skip("`redis-cli` in release 7.0 or later");
    }
    for (flag, key_count) in [("--rdb", 1), ("--functions-rdb", 0)] {
        let output = Command::new("redis-cli").args(["-p", &node.port.to_string(), flag]).arg(&path).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let file = fs::read(&path).unwrap();
        assert!(keys_in(&file).len() == key_count && String::from_utf8_lossy(&file).contains(LIBRARY), "{flag}");
    }
}
