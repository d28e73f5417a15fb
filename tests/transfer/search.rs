//! The definitions of search indexes in backups and imports.

use std::fs;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::harness::requests::{check, commands};
use crate::harness::transfer::{fail, rdb, rdb_string, start_oracle, string_record, succeed};
use crate::harness::{Cluster, encode, read_reply};

#[test]
#[ignore = "ci"]
fn ci_definitions_and_aliases_go_through_a_backup_and_an_append_only_file() {
    let source = Cluster::start(1, &[]);
    let target = Cluster::start(1, &[]);
    let setup = "HSET a t x ; FT.CREATE i SCHEMA t TAG ; FT.ALIASADD other i";
    check(&mut source.nodes[0].connect(), &[(setup, "1 ; OK ; OK")]);
    succeed(&source, &["backup", "backup.rdb"]);
    let file = source.directory().join("backup.rdb");
    let client = &mut target.nodes[0].connect();
    let import = |flags: &[&str]| succeed(&target, &[&["import", file.to_str().unwrap()], flags].concat());

    assert!(import(&["--dry-run"]).ends_with("Ready to create 1 search index.\n"));
    check(client, &[("FT.CREATE i SCHEMA n NUMERIC", "OK")]);
    assert!(import(&[]).contains("Kept the search index \"i\", which existed already.\n"));
    assert_eq!(import(&["--replace"]), "Imported 1 key.\nCreated 1 search index.\n");
    check(client, &[("FT.SEARCH other @t:{x} NOCONTENT", "1 a")]);

    let log = commands("FT._CREATEIFNX j PREFIX 1 b SKIPINITIALSCAN SCHEMA n NUMERIC;HSET b n 1");
    fs::write(target.directory().join("appendonly.aof"), log).unwrap();
    assert!(succeed(&target, &["import", "appendonly.aof"]).contains("Created 1 search index."));
    check(client, &[("FT.SEARCH j * NOCONTENT", "1 b")]);
}

#[test]
fn an_index_that_cannot_be_created_is_named_and_a_damaged_list_is_refused() {
    let cluster = Cluster::start(1, &[]);
    let write = |text: &str| {
        let records = [vec![0xFA], rdb_string("kvorum-indexes"), rdb_string(text)];
        fs::write(cluster.directory().join("b.rdb"), rdb(&records.concat())).unwrap();
    };
    write("index i FILTER x SCHEMA n NUMERIC\n");
    let report = succeed(&cluster, &["import", "b.rdb"]);
    assert!(report.contains("Left out the search index \"i\": FILTER is not supported."), "{report}");
    write("index skipping SKIPINITIALSCAN SCHEMA n NUMERIC\n");
    assert!(succeed(&cluster, &["import", "b.rdb"]).contains("Created 1 search index."));
    write("alias a missing\n");
    fail(&cluster, &["import", "b.rdb"], "the search indexes in");
}

/// The state of Redis's search module. A word with digits only is a number, `.` a double, and any other a name.
fn module_state(items: &str) -> Vec<u8> {
    let item = |word: &str| match word.parse::<u8>() {
        Ok(number) => vec![2, number],
        Err(_) if word == "." => vec![4, 0, 0, 0, 0, 0, 0, 0, 0],
        Err(_) => [vec![5], rdb_string(&format!("{word}\0"))].concat(),
    };
    // The id of `ft_index0`, version 2.
    let start = [&[0xF7, 0x81][..], &0x7EDF_E29D_D7B1_D002_u64.to_be_bytes()].concat();
    start.into_iter().chain(items.split(' ').flat_map(item)).chain([0]).collect()
}

