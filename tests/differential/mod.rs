//! The differential test: seeded random commands go to a Kvorum node and to a real Valkey or Redis, the *oracle*. The
//! replies must agree, in RESP2 and in RESP3, and so must the keyspace notifications and the contents of all keys after
//! each pipeline. To cover a new command, add its template to its family's file in
//! `tests/harness/random_commands/cases/`.
//!
//! | variable | sets |
//! |---|---|
//! | `KVORUM_ORACLE` | the main oracle's program; by default `valkey-server`, if that is release 9.1 |
//! | `KVORUM_DIFFERENTIAL_FAMILY` | the one family to run; by default each in turn |
//! | `KVORUM_DIFFERENTIAL_SEED` | the seed |
//! | `KVORUM_DIFFERENTIAL_COMMANDS` | the number of commands per family and protocol |
//! | `KVORUM_DIFFERENTIAL_SECONDS` | instead of that number, the time per family and protocol |

mod events;
mod exchange;
mod mixed;
mod option_orders;
mod server;
mod servers;
mod wrapping;

use std::collections::VecDeque;
use std::time::Instant;

use self::events::Subscribers;
use self::servers::{SEED, Servers};
use crate::harness::flags::SPREAD;
use crate::harness::length::ByLength;
use crate::harness::oracle::{Oracle, Version};
use crate::harness::random::Random;
use crate::harness::random_commands::cases::{BACKGROUND, Cases, FAMILIES, Family, known_templates};
use crate::harness::random_commands::reply::{Compare, Reply};
use crate::harness::random_commands::template::{Request, Templates};
use crate::harness::spilling::{figure, start_cold, wait_until_cold};
use crate::harness::{Cluster, skip};

const FLAGS: &[&str] = &["--appendfsync", "no"];
const COMMAND_COUNT: ByLength<u64> = ByLength { short: 1_000, long: 6_000 };
/// Commands are sent in pipelines of up to this many templates, so that reads also ride along behind writes.
const PIPELINE_MAX: usize = 24;
/// One template in so many comes from [`BACKGROUND`].
const BACKGROUND_ONE_IN: usize = 24;
const SPREAD_PROTOCOLS: ByLength<&[&str]> = ByLength { short: &["2"], long: &["2", "3"] };

type Pipeline = Vec<(Request, Compare)>;

#[test]
#[ignore = "long"]
fn random_commands_get_the_oracles_replies_in_resp2() {
    compare_in("2", &Cluster::start(1, FLAGS), &mut |_| ());
}

#[test]
#[ignore = "long"]
fn random_commands_get_the_oracles_replies_in_resp3() {
    compare_in("3", &Cluster::start(1, FLAGS), &mut |_| ());
}

#[test]
#[ignore = "long"]
fn random_commands_get_the_oracles_replies_with_every_string_cold() {
    let Some(cluster) = start_cold(1, FLAGS) else { return };
    let node = &cluster.nodes[0];
    let mut connection = cluster.nodes[0].connect();
    compare_in("2", &cluster, &mut |_| wait_until_cold(node, &mut connection));
    assert_eq!(figure(node, "spill_stalls"), 0);
}

#[test]
#[ignore = "long"]
fn random_commands_on_home_keys_get_the_oracles_replies_with_spread() {
    let cluster = Cluster::start(1, &[FLAGS, SPREAD, &["--groups", "3"]].concat());
    for protocol in SPREAD_PROTOCOLS.get() {
        compare_in(protocol, &cluster, &mut |pipeline| {
            // The pipeline may become a transaction or scripts, where KEYS is refused.
            pipeline.retain(|(request, _)| request[0] != b"KEYS");
            // The hash tag would keep the keys together without the setting too.
            for word in pipeline.iter_mut().flat_map(|(request, _)| request).filter(|word| word.starts_with(b"{t}")) {
                word[..3].copy_from_slice(b"|t|");
            }
        });
    }
}

