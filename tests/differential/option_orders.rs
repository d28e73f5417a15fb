//! Sends each command's options in every order, with repeats, to a node and to Redis 8.8. The replies and the data must
//! agree. A second node follows that Redis and must get the same data, because Redis passes options on in any order.
//!
//! `option_orders.txt` lists the options. Each request runs once on existing keys and once on missing keys.

use std::collections::BTreeSet;

use crate::harness::copies::{await_copy, follow};
use crate::harness::flags::PLAIN;
use crate::harness::length::ByLength;
use crate::harness::random_commands::reply::Reply;
use crate::harness::transfer::start_oracle;
use crate::harness::{Cluster, Connection, LIMIT, Node, encode};

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/differential/option_orders.txt");
/// A request has as many options as keep a command within so many orders, and always up to two.
const ORDER_COUNT_MAX: ByLength<usize> = ByLength { short: 500, long: 8_000 };
/// No request has more options than this, beside the required ones.
const OPTION_COUNT_MAX: usize = 4;
const PIPELINE_CASES: usize = 250;
const SHOWN_DIFFERENCES_MAX: usize = 4;
/// Commands with several options that the table lacks.
const UNTRIED: &[&str] = &[
    // Kvorum has Valkey's filters, which `server.rs` compares in any order.
    "client|list",
    // Kvorum refuses these with any options.
    "failover",
    "migrate",
    "module|loadex",
    // This one would end the servers.
    "shutdown",
];

/// A line of the table, with the lines `setup` and `check` above it.
#[derive(Default, Clone, Copy)]
struct Row<'a> {
    setup: &'a str,
    check: &'a str,
    head: &'a str,
    options: &'a str,
}

/// One request of a row, on keys of its own.
struct Case {
    line: String,
    /// The setup, if the keys are to exist, and then the request.
    writes: Vec<Vec<u8>>,
    checks: Vec<Vec<u8>>,
}

struct Servers<'a> {
    oracle: Connection,
    node: Connection,
    follower: &'a Node,
}

#[test]
#[ignore = "long"]
fn options_in_every_order_act_as_in_redis_and_a_link_applies_them() {
    let Some(oracle) = start_oracle("redis-server-8.8", &[]) else { return };
    let clusters = [(); 2].map(|()| Cluster::start(1, &[PLAIN, &["--storage", "memory"]].concat()));
    let mut servers =
        Servers { oracle: oracle.connect(), node: clusters[0].nodes[0].connect(), follower: &clusters[1].nodes[0] };
    follow(servers.follower, oracle.port());
    await_copy(servers.follower, &mut servers.oracle);
    let table = std::fs::read_to_string(TABLE).unwrap();
    let rows = rows_of(&table);
    check_completeness(&rows, &mut servers);

    let payload = exchange(&mut servers.oracle, [&encode(&["SET", "p", "new"]), &encode(&["DUMP", "p"])]).remove(1);
    let mut failed = Vec::new();
    for row in &rows {
        let cases = row.cases(&payload.text);
        let differences: Vec<_> = cases.chunks(PIPELINE_CASES).flat_map(|cases| servers.compare(cases)).collect();
        println!("{}: {} requests, {} differences", row.head, cases.len(), differences.len());
        for difference in differences.iter().take(SHOWN_DIFFERENCES_MAX) {
            println!("    {difference}");
        }
        if !differences.is_empty() {
            failed.push(row.head);
        }
    }
    assert!(failed.is_empty(), "these differ: {failed:?}");
}

fn rows_of(table: &str) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    let mut row = Row::default();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(setup) = line.strip_prefix("setup ") {
            row.setup = setup;
        } else if let Some(check) = line.strip_prefix("check ") {
            row.check = check;
        } else {
            let (head, options) = line.split_once(" | ").expect("a command has options");
            rows.push(Row { head, options, ..row });
        }
    }
    rows
}

/// Fails if both servers have a command with several options, by the oracle's `COMMAND DOCS`, that has no row.
fn check_completeness(rows: &[Row<'_>], servers: &mut Servers<'_>) {
    let docs = exchange(&mut servers.oracle, [&encode(&["COMMAND", "DOCS"])]).remove(0);
    let known = exchange(&mut servers.node, [&encode(&["COMMAND", "LIST"])]).remove(0);
    let known: BTreeSet<_> = known.items.iter().map(|name| name.text.to_ascii_lowercase()).collect();
    let subcommands = docs.items.chunks(2).flat_map(|pair| field(&pair[1], "subcommands").chunks(2));
    let mut missing = BTreeSet::new();
    for pair in docs.items.chunks(2).chain(subcommands) {
        let name = String::from_utf8_lossy(&pair[0].text).to_lowercase();
        let option_count = field(&pair[1], "arguments").iter().filter(|argument| has_token(argument)).count();
        let start = format!("{} ", name.replace('|', " ").to_uppercase());
        let has_row = rows.iter().any(|row| format!("{} ", row.head).starts_with(&start));
        if option_count > 1 && known.contains(name.as_bytes()) && !has_row {
            missing.insert(name);
        }
    }
    assert_eq!(Vec::from_iter(missing), UNTRIED, "these commands have no row");
}

fn field<'a>(map: &'a Reply, name: &str) -> &'a [Reply] {
    map.items.chunks(2).find(|pair| pair[0].text == name.as_bytes()).map_or(&[], |pair| &pair[1].items)
}

