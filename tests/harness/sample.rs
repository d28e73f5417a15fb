//! Data of every type and encoding, and a description of a server's data that is the same for Redis and Kvorum.

use std::collections::BTreeMap;

use super::{Connection, Reply};

pub const LIBRARY: &str = "#!lua name=sample\nredis.register_function('answer', function() return 42 end)";
const DATABASES: [&str; 3] = ["0", "3", "15"];
const FAR_MS: u64 = 4_000_000_000_123;

pub type Contents = BTreeMap<String, String>;

pub fn ask(connection: &mut Connection, line: &str) -> Reply {
    let reply = connection.call(&line.split(' ').collect::<Vec<_>>()).expect("it answers");
    assert!(!matches!(reply, Reply::Error(_)), "{line:.80}: {reply:?}");
    reply
}

pub fn fill(connection: &mut Connection) {
    assert_eq!(connection.call(&["FUNCTION", "LOAD", LIBRARY]).expect("it answers").text(), "sample");
    for database in DATABASES {
        let lines = format!(
            "SELECT {database};SET number -7{database};SET empty ;SET line\r\n\0é x PXAT {FAR_MS};SADD integers 1 -70000;\
             SETBIT bits 1001 1;PFADD visitors a b c;GEOADD places 13.4 52.5 berlin;XGROUP CREATE idle g $ MKSTREAM"
        );
        lines.split(';').for_each(|line| drop(ask(connection, line)));
        fill_collections(connection, "small", 4, 3);
    }
    fill_collections(connection, "medium", 150, 100);
}

/// One key of each type, with `count` elements of `width` bytes.
pub fn fill_collections(connection: &mut Connection, name: &str, count: usize, width: usize) {
    let element = |number: usize| format!("{number:x<width$}");
    let all = |each: &dyn Fn(usize) -> String| (0..count).map(each).collect::<Vec<_>>().join(" ");
    let elements = all(&element);
    let scored = all(&|number| format!("{} {}", number as f64 / 7.0, element(number)));
    let entries: String = (1..=count).map(|id| format!("XADD {name}:x {id}-1 f{} {};", id % 2, element(id))).collect();
    let lines = format!(
        "SET {name}:string {};RPUSH {name}:list {elements};SADD {name}:set {elements};ZADD {name}:zset -inf low {scored};\
         HSET {name}:hash {scored};HSET {name}:fields {scored};PEXPIREAT {name}:list {FAR_MS};{entries}\
         XGROUP CREATE {name}:x readers 0;XREADGROUP GROUP readers first COUNT 3 STREAMS {name}:x >;\
         XCLAIM {name}:x readers second 0 1-1;XDEL {name}:x 2-1 {count}-1",
        elements.replace(' ', "")
    );
    lines.split(';').for_each(|line| drop(ask(connection, line)));
    let reply = connection.call(&["HPEXPIREAT", &format!("{name}:fields"), &FAR_MS.to_string(), "FIELDS", "1", "0"]);
    let reply = reply.expect("it answers").text();
    assert!(reply == "1" || reply.contains("unknown command"), "{reply}");
}

/// Each key that these servers list, as its server describes it.
pub fn contents(ports: &[u16]) -> Contents {
    let mut contents = Contents::new();
    for port in ports {
        let connection = &mut Connection::open(*port).expect("it accepts");
        contents.insert("function".to_owned(), ask(connection, "FCALL answer 0").text());
        for database in DATABASES {
            ask(connection, &format!("SELECT {database}"));
            for key in ask(connection, "KEYS *").items().iter().map(Reply::text) {
                let expiry = ask(connection, &format!("PEXPIRETIME {key}")).text();
                contents.insert(format!("{database} {key}"), format!("{expiry} {}", describe(connection, &key)));
            }
        }
    }
    contents
}

pub fn assert_same(found: &Contents, expected: &Contents, what: &str) {
    assert_eq!(found.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>(), "{what}");
    for (key, value) in expected {
        assert!(found[key] == *value, "{what}, {key}:\n{:.900}\n{value:.900}", found[key]);
    }
}

fn describe(connection: &mut Connection, key: &str) -> String {
    let field_expiry = connection.call(&["HPEXPIRETIME", key, "FIELDS", "1", "0"]).expect("it answers").text();
    let mut read = |line: &str| ask(connection, &line.replace('%', key));
    let each = |reply: Reply, size: usize, show: fn(&[Reply]) -> String| {
        let mut items: Vec<String> = reply.items().chunks(size).map(show).collect();
        items.sort();
        items.join(",")
    };
    match read("TYPE %").text().as_str() {
        "string" => read("GET %").text(),
        "list" => read("LRANGE % 0 -1").text(),
        "set" => each(read("SMEMBERS %"), 1, |member| member[0].text()),
        "zset" => each(read("ZRANGE % 0 -1 WITHSCORES"), 2, |pair| {
            format!("{} {:?}", pair[0].text(), pair[1].text().parse::<f64>())
        }),
        "hash" => {
            let fields = each(read("HGETALL %"), 2, |pair| pair[0].text() + "=" + &pair[1].text());
            format!("{} {fields}", field_expiry.parse::<i64>().unwrap_or(-1))
        }
        _ => stream_facts(&read("XINFO STREAM % FULL COUNT 0")),
    }
}

/// The fields of XINFO that all the servers have.
fn stream_facts(info: &Reply) -> String {
    let facts = info.items().chunks(2).filter_map(|pair| match pair[0].text().as_str() {
        "groups" | "consumers" => Some(pair[1].items().iter().map(stream_facts).collect()),
        "length"
        | "last-generated-id"
        | "max-deleted-entry-id"
        | "entries-added"
        | "entries"
        | "name"
        | "last-delivered-id"
        | "entries-read"
        | "pending"
        | "seen-time" => Some(pair[1].text()),
        _ => None,
    });
    facts.collect::<Vec<_>>().join(";")
}
