//! What happens to a full cluster beside its load, one event at a time.
//!
//! A large request may be refused, so its outcome is only printed. The site checks that nothing dies of it.

use std::process::Stdio;
use std::time::{Duration, Instant};

use super::load::{Policy, VALUE_BYTES_MAX, is_oom};
use super::removals::DataType;
use super::site::Site;
use crate::harness::every_type::SCHEMA;
use crate::harness::host::VIOLATION;
use crate::harness::membership::{group_count, status};
use crate::harness::metrics::check_bounds;
use crate::harness::moves::place;
use crate::harness::queries::say;
use crate::harness::random::Random;
use crate::harness::requests::{connect, exchange};
use crate::harness::transfer::kvorum;
use crate::harness::{Node, Reply, encode};

/// Longer than an election takes.
const OUTAGE: Duration = Duration::from_secs(4);
const STALLED_PER_PROCESS: usize = 4;
const MOVED_SLOT_COUNT: usize = 8;
const SPLIT_KEY_COUNT: usize = 50_000;

#[derive(Debug, Clone, Copy)]
pub enum Event {
    LargePop,
    LargeScript,
    IndexBuild,
    StalledReaders,
    Backup,
    Digest,
    SlotMoves,
    Pause,
    Kill,
    /// A node stops, loses its directory and is filled again.
    Refill,
    /// Needs `--spread cache:`, so it is not in [`Self::ALL`].
    SplitTransactions,
    /// One for each of `DATA_TYPES`. They write much, so they are not in [`Self::ALL`], which is repeated.
    Removals(&'static DataType),
}

impl Event {
    pub const ALL: [Self; 10] = [
        Self::LargePop,
        Self::LargeScript,
        Self::IndexBuild,
        Self::StalledReaders,
        Self::Backup,
        Self::Digest,
        Self::SlotMoves,
        Self::Pause,
        Self::Kill,
        Self::Refill,
    ];

