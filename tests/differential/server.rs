//! Valkey's commands about clients, scripts and key slots, which need several connections or cluster mode.

use std::time::Duration;

use crate::harness::oracle::Oracle;
use crate::harness::random::Random;
use crate::harness::random_commands::cases::Pool;
use crate::harness::random_commands::template::Templates;
use crate::harness::requests::call;
use crate::harness::{Cluster, Connection, Reply, eventually, free_ports};

const ROUNDS: usize = 100;
/// What each client sends first. The first client sends the requests that are compared.
const CLIENTS: [&str; 4] = [
    "CLIENT SETNAME c0; ACL SETUSER u on nopass +@all; MSET {b}1 v {b}2 v; SET a v; SCRIPT LOAD return(1)",
    "CLIENT SETNAME c1; CLIENT CAPA other REDIRECT; CLIENT SETINFO LIB-NAME l1; SELECT 1",
    "CLIENT SETNAME c2; CLIENT SETINFO LIB-VER 1; CLIENT NO-EVICT on; SUBSCRIBE channel",
    "CLIENT SETNAME c3; AUTH u any; CLIENT CAPA other; CLIENT NO-EVICT on; MULTI",
];
const TEMPLATES: &[&str] = &[
    "CLIENT LIST $filter",
    "CLIENT LIST $filter{2..3}",
    "CLUSTER SLOT-STATS SLOTSRANGE $slot $slot",
    "CLUSTER SLOT-STATS ORDERBY $metric $order? LIMIT <0..4> $order?",
    "SCRIPT SHOW $sha",
];
const POOLS: &[Pool] = &[
    (
        "filter",
        &[
            "NAME c<0..4>",
            "NOT-NAME c<0..4>",
            "TYPE $type",
            "NOT-TYPE $type",
            "USER $user",
            "not-user $user",
            "FLAGS $flags",
            "NOT-FLAGS $flags",
            "CAPA $capa",
            "NOT-CAPA $capa",
            "DB <-1..2>",
            "NOT-DB <-1..2>",
            "IP 127.0.0.<1..2>",
            "NOT-IP 127.0.0.<1..2>",
            "LIB-NAME l<1..2>",
            "NOT-LIB-NAME l<1..2>",
            "LIB-VER <1..2>",
            "NOT-LIB-VER <1..2>",
            "NOT-ADDR x",
            "NOT-LADDR x",
            "IDLE $seconds",
            "MAXAGE $seconds",
            "SKIPME yes",
            "ID $same 99999",
            "NOT-ID 99999 $same",
        ],
    ),
    ("type", &["normal", "pubsub", "primary", "other"]),
    ("user", &["default", "u", "other"]),
    ("flags", &["N", "e", "eP", "x", "S", "z"]),
    ("capa", &["r", "r", "z"]),
    ("seconds", &["0", "99999", "x"]),
    ("slot", &["<3298..3302>", "<3298..3302>", "16384"]),
    ("metric", &["key-count", "KEY-COUNT", "cpu-usec"]),
    ("order", &["ASC", "desc", "LIMIT <0..4>"]),
    ("sha", &["930269f31393d0be681588b6ab08dccee7d6bb67", "<0*40>", "x"]),
];

#[test]
#[ignore = "long"]
fn filters_of_clients_and_key_slots_select_what_valkeys_do() {
    let bus_port = free_ports(1)[0].to_string();
    let flags = ["--cluster-enabled", "yes", "--cluster-port", &bus_port, "--cluster-databases", "16"];
    let Some(oracle) = Oracle::start_known("valkey-server", &flags) else { return };
    call(&mut oracle.connect(), "CLUSTER ADDSLOTSRANGE 0 16383");
    let cluster = Cluster::start(1, &[]);
    let info = || call(&mut oracle.connect(), "CLUSTER INFO").text();
    eventually(Duration::from_secs(60), info, || info().contains("state:ok"));
    let [ours, theirs] = [cluster.nodes[0].address().port(), oracle.port()].map(transcript);
    ours.iter().zip(&theirs).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
}

/// The requests with their replies, in which clients are reduced to their names.
fn transcript(port: u16) -> Vec<(String, Reply)> {
    let mut clients = CLIENTS.map(|lines| {
        let mut connection = Connection::open(port).expect("accepts");
        lines.split("; ").for_each(|line| assert!(!matches!(call(&mut connection, line), Reply::Error(_)), "{line}"));
        connection
    });
    let id = call(&mut clients[0], "CLIENT ID").text();
    let mut templates = Templates { pools: POOLS, random: Random::new(1) };
    let drawn = TEMPLATES.repeat(ROUNDS).into_iter().map(|template| templates.expand(template, b"@").join(&b' '));
    let last = [
        "CLUSTER SLOT-STATS ORDERBY key-count",
        "CLIENT KILL FLAGS e NOT-TYPE pubsub",
        "CLIENT KILL NAME c0",
        "CLIENT KILL DB 1 NOT-ID @",
        "CLIENT LIST",
    ];
    let lines = drawn.map(|line| String::from_utf8(line).expect("text")).chain(last.map(String::from));
    let run = |line: String| match call(&mut clients[0], &line.replace('@', &id)) {
        list @ Reply::Bulk(_) if line.starts_with("CLIENT") => {
            (line, Reply::Simple(list.text().split(' ').filter(|word| word.starts_with("name=c")).collect()))
        }
        reply => (line, reply),
    };
    lines.map(run).collect()
}
