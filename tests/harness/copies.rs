//! Waits for a cluster that follows a Redis, and compares the two by what clients read.

use std::collections::BTreeSet;

use super::oracle::Oracle;
use super::sample::ask;
use super::{Connection, LONG_WAIT, Node, Reply, eventually};

pub fn field(info: &str, name: &str) -> String {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default().to_owned()
}

pub fn url(source: &Oracle) -> String {
    format!("redis://127.0.0.1:{}", source.port())
}

/// The replies to commands that are separated by `;`, errors included.
pub fn say(connection: &mut Connection, lines: &str) -> String {
    let reply = |line: &str| connection.call(&line.split(' ').collect::<Vec<_>>()).expect("it answers").text();
    lines.split(';').map(reply).collect::<Vec<_>>().join(";")
}

pub fn follow(node: &Node, port: u16) {
    assert_eq!(node.ask(&["REPLICAOF", "127.0.0.1", &port.to_string()]).text(), "OK");
}

pub fn await_info(node: &Node, expected: &str) {
    let info = || node.ask(&["INFO", "replication"]).text();
    eventually(LONG_WAIT, || format!("{expected}\n{}\n{}", info(), node.log()), || info().contains(expected));
}

pub fn await_copy(node: &Node, source: &mut Connection) {
    let place = |info: &str| [field(info, "master_replid"), field(info, "master_repl_offset")];
    let has_all = || {
        let info = node.ask(&["INFO", "replication"]).text();
        assert_ne!(field(&info, "master_link_state"), "stopped", "{info}");
        field(&info, "master_link_status") == "up" && place(&info) == place(&say(source, "INFO replication"))
    };
    eventually(LONG_WAIT, || node.log(), has_all);
}

/// Returns the number of keys. No key may be about to expire.
pub fn assert_equal(source: &Oracle, node: &Node) -> usize {
    let mut sides = [source.connect(), node.connect()];
    let mut count = 0;
    let mut differences = Vec::new();
    for database in 0..16 {
        let mut keys = BTreeSet::new();
        for side in &mut sides {
            ask(side, &format!("SELECT {database}"));
            keys.extend(ask(side, "KEYS *").items().iter().map(bytes));
        }
        count += keys.len();
        for key in keys {
            let [theirs, ours] = sides.each_mut().map(|side| describe(side, &key));
            if let Some(at) = (0..theirs.len().max(ours.len())).find(|at| theirs.get(*at) != ours.get(*at)) {
                let [theirs, ours] = [theirs, ours].map(|items| items.get(at).map(Reply::text).unwrap_or_default());
                differences.push(format!("{database} {}, item {at}:\n{theirs:.300}\n{ours:.300}", key.escape_ascii()));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    count
}

pub fn describe(side: &mut Connection, key: &[u8]) -> Vec<Reply> {
    // `%` stands for the key, and `&` for `inner`.
    let mut read = |line: &str, inner: &[u8]| {
        let words = line.split(' ').map(|word| match word {
            "%" => key,
            "&" => inner,
            _ => word.as_bytes(),
        });
        side.call(&words.collect::<Vec<_>>()).expect("it answers")
    };
    let sorted = |reply: Reply| reply.items().iter().map(bytes).collect::<BTreeSet<_>>();
    let mut facts = vec![read("TYPE %", b""), read("PEXPIRETIME %", b"")];
    match facts[0].text().as_str() {
        "none" => (),
        "string" if read("GETRANGE % 0 3", b"").text() == "HYLL" => facts.push(read("PFCOUNT % %", b"")),
        "string" => facts.push(read("GET %", b"")),
        "list" => facts.extend_from_slice(read("LRANGE % 0 -1", b"").items()),
        "set" => facts.extend(sorted(read("SMEMBERS %", b"")).into_iter().map(Reply::Bulk)),
        "zset" => {
            for pair in read("ZRANGE % 0 -1 WITHSCORES", b"").items().chunks(2) {
                facts.extend([
                    pair[0].clone(),
                    Reply::Simple((pair[1].text().parse::<f64>().expect("a score") + 0.0).to_string()),
                ]);
            }
        }
        "hash" => {
            for name in sorted(read("HKEYS %", b"")) {
                let expiry = read("HPEXPIRETIME % FIELDS 1 &", &name).text().parse().unwrap_or(-1);
                facts.extend([read("HGET % &", &name), Reply::Bulk(name), Reply::Integer(expiry)]);
            }
        }
        "stream" => {
            facts.push(read("XRANGE % - +", b""));
            for group in read("XINFO GROUPS %", b"").items().iter().map(Reply::items) {
                facts.extend([group[1].clone(), group[7].clone(), read("XPENDING % &", &bytes(&group[1]))]);
            }
        }
        _ => facts.extend(
            [read("JSON.GET %", b""), read("BF.CARD %", b"")]
                .into_iter()
                .filter(|reply| !matches!(reply, Reply::Error(_))),
        ),
    }
    facts
}

fn bytes(reply: &Reply) -> Vec<u8> {
    if let Reply::Bulk(bytes) = reply { bytes.clone() } else { panic!("not a string: {reply:?}") }
}