    /// `node` suffers the fault, or gets the large request.
    pub fn run(self, site: &mut Site, node: usize, random: &mut Random) {
        match self {
            Self::LargePop => pop_a_large_list(site, node),
            Self::LargeScript => {
                let script = "local t = {} for i = 1, ARGV[1] do t[i] = string.rep('x', 10000) .. i end return t";
                let count = (site.limit_bytes / 16 / 10_000).to_string();
                print_outcome(&site.cluster.nodes[node], &["EVAL", script, "1", "script", &count]);
            }
            Self::SplitTransactions => send_split_transactions(site, node),
            Self::Removals(data_type) => data_type.trim(site, node, random),
            Self::IndexBuild => build_an_index(site, node, random),
            Self::StalledReaders => stall_readers(site),
            Self::Backup => back_up(site, |_| ()),
            Self::Digest => print_outcome(&site.cluster.nodes[node], &["DEBUG", "DIGEST"]),
            Self::SlotMoves => move_slots(site, node, Random::new(random.next())),
            Self::Pause => site.with_fault(|site| {
                site.cluster.nodes[node].signal("STOP");
                let_the_outage_pass(site);
                site.cluster.nodes[node].signal("CONT");
            }),
            Self::Kill => site.with_fault(|site| {
                check_bounds(&site.cluster.nodes[node]);
                site.cluster.nodes[node].kill();
                let_the_outage_pass(site);
                site.cluster.nodes[node].start();
            }),
            Self::Refill => site.with_fault(|site| {
                check_bounds(&site.cluster.nodes[node]);
                site.cluster.nodes[node].stop();
                site.cluster.nodes[node].wipe();
                site.cluster.nodes[node].start();
            }),
        }
    }
}

pub fn back_up(site: &mut Site, check: impl Fn(&mut Site)) {
    let mut command = kvorum(&site.cluster, &["backup", "-"]);
    let backup = std::thread::spawn(move || command.stdout(Stdio::null()).output().expect("the binary runs"));
    site.wait("the backup ends", |site| {
        check(site);
        backup.is_finished()
    });
    let output = backup.join().expect("it has ended");
    assert!(output.status.success(), "the backup failed: {}", String::from_utf8_lossy(&output.stderr));
}

fn let_the_outage_pass(site: &mut Site) {
    let began = Instant::now();
    site.wait("the outage ends", |_| began.elapsed() >= OUTAGE);
}

fn print_outcome(node: &Node, words: &[&str]) {
    let outcome = match connect(node).call(words) {
        Ok(Reply::Array(items)) => format!("{} items", items.len()),
        Ok(reply) => reply.text(),
        Err(error) => error.to_string(),
    };
    println!("          {}: {outcome:.100}", words[0]);
}

/// Repeats the requests that fail. Under `noeviction` the writers delete keys to free memory, since their smaller
/// writes would always win.
pub fn store(site: &mut Site, mut requests: Vec<Vec<u8>>) {
    site.wait("the event's data is stored", |site| {
        let replies = exchange(&mut connect(site.proxy()), &requests);
        let refused = requests.iter().zip(&replies).filter(|(_, reply)| is_oom(reply));
        let refused_bytes = refused.map(|(request, _)| request.len()).reduce(usize::saturating_add);
        assert!(
            refused_bytes.is_none() || site.load.policy == Policy::NoEviction,
            "{VIOLATION}a cache gave {replies:?}"
        );
        *site.load.shared.owed_bytes.lock() = refused_bytes;
        let mut replies = replies.iter();
        requests.retain(|_| matches!(replies.next(), None | Some(Reply::Error(_))));
        requests.is_empty()
    });
}

/// Pops a tenth of the limit at once.
fn pop_a_large_list(site: &mut Site, node: usize) {
    let push = encode(&["RPUSH", "large", &"e".repeat(VALUE_BYTES_MAX)]);
    let count = site.limit_bytes as usize / 10 / VALUE_BYTES_MAX;
    (0..count.div_ceil(16)).for_each(|_| store(site, vec![push.clone(); 16]));
    print_outcome(&site.cluster.nodes[node], &["LPOP", "large", &count.to_string()]);
    store(site, vec![encode(&["DEL", "large"])]);
}

/// At a node and at the proxy: large replies, large values, wide commands, listings of keys, and very many commands.
fn send_split_transactions(site: &mut Site, node: usize) {
    let keys: Vec<String> = (0..SPLIT_KEY_COUNT).map(|number| format!("cache:{number}")).collect();
    let large = "v".repeat(VALUE_BYTES_MAX);
    let few = &keys[..site.limit_bytes as usize / 16 / VALUE_BYTES_MAX];
    let request = |line: String| encode(&line.split(' ').collect::<Vec<_>>());
    let large_sets: Vec<_> = few.iter().map(|key| request(format!("SET {key} {large}"))).collect();
    large_sets.chunks(16).for_each(|sets| store(site, sets.to_vec()));
    for (name, commands) in [
        ("large replies", vec![request(format!("MGET {}", few.join(" "))); 2]),
        ("large values", large_sets),
        ("a wide MSET", vec![request(format!("MSET {} 1", keys.join(" 1 ")))]),
        ("a wide MSETEX", vec![request(format!("MSETEX {} {} 1 EX 600", keys.len(), keys.join(" 1 ")))]),
        ("the keys at home", vec![request("KEYS doc:*".to_owned()), request("SCAN 0 MATCH doc:*".to_owned())]),
        ("a wide MGET", vec![request(format!("MGET {}", keys.join(" ")))]),
        ("many SETs", keys.iter().map(|key| request(format!("SET {key} 2"))).collect()),
        ("a wide DEL", vec![request(format!("DEL {}", keys.join(" ")))]),
    ] {
        let queued = [vec![encode(&["MULTI"])], commands].concat();
        for process in [&site.cluster.nodes[node], site.proxy()] {
            let mut connection = connect(process);
            exchange(&mut connection, &queued);
            let outcome = connection.call(&["EXEC"]).map_or_else(|error| error.to_string(), |reply| reply.text());
            println!("          {name}: {outcome:.60}");
        }
    }
    keys.chunks(1000).for_each(|keys| store(site, vec![request(format!("DEL {}", keys.join(" ")))]));
}

/// The documents consist of distinct words, so the index is many times as large as they are.
fn build_an_index(site: &mut Site, node: usize, random: &mut Random) {
    let keys: Vec<String> = (0..site.limit_bytes >> 20).map(|number| format!("text:{number}")).collect();
    let mut text = || (0..400).map(|_| format!("w{:x}", random.next())).collect::<Vec<_>>().join(" ");
    store(site, keys.iter().map(|key| encode(&["HSET", key, "text", &text()])).collect());
    let create = format!("FT.CREATE texts {}", SCHEMA.replace("doc:", "text:"));
    print_outcome(&site.cluster.nodes[node], &create.split(' ').collect::<Vec<_>>());
    site.wait("the index is built or given up", |site| {
        let info = say(site.proxy(), "FT.INFO texts");
        // A cache must evict for the index, but a full store cannot.
        if info.contains(" suspended 1") || info.contains(" is suspended ") {
            return site.load.policy == Policy::NoEviction;
        }
        !info.contains(" indexing 1") && !info.contains("still being built")
    });
    print_outcome(&site.cluster.nodes[node], &["FT.AGGREGATE", "texts", "*", "LOAD", "*"]);
    print_outcome(&site.cluster.nodes[node], &["FT.DROPINDEX", "texts"]);
    store(site, keys.iter().map(|key| encode(&["DEL", key])).collect());
}

/// At each process, clients ask for twice the limit in replies and subscribe to messages. They read nothing.
fn stall_readers(site: &mut Site) {
    let value = "s".repeat(VALUE_BYTES_MAX);
    store(site, vec![encode(&["SET", "unread", &value])]);
    let reads = encode(&["GET", "unread"]).repeat(2 * site.limit_bytes as usize / STALLED_PER_PROCESS / value.len());
    let subscribe = encode(&["SUBSCRIBE", "unread"]);
    let mut stalled = Vec::new();
    for node in site.processes() {
        for requests in [&reads; STALLED_PER_PROCESS].into_iter().chain([&subscribe]) {
            let mut connection = node.connect();
            // The node may close the connection at any time.
            let _ = connection.send_raw(requests);
            stalled.push(connection);
        }
    }
    (0..25).for_each(|_| store(site, vec![encode(&["PUBLISH", "unread", &value]); 16]));
    let_the_outage_pass(site);
}

fn move_slots(site: &mut Site, node: usize, mut keys: Random) {
    let groups = group_count(&site.cluster.nodes[0]);
    for _ in (0..MOVED_SLOT_COUNT).filter(|_| groups > 1) {
        site.wait("a move starts", |site| {
            // With `--spread`, any other key would name the home slot, and no node has the memory for a second copy of
            // it.
            let key = format!("cache:{{{}}}", keys.next());
            let Some((slot, group)) = place(&site.cluster, node, &key) else { return false };
            let target = group.parse::<usize>().expect("a group") % groups + 1;
            say(&site.cluster.nodes[node], &format!("CLUSTER KVORUM MOVE {slot} {target}")) == "OK"
        });
    }
    let has_no_moves = |node: &Node| status(node)["moves"].as_array().is_some_and(Vec::is_empty);
    site.wait("the moves end", |site| site.cluster.nodes.iter().all(has_no_moves));
}
