//! REPLICAOF against real servers, and against a scripted source for what they cannot be made to send.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};

use crate::harness::copies::{await_copy, await_info, follow, say};
use crate::harness::flags::PLAIN;
use crate::harness::requests::commands;
use crate::harness::sample::{assert_same, contents, fill, fill_collections};
use crate::harness::tls::Site;
use crate::harness::transfer::{fail, rdb, start_oracle, string_record, succeed};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually, free_ports, read_reply};

const ID: &str = "0123456789012345678901234567890123456789";

/// The source's end of a link.
struct Link {
    socket: BufReader<TcpStream>,
    offset: usize,
}

impl Link {
    /// Answers the handshake up to the PSYNC, which must have these arguments.
    fn accept(listener: &TcpListener, psync: &str, offset: usize) -> Self {
        Self::accept_with_hello(listener, b"-ERR no\r\n", psync, offset)
    }

    fn accept_with_hello(listener: &TcpListener, hello: &[u8], psync: &str, offset: usize) -> Self {
        let mut socket = None;
        listener.set_nonblocking(true).expect("an open socket");
        eventually(
            LONG_WAIT,
            || "a connection".to_owned(),
            || {
                socket = listener.accept().ok();
                socket.is_some()
            },
        );
        let (socket, _) = socket.expect("an open socket");
        socket.set_nonblocking(false).and_then(|()| socket.set_read_timeout(Some(LONG_WAIT))).expect("an open socket");
        let mut link = Self { socket: BufReader::new(socket), offset };
        loop {
            let request = read_reply(&mut link.socket).expect("a request").text();
            match request.strip_prefix("PSYNC ") {
                Some(arguments) => {
                    assert_eq!(arguments, psync);
                    return link;
                }
                None if request == "HELLO 2" => link.write(hello),
                None => link.write(b"-ERR no\r\n"),
            }
        }
    }

    fn with_snapshot(listener: &TcpListener, records: &[u8]) -> Self {
        Self::accept(listener, "? -1", 100).send_snapshot(records)
    }

    fn send_snapshot(mut self, records: &[u8]) -> Self {
        let file = rdb(records);
        self.write(&[format!("\n+FULLRESYNC {ID} 100\r\n\n${}\r\n", file.len()).as_bytes(), &file].concat());
        self
    }

    fn write(&mut self, bytes: &[u8]) {
        self.socket.get_mut().write_all(bytes).expect("the node reads");
    }

    /// Returns when the commands are acknowledged.
    fn commit(&mut self, lines: &str) {
        self.write(&commands(lines));
        self.offset += commands(lines).len();
        let expected = format!("REPLCONF ACK {}", self.offset);
        eventually(
            LONG_WAIT,
            || expected.clone(),
            || read_reply(&mut self.socket).expect("a request").text() == expected,
        );
    }
}

fn follow_scripted(node: &Node) -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    follow(node, listener.local_addr().expect("a free port").port());
    listener
}

#[test]
fn keys_that_are_due_are_hidden_but_kept_until_the_source_or_the_cut_over_ends_them() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let listener = follow_scripted(&cluster.nodes[0]);
    assert!(say(client, "GET old").starts_with("LOADING"));
    let mut link =
        Link::with_snapshot(&listener, &[&b"\xfc\x09\0\0\0\0\0\0\0"[..], &string_record("old", "1")].concat());
    link.commit(
        "SET n 5 PXAT 9;SET late 1 PXAT 9;HSET h f 1 g 1;HPEXPIREAT h 9 FIELDS 1 f;HSETEX h PXAT 9 FIELDS 1 e 7",
    );
    assert_eq!(say(client, "MGET old n late;HGETALL h;DBSIZE"), "(nil) (nil) (nil);g 1;4");
    link.commit("INCR old;INCR n;HINCRBY h f 1;PERSIST old;PERSIST n;HPERSIST h FIELDS 2 e f");
    assert_eq!(say(client, "MGET old n;HMGET h e f;REPLICAOF NO ONE;INCR n"), "2 6;7 2;OK;7");
    eventually(LONG_WAIT, || "expiry goes on".to_owned(), || say(client, "DBSIZE") == "3");
}