#[test]
fn the_indexes_in_a_file_of_redis_are_named() {
    let cluster = Cluster::start(1, &[]);
    let index = |name: &str, flags: u8| {
        format!("{name} {flags} 2 title 0 1 0 0 0 . n 1 $.n 2 0 0 HASH 1 a: 0 1 language 0 0 . 0 0 1 alias")
    };
    let state = module_state(&format!("1 3 {} {} {}", index("first", 51), index("bare", 0), index("second", 51)));
    let file = rdb(&[state, string_record("k", "v")].concat());
    fs::write(cluster.directory().join("dump.rdb"), &file).unwrap();
    let left_out = |name| format!("Left out the search index \"{name}\": only an import from the running server");
    let report = succeed(&cluster, &["import", "dump.rdb"]);
    assert!(report.contains(&left_out("first")) && report.contains(&left_out("second")), "{report}");
    assert!(report.ends_with("Also left out 1 search index.\n") && report.lines().count() == 4, "{report}");

    let log = commands("FT._CREATEIFNX second SCHEMA n NUMERIC");
    fs::write(cluster.directory().join("appendonly.aof"), [&file[..], log.as_ref()].concat()).unwrap();
    let report = succeed(&cluster, &["import", "appendonly.aof", "--replace"]);
    assert!(report.contains(&left_out("first")) && !report.contains("second"), "{report}");
}

/// A reply to FT.INFO for an index of hashes with one tag field. `settings` are further names and values.
fn info_reply(settings: &[&str]) -> Vec<u8> {
    let definition = encode(&[&["key_type", "HASH"], settings].concat());
    let attribute = encode(&["identifier", "t", "attribute", "t", "type", "TAG", "SEPARATOR", "|"]);
    [&b"*4\r\n+index_definition\r\n"[..], &definition, b"+attributes\r\n*1\r\n", &attribute].concat()
}

#[test]
fn the_indexes_of_a_running_redis_are_rebuilt_from_their_descriptions() {
    let cluster = Cluster::start(1, &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    // The import asks for the kind of server, its keys and its indexes, each on a connection of its own.
    let source = std::thread::spawn(move || {
        for socket in listener.incoming().take(3) {
            let mut socket = BufReader::new(socket.unwrap());
            while let Ok(request) = read_reply(&mut socket) {
                let reply = match request.text().as_str() {
                    "SYNC" => {
                        let file = rdb(&string_record("k", "v"));
                        [format!("${}\r\n", file.len()).into_bytes(), file].concat()
                    }
                    "FT._LIST" => encode(&["plain", "odd"]),
                    "FT.INFO plain" => info_reply(&[]),
                    "FT.INFO odd" => info_reply(&["novelty", "1"]),
                    _ => b"-ERR unknown command\r\n".to_vec(),
                };
                socket.get_mut().write_all(&reply).unwrap();
            }
        }
    });
    let report = succeed(&cluster, &["import", &url]);
    assert!(report.contains("Created 1 search index.\nLeft out the search index \"odd\": its FT.INFO"), "{report}");
    source.join().unwrap();
    check(&mut cluster.nodes[0].connect(), &[("HSET a t x|y ; FT.SEARCH plain @t:{y} NOCONTENT", "1 ; 1 a")]);
}

/// Relays a connection to a real Redis, and answers for the search module that this Redis lacks.
fn relay_with_an_index(mut client: TcpStream, port: u16) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    let mut from = server.try_clone()?;
    let mut to = client.try_clone()?;
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
    let mut buffer = [0; 4096];
    while let count @ 1.. = client.read(&mut buffer)? {
        match &buffer[..count] {
            request if request == encode(&["FT._LIST"]) => client.write_all(&encode(&["plain"]))?,
            request if request == encode(&["FT.INFO", "plain"]) => client.write_all(&info_reply(&[]))?,
            request => server.write_all(request)?,
        }
    }
    server.shutdown(std::net::Shutdown::Both)
}

#[test]
fn a_migration_copies_the_indexes_which_then_follow_the_writes() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let port = source.port();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || relay_with_an_index(client, port));
        }
    });
    check(&mut source.connect(), &[("HSET a t x", "1")]);
    assert!(succeed(&cluster, &["migrate", &url]).contains("Created 1 search index."));
    check(&mut source.connect(), &[("HSET b t x|y", "1")]);
    assert!(succeed(&cluster, &["migrate", &url, "--yes"]).contains("Cut over."));
    check(&mut cluster.nodes[0].connect(), &[("FT.SEARCH plain @t:{x} NOCONTENT", "2 a b")]);
}
