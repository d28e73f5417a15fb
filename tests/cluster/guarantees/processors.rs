//! Replicas on x86-64 and on ARM agree bit for bit. `.ci/long arm` supplies the ARM build.

use std::collections::BTreeSet;

use crate::harness::builds::{Build, start_as, wait_all_ready};
use crate::harness::every_type::{self, TEMPLATES};
use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::length::ByLength;
use crate::harness::membership::take_leadership;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::oracle::Version;
use crate::harness::queries::{call, wait_for_reply};
use crate::harness::random::Random;
use crate::harness::random_commands::cases::FAMILIES;
use crate::harness::random_commands::load::send_round;
use crate::harness::requests::{connect, exchange};
use crate::harness::snapshots::take_snapshot;
use crate::harness::{Cluster, LONG_WAIT, Node, Reply, encode, eventually_with_backoff};

const ROUND_COUNT: ByLength<usize> = ByLength { short: 3, long: 8 * FAMILIES.len() };
const MOVED_TYPE_COUNT: ByLength<usize> = ByLength { short: 2, long: TEMPLATES.len() };
/// Processors differ in the sign of a NaN, in the minimum of two zeros, and in what an overflow converts to.
const EDGES: [&str; 13] =
    ["0", "-0", "1", "-1", "0.1", "1e-40", "3e38", "-3e38", "1e19", "1e-307", "1.7e308", "-1.7e308", "inf"];
/// `@` stands for a key, and each `#` for one of [`EDGES`].
const ARITHMETIC: [&str; 8] = [
    "SET @ #;INCRBYFLOAT @ #;HINCRBYFLOAT @h f #;HINCRBYFLOAT @h f #",
    "ZADD @ # a # b # c;ZINCRBY @ # a;ZUNIONSTORE @s 2 @ @ WEIGHTS # #;\
     ZINTERSTORE @l 2 @ @ WEIGHTS # # AGGREGATE MIN;ZUNIONSTORE @h 2 @ @ WEIGHTS # # AGGREGATE MAX",
    "GEOADD @ 13.4 52.5 a -166.6 -52.5 b;GEOADD @ # # c;GEOSEARCHSTORE @d @ FROMMEMBER a BYRADIUS # km STOREDIST",
    "JSON.SET @ $ [#,#,#];JSON.NUMINCRBY @ $[0] #;JSON.NUMMULTBY @ $[1] #;JSON.NUMPOWBY @ $[2] #",
    "TDIGEST.CREATE @ COMPRESSION 1;TDIGEST.ADD @ # # # # # # # #;TDIGEST.ADD @ # # # # # # # #;TDIGEST.MERGE @m 2 @ @",
    "TS.CREATE @ DUPLICATE_POLICY SUM;TS.CREATE @s;TS.CREATE @t;TS.CREATE @l;TS.CREATERULE @ @s AGGREGATION std.s 4;\
     TS.CREATERULE @ @t AGGREGATION twa 4;TS.CREATERULE @ @l AGGREGATION range 4;\
     TS.MADD @ 1 # @ 1 # @ 2 # @ 5 # @ 6 # @ 6 # @ 7 # @ 3 #;TS.INCRBY @ # TIMESTAMP 7",
    "VADD @ VALUES 3 # # # a;VADD @f VALUES 3 # # # a NOQUANT;VADD @b VALUES 3 # # # a BIN;\
     VADD @r REDUCE 2 VALUES 3 # # # a",
    "EVAL redis.call('SET',KEYS[1],struct.pack('dd',0/0,ARGV[1]%ARGV[2])..('%d'):format(ARGV[1])) 1 @ # #",
];

#[test]
#[ignore = "long"]
fn an_arm_node_agrees_with_two_others_through_moves_a_refill_and_swapped_directories() {
    let mut cluster = Cluster::prepare(3, &[PLAIN, &["--groups", "2"]].concat());
    let builds = [Build::Arm, Build::Current, Build::Current];
    cluster.nodes.iter_mut().zip(builds).for_each(|(node, build)| start_as(node, build));
    wait_all_ready(&cluster);
    wait_for_reply(&cluster.nodes[1], "CLUSTER KVORUM PAUSE", "OK");
    let random = &mut Random::new(1);
    every_type::prepare(&cluster.nodes[1], random);

    for leader in &cluster.nodes[..2] {
        cluster.nodes.iter().for_each(|node| drop(take_snapshot(node)));
        lead_and_write(leader, random);
        check_equal(&cluster, "writes");
        move_each_type(&cluster);
        check_equal(&cluster, "moves");
    }

    // Each processor reads the other's snapshots and replays its log.
    for (node, build) in [(0, Build::Current), (1, Build::Arm)] {
        cluster.nodes[node].kill();
        start_as(&mut cluster.nodes[node], build);
        check_equal(&cluster, "a change of processor");
    }
    lead_and_write(&cluster.nodes[1], random);
    cluster.nodes[2].kill();
    cluster.nodes[2].wipe();
    start_as(&mut cluster.nodes[2], Build::Current);
    check_equal(&cluster, "a refill from the ARM node");
}

fn lead_and_write(node: &Node, random: &mut Random) {
    take_leadership(node);
    let mut connection = connect(node);
    for number in 0..TEMPLATES.len() {
        let requests = every_type::requests(number, random);
        assert_eq!(exchange(&mut connection, &requests).len(), requests.len());
    }
    for template in ARITHMETIC {
        let mut text = String::new();
        for _ in 0..ROUND_COUNT.get() {
            text += &(template.replace('@', &format!("{{{}}}", random.next())) + ";");
        }
        while let Some(at) = text.find('#') {
            text.replace_range(at..=at, EDGES[random.below(EDGES.len())]);
        }
        let requests: Vec<_> =
            text.split_terminator(';').map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect();
        let replies = exchange(&mut connection, &requests);
        assert!(replies.iter().any(|reply| !matches!(reply, Reply::Error(_))), "{template}: {replies:?}");
    }
    (0..ROUND_COUNT.get()).for_each(|round| send_round(&mut connection, Version::Redis(8, 8), round));
}

fn move_each_type(cluster: &Cluster) {
    for number in 0..MOVED_TYPE_COUNT.get() {
        let keys = call(&cluster.nodes[2], &["KEYS", &format!("*type{number}:*")]);
        // The keys of some templates have expired.
        let Some(key) = keys.split_whitespace().next() else { continue };
        let (slot, group) = place(cluster, 2, key).expect("the node answers");
        let other = if group == "1" { "2" } else { "1" };
        start_move(cluster, &slot, other);
        wait_moved(cluster, &[key], other);
    }
}

fn check_equal(cluster: &Cluster, step: &str) {
    wait_all_ready(cluster);
    let digests = || cluster.nodes.iter().map(|node| call(node, &["DEBUG", "DIGEST"])).collect::<BTreeSet<_>>();
    let are_equal = || {
        let digests = digests();
        digests.len() == 1 && digests.iter().all(|digest| u64::from_str_radix(digest, 16).is_ok_and(|sum| sum != 0))
    };
    eventually_with_backoff(LONG_WAIT, || format!("{VIOLATION}after {step}: {:?}", digests()), are_equal);
}