#[test]
fn a_link_applies_options_in_the_order_in_which_redis_passes_them_on() {
    let cluster = Cluster::start(1, &[]);
    let mut link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), &string_record("k", "old"));
    link.commit("HSET h a 1 b 2;HPEXPIREAT h 4000000000000 FIELDS 1 b NX;SET k new IFEQ old XX;SET n new IFNE old NX");
    link.commit("MSETEX 1 ex px EX 9 EX 9 NX PXAT 4000000000000");
    let client = &mut cluster.nodes[0].connect();
    assert_eq!(say(client, "HPEXPIRETIME h FIELDS 2 a b;GET k;GET n"), "-1 4000000000000;new;new");
    assert_eq!(say(client, "GET ex;PEXPIRETIME ex"), "px;4000000000000");
}

#[test]
fn a_followed_compaction_rule_outlasts_a_rename_into_another_key_slot() {
    let cluster = Cluster::start(1, &[]);
    let mut link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), b"");
    link.commit("TS.CREATE a;RENAME a {r}s;TS.CREATE {r}d;TS.CREATERULE {r}s {r}d AGGREGATION sum 10");
    link.commit("RENAME {r}d other;TS.ADD {r}s 1 5;TS.ADD {r}s 11 6");
    assert_eq!(cluster.nodes[0].ask(&["TS.GET", "other"]).text(), "0 5");
}

#[test]
fn a_due_key_is_not_listed_while_the_source_is_quiet() {
    let cluster = Cluster::start(1, &[]);
    let mut link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), b"");
    // An idle group logs its time only every ten seconds, which would hide both keys together.
    link.commit("SET early 1 PX 200;SET late 1 PX 9000");
    eventually(LONG_WAIT, || "only one key".to_owned(), || cluster.nodes[0].ask(&["KEYS", "*"]).text() == "late");
}

#[test]
fn the_forms_that_only_a_primary_sends_and_the_writes_of_modules_are_applied() {
    let cluster = Cluster::start(1, &[]);
    let mut link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), b"");
    link.commit("XADD s IDMP p r 1-1 f v;XADD s IDMP p r * f v;XADD s IDMPAUTO p MAXLEN = 2 LIMIT 1 2-1 limit 9");
    link.commit("BF.RESERVE full 0.001 1 NONSCALING;BF.MADD full a b;BF.ADD full c");
    link.commit("CMS.INITBYDIM sketch 9 2;CMS.INCRBY sketch a 1 b 4294967296");
    // A source with a higher cf-max-expansions adds to a filter that has 32 layers.
    link.commit(&format!("CF.INSERT layers CAPACITY 4 ITEMS{};CF.ADD layers b", " a".repeat(160)));
    link.commit("TS.CREATE t LABELS k v;TS.CREATE u;TS.MADD t 1 1 u 1 1;TS.INCRBY t 2 TIMESTAMP 5");
    assert_eq!(say(&mut cluster.nodes[0].connect(), "TS.MGET FILTER k=v"), "t  5 3");
    link.commit("JSON.SET j $ [1];JSON.ARRAPPEND j $ 2;BF.ADD b x;SCRIPT FLUSH;PFCOUNT h");
    assert_eq!(
        say(&mut cluster.nodes[0].connect(), "XRANGE s - +;JSON.GET j;BF.EXISTS b x"),
        "1-1 f v 2-1 limit 9;[1,2];1"
    );
    assert_eq!(say(&mut cluster.nodes[0].connect(), "CMS.QUERY sketch b;CF.EXISTS layers b"), "4294967295;1");
}

