//! The differential test: seeded random commands go to a Kvorum node and to a real Valkey or Redis, the *oracle*. The
//! replies must agree, in RESP2 and in RESP3, and so must the keyspace notifications and the contents of all keys after
//! each pipeline. To cover a new command, add its template to its family's file in `cases/`.
//!
//! | variable | sets |
//! |---|---|
//! | `KVORUM_ORACLE` | the main oracle's program; by default `valkey-server`, if that is release 9.1 |
//! | `KVORUM_DIFFERENTIAL_FAMILY` | the one family to run; by default each in turn |
//! | `KVORUM_DIFFERENTIAL_SEED` | the seed |
//! | `KVORUM_DIFFERENTIAL_COMMANDS` | the number of commands per family and protocol |
//! | `KVORUM_DIFFERENTIAL_SECONDS` | instead of that number, the time per family and protocol |

mod cases;
mod events;
mod exchange;
pub mod load;
mod mixed;
pub mod oracle;
mod reply;
mod server;
mod template;
mod wrapping;

use std::collections::VecDeque;
use std::time::Instant;

use self::cases::{BACKGROUND, FAMILIES, Family};
use self::events::Subscribers;
use self::oracle::{Oracle, Version};
use self::reply::{Compare, Reply, SHOWN_ITEMS_MAX, exact, show, unordered};
use self::template::Templates;
use crate::cluster::harness::{Cluster, Connection, encode};
use crate::faults::random::Random;
use crate::length::ByLength;

const SEED: u64 = 1;
const COMMAND_COUNT: ByLength<u64> = ByLength { short: 1_000, long: 6_000 };
/// Commands are sent in pipelines of up to this many templates, so that reads also ride along behind writes.
const PIPELINE_MAX: usize = 24;
/// One template in so many comes from [`BACKGROUND`].
const BACKGROUND_ONE_IN: usize = 24;
/// A failure shows this many commands, which covers a pipeline.
const HISTORY_MAX: usize = 30;

type Request = Vec<Vec<u8>>;

/// Kvorum and the oracle.
struct Servers {
    connections: [Connection; 2],
    subscribers: Option<Subscribers>,
    /// The last requests drawn from templates.
    history: VecDeque<Request>,
    /// The variables that repeat this run.
    replay: String,
}

#[test]
fn random_commands_get_the_oracles_replies_in_resp2() {
    compare_in("2");
}

#[test]
fn random_commands_get_the_oracles_replies_in_resp3() {
    compare_in("3");
}

fn compare_in(protocol: &str) {
    let oracles = Oracle::start_all();
    if oracles.is_empty() {
        return println!("SKIPPED: the differential test needs Valkey 9.1, or KVORUM_ORACLE");
    }
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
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
        let count = compare_family(family, oracle.version(), servers);
        println!("{}: {count} commands agree with {:?} in RESP{protocol}", family.name, oracle.version());
    }
}

/// Returns the number of commands drawn.
fn compare_family(family: &Family, oracle: Version, mut servers: Servers) -> u64 {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seed = number("KVORUM_DIFFERENTIAL_SEED").unwrap_or(SEED);
    let (started, mut count) = (Instant::now(), 0);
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
        let requests: Vec<_> = pipeline.iter().map(|(request, _)| request.clone()).collect();
        servers.compare_in_any_wrapping(pipeline, &mut wrappings);
        servers.compare_events(&requests);
        servers.compare_contents(family, &mut templates);
    }
    count
}

/// A family runs against each oracle that is the first to know one of its cases.
fn runs_of<'a>(family: &'a Family, oracles: &'a [Oracle]) -> impl Iterator<Item = (&'a Family, &'a Oracle)> {
    let first = |cases: &cases::Cases| Oracle::first_since(oracles, cases.since, &format!("{:?}", cases.templates));
    let ports: Vec<_> = family.cases.iter().filter_map(first).map(Oracle::port).collect();
    oracles.iter().filter(move |oracle| ports.contains(&oracle.port())).map(move |oracle| (family, oracle))
}

/// The templates that this oracle can answer.
fn known_templates(family: &Family, oracle: Version) -> Vec<(&'static str, Compare)> {
    let known = family.cases.iter().filter(|cases| oracle.is_at_least_one_of(cases.since));
    known.flat_map(|cases| cases.templates.iter().map(|template| (*template, cases.compare))).collect()
}

impl Servers {
    fn compare_pipeline(&mut self, pipeline: Vec<(Request, impl Fn(&mut Reply))>) {
        self.send(&pipeline.iter().flat_map(|(request, _)| encode(request)).collect::<Vec<_>>());
        for (request, compare) in pipeline {
            self.receive(&request, compare);
            if self.history.len() == HISTORY_MAX {
                self.history.pop_front();
            }
            self.history.push_back(request);
        }
    }

    fn compare_events(&mut self, requests: &[Request]) {
        let Some(subscribers) = &mut self.subscribers else { return };
        self.connections.iter_mut().for_each(|connection| drop(connection.call(&events::END).expect("answers")));
        let [ours, theirs] = subscribers.receive(requests);
        let same = ours.iter().zip(&theirs).take_while(|(ours, theirs)| ours == theirs).count();
        assert!(
            ours == theirs,
            "replay with {}; the events differ for\n{}\nboth: {}\nthen Kvorum: {}\nthen the oracle: {}",
            self.replay,
            requests.iter().map(show_request).collect::<Vec<_>>().join("\n"),
            ours[..same].join(", "),
            ours[same..].join(", "),
            theirs[same..].join(", "),
        );
    }

    fn compare_contents(&mut self, family: &Family, templates: &mut Templates) {
        let mut call = |template, key: &[u8], compare: Compare| {
            let request = templates.expand(template, key);
            self.send(&encode(&request));
            self.receive(&request, compare)
        };
        for key in call("KEYS *", b"", unordered).items {
            call("PEXPIRETIME $same", &key.text, exact);
            let value_type = call("TYPE $same", &key.text, exact).text;
            for (_, template, compare) in family.contents.iter().filter(|(name, ..)| name.as_bytes() == value_type) {
                call(template, &key.text, *compare);
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) {
        self.connections.iter_mut().for_each(|connection| connection.send_raw(bytes).expect("sends"));
    }

    /// Reads both replies to `request`, which must agree.
    fn receive(&mut self, request: &Request, compare: impl Fn(&mut Reply)) -> Reply {
        let mut replies = self.connections.each_mut().map(|connection| Reply::read(connection.reader()));
        replies.iter_mut().for_each(compare);
        let [ours, theirs] = replies;
        assert!(
            ours == theirs,
            "replay with {}; after\n{}\nthe replies differ to\n{}\nKvorum: {ours}\noracle: {theirs}\nfirst at {}",
            self.replay,
            self.history.iter().map(show_request).collect::<Vec<_>>().join("\n"),
            show_request(request),
            ours.first_difference(&theirs),
        );
        ours
    }
}

fn show_request(request: &Request) -> String {
    let shown: Vec<_> = request.iter().take(SHOWN_ITEMS_MAX).map(|word| show(word)).collect();
    let rest = if request.len() > shown.len() { format!(" ..({} words)", request.len()) } else { String::new() };
    shown.join(" ") + &rest
}