fn compare_in(protocol: &str, cluster: &Cluster, before_pipeline: &mut dyn FnMut(&mut Pipeline)) {
    let oracles = Oracle::start_all();
    if oracles.is_empty() {
        return skip("Valkey 9.1, or a server in KVORUM_ORACLE");
    }

    let chosen = std::env::var("KVORUM_DIFFERENTIAL_FAMILY").ok();
    let is_chosen = |family: &&Family| chosen.as_ref().is_none_or(|name| name == family.name);
    assert!(FAMILIES.iter().any(|family| is_chosen(&family)), "no family is named {chosen:?}");
    for (family, oracle) in FAMILIES.iter().filter(is_chosen).flat_map(|family| runs_of(family, &oracles)) {
        let mut connections = [cluster.nodes[0].connect(), oracle.connect()];
        for connection in &mut connections {
            assert_eq!(connection.call(&["FLUSHALL"]).expect("answers").text(), "OK");
            connection.send(&["HELLO", protocol]).expect("sends");
            assert_ne!(Reply::read(connection.reader()).kind, b'-', "HELLO {protocol}");
        }
        let subscribers = Subscribers::start([cluster.nodes[0].connect(), oracle.connect()], oracle.version());
        let servers = Servers { connections, subscribers, history: VecDeque::new(), replay: String::new() };
        let count = compare_family(family, oracle.version(), servers, before_pipeline);
        println!("{}: {count} commands agree with {:?} in RESP{protocol}", family.name, oracle.version());
    }
}

/// Returns the number of commands drawn.
fn compare_family(
    family: &Family,
    oracle: Version,
    mut servers: Servers,
    before_pipeline: &mut dyn FnMut(&mut Pipeline),
) -> u64 {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seed = number("KVORUM_DIFFERENTIAL_SEED").unwrap_or(SEED);
    let started = Instant::now();
    let mut count = 0;
    let is_done = |count| match number("KVORUM_DIFFERENTIAL_SECONDS") {
        Some(seconds) => started.elapsed().as_secs() >= seconds,
        None => count >= number("KVORUM_DIFFERENTIAL_COMMANDS").unwrap_or(COMMAND_COUNT.get()),
    };
    let own = known_templates(family, oracle);
    let background: Vec<_> = BACKGROUND.templates.iter().map(|template| (*template, BACKGROUND.compare)).collect();
    let mut wrappings = Random::new(!seed);
    let mut templates = Templates { pools: family.pools, random: Random::new(seed) };
    while !own.is_empty() && !is_done(count) {
        let mut pipeline = Vec::new();
        for _ in 0..=templates.random.below(PIPELINE_MAX) {
            let source = if templates.random.below(BACKGROUND_ONE_IN) == 0 { &background } else { &own };
            let (template, compare) = source[templates.random.below(source.len())];
            let requests = templates.draw(template);
            let is_disputed =
                |request: &Request| (family.is_disputed)(&request.iter().map(Vec::as_slice).collect::<Vec<_>>());
            if !requests.iter().any(is_disputed) {
                pipeline.extend(requests.into_iter().map(|request| (request, compare)));
            }
        }
        count += pipeline.len() as u64;
        servers.replay = [("FAMILY", family.name), ("SEED", &seed.to_string()), ("COMMANDS", &count.to_string())]
            .map(|(name, value)| format!("KVORUM_DIFFERENTIAL_{name}={value}"))
            .join(" ");
        before_pipeline(&mut pipeline);
        let requests: Vec<_> = pipeline.iter().map(|(request, _)| request.clone()).collect();
        servers.compare_in_any_wrapping(pipeline, &mut wrappings);
        servers.compare_events(&requests);
        servers.compare_contents(family, &mut templates);
    }
    count
}

/// A family runs against each oracle that is the first to know one of its cases.
fn runs_of<'a>(family: &'a Family, oracles: &'a [Oracle]) -> impl Iterator<Item = (&'a Family, &'a Oracle)> {
    let first = |cases: &Cases| Oracle::first_since(oracles, cases.since, &format!("{:?}", cases.templates));
    let ports: Vec<_> = family.cases.iter().filter_map(first).map(Oracle::port).collect();
    oracles.iter().filter(move |oracle| ports.contains(&oracle.port())).map(move |oracle| (family, oracle))
}