#[test]
fn an_emptied_document_stays_unless_the_sources_module_is_that_of_redis_8() {
    for (version, expected) in [(20_809, "{}"), (80_000, "(nil)")] {
        let cluster = Cluster::start(1, &[]);
        let hello =
            format!("*2\r\n$7\r\nmodules\r\n*1\r\n*4\r\n$4\r\nname\r\n$6\r\nReJSON\r\n$3\r\nver\r\n:{version}\r\n");
        let listener = follow_scripted(&cluster.nodes[0]);
        let mut link = Link::accept_with_hello(&listener, hello.as_bytes(), "? -1", 100).send_snapshot(b"");
        link.commit(r#"JSON.SET cart $ {"tea":1};JSON.DEL cart $.tea"#);
        assert_eq!(say(&mut cluster.nodes[0].connect(), "JSON.GET cart"), expected);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_restart_resumes_behind_the_last_whole_transaction_and_in_its_database() {
    let mut cluster = Cluster::start(1, &["--log-segment-bytes", "1mb", "--log-bytes-max", "4mb"]);
    let node = &mut cluster.nodes[0];
    let listener = follow_scripted(node);
    let mut link = Link::with_snapshot(&listener, b"");
    link.commit("SELECT 3;SET n 1 PXAT 9");
    (0..10).for_each(|_| link.commit(&format!("SET filler {}", "x".repeat(1 << 20))));
    eventually(LONG_WAIT, || node.log(), || node.log().contains("wrote a snapshot"));
    link.commit("PING");
    link.write(&commands("MULTI;INCR n;SELECT 4"));
    node.kill();
    node.start();
    let mut link = Link::accept(&listener, &format!("{ID} {}", link.offset + 1), link.offset);
    link.write(b"+CONTINUE\r\n");
    link.commit("MULTI;INCR n;PERSIST n;SELECT 4;INCR n;EXEC");
    assert_eq!(say(&mut node.connect(), "SELECT 3;GET n;SELECT 4;GET n"), "OK;2;OK;1");
}

#[test]
fn the_search_indexes_of_the_source_are_created_altered_and_dropped() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let mut link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), b"");
    link.commit("HSET a n 1 t x;FT._CREATEIFNX i SCHEMA n NUMERIC;FT._CREATEIFNX odd FILTER @n>1 SCHEMA n NUMERIC");
    link.commit("FT._ALTERIFNX i SCHEMA ADD t TAG;FT._ALIASADDIFNX other i;FT._CREATEIFNX j SCHEMA t TAG");
    assert_eq!(say(client, "FT._LIST;FT.SEARCH other @t:{x} NOCONTENT"), "i j;1 a");
    assert!(say(client, "FT.DROPINDEX i DD").starts_with("READONLY"));
    link.commit("FT._DROPINDEXIFX i _FORCEKEEPDOCS");
    assert_eq!(say(client, "FT._LIST;DBSIZE"), "j;1");
    link.commit("FLUSHALL");
    assert_eq!(say(client, "FT._LIST"), "");
}

#[test]
fn what_cannot_be_applied_stops_the_link_unacknowledged_until_replicaof_starts_it_anew() {
    let mut cluster = Cluster::start(1, &[]);
    for (bytes, reason) in [
        (commands("MULTI;SET k half;ARSET array 0 x;EXEC"), "cannot replay the command \"ARSET\""),
        (commands("SELECT 16;SET k v"), "database 16"),
        (b"*1\r\n$999999999999\r\n".to_vec(), "damaged"),
        (commands("LPUSH k v"), "LPUSH \"k\" failed: WRONGTYPE"),
    ] {
        let mut link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), &string_record("k", "whole"));
        link.write(&bytes);
        while let Ok(request) = read_reply(&mut link.socket) {
            let offset: usize = request.items()[2].text().parse().unwrap();
            assert!(offset < 100 + bytes.len(), "{reason}");
        }
        await_info(&cluster.nodes[0], reason);
        assert_eq!(cluster.nodes[0].ask(&["GET", "k"]).text(), "whole");
    }
    let node = &mut cluster.nodes[0];
    node.kill();
    node.start();
    await_info(node, "master_link_state:stopped");
    eventually(
        LONG_WAIT,
        || "the metric".to_owned(),
        || node.ask_http("/metrics").contains("\nkvorum_follow_stopped 1"),
    );
    assert!(succeed(&cluster, &["cluster", "status"]).contains("LPUSH \"k\" failed"));
    let _link = Link::with_snapshot(&follow_scripted(&cluster.nodes[0]), b"\xfe\x20\0\x01k\x01v");
    await_info(&cluster.nodes[0], "database 32");
    assert_eq!(say(&mut cluster.nodes[0].connect(), "REPLICAOF NO ONE;GET k"), "OK;whole");
}