fn has_token(argument: &Reply) -> bool {
    argument.items.iter().step_by(2).any(|name| name.text == b"token")
        || field(argument, "arguments").iter().any(has_token)
}

impl Row<'_> {
    fn orders(&self) -> Vec<Vec<&str>> {
        let (required, optional): (Vec<_>, Vec<_>) = self.options.split(", ").partition(|one| one.starts_with('!'));
        let mut orders = Vec::new();
        let mut sequences = vec![Vec::new()];
        for option_count in 0..=OPTION_COUNT_MAX {
            let mut whole = sequences.clone();
            for option in &required {
                let placed = |order: &Vec<_>, at| [&order[..at], &[&option[1..]], &order[at..]].concat();
                whole = whole.iter().flat_map(|order| (0..=order.len()).map(move |at| placed(order, at))).collect();
            }
            if option_count > 2 && orders.len() + whole.len() > ORDER_COUNT_MAX.get() {
                break;
            }
            orders.extend(whole);
            let longer = |option| sequences.iter().map(move |sequence| [&sequence[..], &[option]].concat());
            sequences = optional.iter().copied().flat_map(longer).collect();
        }
        orders
    }

    fn cases(&self, payload: &[u8]) -> Vec<Case> {
        let mut cases = Vec::new();
        for order in self.orders() {
            let request = [&[self.head], &order[..]].concat().join(" ");
            for line in [format!("{} ; {request}", self.setup), request] {
                let [writes, checks] = [&line, self.check].map(|lines| requests_of(lines, cases.len(), payload));
                cases.push(Case { line, writes, checks });
            }
        }
        cases
    }
}

fn requests_of(lines: &str, case_number: usize, payload: &[u8]) -> Vec<Vec<u8>> {
    let word_of = |word: &str| match word {
        "k" | "d" | "o" => format!("{word}{case_number}").into_bytes(),
        "@" => payload.to_vec(),
        _ => word.into(),
    };
    lines.split(" ; ").map(|line| encode(&line.split(' ').map(word_of).collect::<Vec<_>>())).collect()
}

impl Servers<'_> {
    /// Returns the differences, and leaves the servers empty.
    fn compare(&mut self, cases: &[Case]) -> Vec<String> {
        let mut differences = Vec::new();
        let mut note = |who: &str, requests_of: fn(&Case) -> &[Vec<u8>], ours: Vec<Reply>, theirs: &[Reply]| {
            let lines = cases.iter().flat_map(|case| requests_of(case).iter().map(|_| &case.line));
            for ((line, ours), theirs) in lines.zip(ours).zip(theirs) {
                let [ours, theirs] = [ours, theirs.clone()].map(comparable);
                if ours != theirs {
                    differences.push(format!("{line}: {who} has {}", ours.first_difference(&theirs)));
                }
            }
        };
        let writes = || cases.iter().flat_map(|case| &case.writes);
        let checks = || cases.iter().flat_map(|case| &case.checks);
        let replies = exchange(&mut self.oracle, writes());
        note("the reply", |case| &case.writes, exchange(&mut self.node, writes()), &replies);
        await_copy(self.follower, &mut self.oracle);
        let contents = exchange(&mut self.oracle, checks());
        note("the node", |case| &case.checks, exchange(&mut self.node, checks()), &contents);
        note("the follower", |case| &case.checks, exchange(&mut self.follower.connect(), checks()), &contents);
        for connection in [&mut self.oracle, &mut self.node] {
            assert_eq!(connection.call(&["FLUSHALL"]).expect("answers").text(), "OK");
        }
        differences
    }
}

fn exchange<'a>(connection: &mut Connection, requests: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<Reply> {
    let requests: Vec<_> = requests.into_iter().map(Vec::as_slice).collect();
    connection.set_timeout(LIMIT);
    connection.send_raw(&requests.concat()).expect("sends");
    requests.iter().map(|_| Reply::read(connection.reader())).collect()
}

/// Removes what differs between the servers in any order of options.
fn comparable(mut reply: Reply) -> Reply {
    let text = String::from_utf8_lossy(&reply.text).into_owned();
    match (reply.kind, text.parse::<f64>()) {
        // An expiry time that counts from now. The table's fixed times are later.
        (b':', Ok(1e12..3e12)) => reply.text.clear(),
        // Redis 8 prints coordinates with fewer digits than Redis 7.4 does.
        (b'$', Ok(number)) => reply.text = number.to_string().into_bytes(),
        // Redis 8 adds `+` to the ids that this error lists.
        (b'-', _) if text.starts_with("ERR Unbalanced") => reply.text.truncate(text.find(':').unwrap_or_default()),
        // HELLO describes the server.
        (b'*', _) if reply.items.first().is_some_and(|first| first.text == b"server") => reply.items.clear(),
        _ => (),
    }
    Reply { items: reply.items.into_iter().map(comparable).collect(), ..reply }
}
