//! The differential test: seeded random commands go to a Kvorum node and to a real Valkey or Redis, the *oracle*, and
//! the replies must be the same bytes, in RESP2 and in RESP3. To cover a new command, add its template to `cases.rs`.
//!
//! | variable | sets |
//! |---|---|
//! | `KVORUM_ORACLE` | the oracle's program; by default `valkey-server`, else `redis-server` |
//! | `KVORUM_DIFFERENTIAL_SEED` | the seed |
//! | `KVORUM_DIFFERENTIAL_COMMANDS` | the number of commands per protocol |

mod cases;
pub mod oracle;
mod template;

use std::io::{BufRead, Read};

use self::oracle::Oracle;
use crate::cluster::harness::{Cluster, Connection, encode};
use crate::faults::random::Random;

const SEED: u64 = 1;
const COMMAND_COUNT: u64 = 20_000;
/// Commands are sent in pipelines of up to this many, so that reads also ride along behind writes.
const PIPELINE_MAX: usize = 24;

type Request = Vec<Vec<u8>>;

#[test]
fn random_commands_get_the_oracles_replies_in_resp2() {
    compare("2");
}

#[test]
fn random_commands_get_the_oracles_replies_in_resp3() {
    compare("3");
}

fn compare(protocol: &str) {
    let Some(oracle) = Oracle::start() else {
        return println!("SKIPPED: the differential test needs valkey-server or redis-server");
    };
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let mut servers = [cluster.nodes[0].connect(), oracle.connect()];
    let templates = cases::known_to(&mut servers[1]);
    for server in &mut servers {
        server.send(&["HELLO", protocol]).expect("sends");
        assert_ne!(read_reply(server)[0], b'-', "HELLO {protocol}");
    }
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let seed = number("KVORUM_DIFFERENTIAL_SEED", SEED);
    let mut random = Random::new(seed);
    let mut history: Vec<Request> = Vec::new();
    while (history.len() as u64) < number("KVORUM_DIFFERENTIAL_COMMANDS", COMMAND_COUNT) {
        let length = 1 + random.below(PIPELINE_MAX);
        let drawn = std::iter::repeat_with(|| template::draw(&templates, &mut random));
        let pipeline: Vec<Request> = drawn.filter(|request| !cases::is_disputed(request)).take(length).collect();
        let bytes: Vec<u8> = pipeline.iter().flat_map(|request| encode(request)).collect();
        servers.iter_mut().for_each(|server| server.send_raw(&bytes).expect("sends"));
        for request in pipeline {
            history.push(request);
            let [ours, theirs] = servers.each_mut().map(read_reply);
            let recent = || history[history.len().saturating_sub(20)..].iter().map(show_request).collect::<Vec<_>>();
            assert!(
                ours == theirs,
                "replay with KVORUM_DIFFERENTIAL_SEED={seed}; the last commands:\n{}\nKvorum: {}\noracle: {}",
                recent().join("\n"),
                show(&ours),
                show(&theirs),
            );
        }
    }
}

/// The bytes of one whole reply, in either protocol.
fn read_reply(server: &mut Connection) -> Vec<u8> {
    let (mut bytes, mut frames_left) = (Vec::new(), 1);
    while frames_left > 0 {
        let start = bytes.len();
        assert!(server.reader().read_until(b'\n', &mut bytes).expect("answers") > 0, "the connection was closed");
        let count = String::from_utf8_lossy(&bytes[start + 1..]).trim().parse::<u64>();
        frames_left -= 1;
        match (bytes[start], count) {
            (b'$' | b'=', Ok(length)) => {
                server.reader().take(length + 2).read_to_end(&mut bytes).expect("answers");
            }
            (b'*' | b'~' | b'>', Ok(count)) => frames_left += count,
            (b'%', Ok(count)) => frames_left += 2 * count,
            _ => (),
        }
    }
    bytes
}

fn show_request(request: &Request) -> String {
    request.iter().map(|word| show(word)).collect::<Vec<_>>().join(" ")
}

fn show(bytes: &[u8]) -> String {
    format!("\"{}\"{}", bytes[..bytes.len().min(200)].escape_ascii(), if bytes.len() > 200 { ".." } else { "" })
}