#[test]
#[ignore = "long"]
fn a_full_cluster_evicts_nothing_and_a_part_of_a_snapshot_is_never_served() {
    let cluster = Cluster::start(1, &["--maxmemory", "2mb", "--maxmemory-policy", "allkeys-lru"]);
    let node = &cluster.nodes[0];
    let client = &mut cluster.nodes[0].connect();
    let records: Vec<u8> = (0..100).flat_map(|key| string_record(&key.to_string(), &"x".repeat(50_000))).collect();
    let _link = Link::with_snapshot(&follow_scripted(node), &records);
    await_info(node, "exceeds maxmemory");
    assert!(say(client, "GET 0").starts_with("LOADING"));
    assert_eq!(say(client, "REPLICAOF NO ONE DISCARD;DBSIZE"), "OK;0");
    let mut link = Link::with_snapshot(&follow_scripted(node), &records);
    await_info(node, "exceeds maxmemory");
    say(client, "CONFIG SET maxmemory 20mb");
    link.commit("PING");
    assert_eq!(say(client, "DBSIZE"), "100");
}

#[test]
#[ignore = "long"]
fn a_snapshot_whose_source_dies_during_the_load_is_not_dropped_by_replicaof_no_one() {
    let records: Vec<u8> = (0..100).flat_map(|key| string_record(&key.to_string(), &"x".repeat(50_000))).collect();
    for (node_count, groups) in [(1, "1"), (3, "1"), (1, "3")] {
        let cluster = Cluster::start(node_count, &[PLAIN, &["--maxmemory", "2mb", "--groups", groups]].concat());
        let node = &cluster.nodes[0];
        let listener = follow_scripted(node);
        let mut link = Link::accept(&listener, "? -1", 100);
        let file = rdb(&records);
        link.write(format!("+FULLRESYNC {ID} 100\r\n${}\r\n", file.len()).as_bytes());
        await_info(node, "master_sync_in_progress:1");
        assert_eq!(node.ask(&["REPLICAOF", "NO", "ONE"]).text(), "LOADING Redis is loading the dataset in memory");

        link.write(&file);
        await_info(node, "exceeds maxmemory");
        drop((link, listener));
        for node in &cluster.nodes {
            let error = node.ask(&["REPLICAOF", "NO", "ONE"]).text();
            assert!(error.starts_with("LOADING") && error.contains("exceeds maxmemory"), "{error}");
            assert!(error.ends_with("REPLICAOF NO ONE DISCARD"), "{error}");
        }
        for node in &cluster.nodes {
            node.ask(&["CONFIG", "SET", "maxmemory", "50mb"]);
        }
        eventually(LONG_WAIT, || node.log(), || node.ask(&["REPLICAOF", "NO", "ONE"]).text() == "OK");
        assert_eq!(say(&mut node.connect(), "DBSIZE;SET k v"), "100;OK");
    }
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn a_load_that_begins_behind_the_check_of_replicaof_no_one_is_not_dropped() {
    use crate::harness::launch::failpoints_of;

    let records: Vec<u8> = (0..100).flat_map(|key| string_record(&key.to_string(), &"x".repeat(50_000))).collect();
    for (node_count, groups, step) in [(1, "1", "log-follow"), (3, "1", "follow"), (1, "3", "follow")] {
        let mut cluster = Cluster::prepare(node_count, &[PLAIN, &["--maxmemory", "2mb", "--groups", groups]].concat());
        for node in &mut cluster.nodes {
            std::fs::create_dir(failpoints_of(node)).unwrap();
            node.set_environment("_KVORUM_HALTS", &failpoints_of(node).display().to_string());
            node.start();
        }
        cluster.wait_ready();
        let node = cluster.nodes.last().unwrap();
        let listener = follow_scripted(node);
        let mut link = Link::with_snapshot(&listener, &string_record("old", "1"));
        link.commit("SET k v");

        let halt = failpoints_of(node).join(step);
        std::fs::write(&halt, "").unwrap();
        let mut operator = node.connect();
        let ending = std::thread::spawn(move || say(&mut operator, "REPLICAOF NO ONE"));
        eventually(LONG_WAIT, || node.log(), || halt.with_extension("reached").exists());
        let psync = format!("{ID} {}", link.offset + 1);
        drop(link);
        let mut link = Link::accept(&listener, &psync, 1000);
        let file = rdb(&records);
        link.write(&[format!("+FULLRESYNC {ID} 1000\r\n${}\r\n", file.len()).as_bytes(), &file].concat());
        await_info(node, "exceeds maxmemory");
        std::fs::remove_file(&halt).unwrap();
        let reply = ending.join().unwrap();
        assert!(reply.starts_with("LOADING"), "{groups} groups, {step}: {reply}");

        for node in &cluster.nodes {
            node.ask(&["CONFIG", "SET", "maxmemory", "50mb"]);
        }
        eventually(LONG_WAIT, || node.log(), || node.ask(&["REPLICAOF", "NO", "ONE"]).text() == "OK");
        assert_eq!(node.ask(&["DBSIZE"]).text(), "100");
    }
}

#[test]
#[ignore = "long"]
fn a_load_that_a_restart_has_cut_off_is_dropped_only_on_request() {
    let mut cluster = Cluster::start(1, &["--maxmemory", "2mb"]);
    let node = &mut cluster.nodes[0];
    let records: Vec<u8> = (0..100).flat_map(|key| string_record(&key.to_string(), &"x".repeat(50_000))).collect();
    let _link = Link::with_snapshot(&follow_scripted(node), &records);
    await_info(node, "exceeds maxmemory");
    node.kill();
    node.start();
    await_info(node, "master_link_error:");
    assert!(node.ask(&["REPLICAOF", "NO", "ONE"]).text().contains("the load cannot finish"));
    assert_eq!(say(&mut node.connect(), "REPLICAOF NO ONE DISCARD;DBSIZE"), "OK;0");
}

#[test]
#[ignore = "ci"]
fn ci_a_real_redis_is_copied_with_functions_and_messages_while_clients_can_only_read() {
    let Some(source) = start_oracle("redis-server-7.4", &[]) else { return };
    let cluster = Cluster::start(1, PLAIN);
    let redis = &mut source.connect();
    let node = &cluster.nodes[0];
    let [client, blocked, subscriber] = &mut [(); 3].map(|()| node.connect());
    fill(redis);
    fill_collections(redis, "large", 300, 8000);
    blocked.send(&["BLPOP", "small:list", "0"]).unwrap();
    eventually(LONG_WAIT, || "it blocks".to_owned(), || say(client, "INFO clients").contains("blocked_clients:1"));
    follow(node, source.port());
    await_copy(node, redis);
    assert!(blocked.receive().unwrap().text().starts_with("READONLY"));
    for line in ["SET k v", "FLUSHALL", "FUNCTION FLUSH", "EVAL redis.call('del','number') 0", "MULTI;DEL number;EXEC"]
    {
        assert!(say(client, line).contains("READONLY"), "{line}");
    }
    assert_same(&contents(&[node.port]), &contents(&[source.port()]), "the snapshot");
    assert!(say(client, "ROLE").starts_with(&format!("slave 127.0.0.1 {} connected ", source.port())));
    fail(&cluster, &["cluster", "set-groups", "2"], "finish the migration first");
    say(subscriber, "SUBSCRIBE news");
    assert_eq!(say(redis, "FUNCTION DELETE sample;SWAPDB 0 3;FLUSHDB;PUBLISH news hello;WAIT 1 0"), "OK;OK;OK;0;1");
    assert_eq!(say(client, "FUNCTION LIST;GET number;SELECT 15;DBSIZE"), ";-73;OK;0");
    assert_eq!(subscriber.receive().unwrap().text(), "message news hello");
}

#[test]
#[ignore = "ci"]
fn ci_a_write_that_races_with_replicaof_either_prevents_it_or_is_refused() {
    let cluster = Cluster::start(1, &[]);
    let source = TcpListener::bind("127.0.0.1:0").unwrap();
    let [admin, writer] = &mut [(); 2].map(|()| cluster.nodes[0].connect());
    for delay in 0..20 {
        admin.send(&["REPLICAOF", "127.0.0.1", &source.local_addr().unwrap().port().to_string()]).unwrap();
        let written = say(writer, &("PING;".repeat(delay) + "SET k v"));
        let followed = admin.receive().unwrap().text();
        assert_ne!(written.ends_with("OK"), followed == "OK", "{written} {followed}");
        assert_eq!(say(admin, "REPLICAOF NO ONE;FLUSHALL"), "OK;OK");
    }
}

#[test]
#[ignore = "long"]
fn the_directives_follow_over_tls_once_and_show_the_password_nowhere() {
    let site = Site::generate();
    let port = free_ports(1)[0].to_string();
    let files = site.flags();
    let files: Vec<&str> =
        files.iter().filter(|flag| flag.contains("-file=")).flat_map(|flag| flag.splitn(2, '=')).collect();
    let Some(source) = start_oracle("redis-server", &[&["--tls-port", &port], &files[..]].concat()) else { return };
    let redis = &mut source.connect();
    say(redis, "SET k 1;ACL SETUSER copy on >sesame +psync +replconf +ping;ACL SETUSER default -psync");
    let line = format!("--replicaof localhost {port} --masteruser copy --masterauth sesame --tls-replication yes");
    let mut cluster = Cluster::start(3, &[PLAIN, &files, &line.split(' ').collect::<Vec<_>>()].concat());
    let node = &mut cluster.nodes[1];
    await_copy(node, redis);
    let lines = format!(
        "CONFIG SET slowlog-log-slower-than 0;REPLICAOF localhost {port} AUTH copy sesame;SLOWLOG GET;CONFIG GET *;\
         INFO everything;CLUSTER KVORUM STATUS"
    );
    let shown = say(&mut node.connect(), &lines);
    assert!(shown.starts_with("OK;OK;") && !(shown + &node.log()).contains("sesame"));
    say(&mut node.connect(), &format!("REPLICAOF localhost {port} AUTH copy wrong"));
    await_info(node, "WRONGPASS");
    assert_eq!(say(&mut node.connect(), "REPLICAOF NO ONE;INCR k"), "OK;2");
    node.kill();
    node.start();
    eventually(LONG_WAIT, || node.log(), || node.log().contains("replicaof is ignored"));
    assert_eq!(node.ask(&["INCR", "k"]).text(), "3");
}

#[test]
fn what_cannot_follow_or_be_followed_is_told_what_to_do() {
    let cluster = Cluster::start(1, &[]);
    let several = Cluster::start(1, &["--groups", "2"]);
    let node = &cluster.nodes[0];

    for (lines, expected) in [
        ("REPLICAOF 127.0.0.1 70000", "Invalid master port"),
        ("REPLICAOF a\r\nb 0", "the host must be"),
        ("REPLICAOF 127.0.0.1 0 TLS", "syntax error"),
        ("ACL SETUSER app on nopass +@all -@admin;AUTH app x;REPLICAOF 127.0.0.1 0", "NOPERM"),
        ("SET k v;REPLICAOF 127.0.0.1 0;DEL k", "FLUSHALL and FUNCTION FLUSH first;1"),
        ("SYNC", "kvorum backup"),
    ] {
        let replies = say(&mut node.connect(), lines);
        assert!(replies.contains(expected), "{lines}: {replies}");
    }
    follow(node, several.nodes[0].port);
    await_info(node, "--join");
    let Some(source) = start_oracle("valkey-server", &["--cluster-enabled", "yes"]) else { return };
    follow(node, source.port());
    await_info(node, "Redis Cluster, so it has only some of the keys");
    assert!(say(&mut node.connect(), "REPLICAOF 127.0.0.1 0 CLUSTER").contains("another kind of source"));
}
