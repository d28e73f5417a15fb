//! Work that is multiplied: bursts of messages to hundreds of subscribers that read, and large values through every
//! process that forwards them.
//!
//! § Without a fault, a cache that may evict any key stores each large value, and a subscriber that is open at the end
//! has heard each acknowledged message.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use super::notifications::check_closing;
use super::shared::Shared;
use crate::harness::audience::{Audience, MARK};
use crate::harness::host::VIOLATION;
use crate::harness::pushes::check;
use crate::harness::requests::exchange;
use crate::harness::{Connection, LIMIT, Reply, encode, reserve_open_files};

const SUBSCRIBER_COUNT: usize = 300;
const CHANNEL: &str = "audience";
const BURST_MESSAGE_COUNT: usize = 200;
const MESSAGE_BYTES: usize = 900;
const WRITERS_PER_PROCESS: usize = 2;
/// A large value is the memory limit divided by this, as 8 MiB are of 256 MiB.
const VALUE_PART: usize = 32;
const UNLIMITED_VALUE_BYTES: usize = 8 << 20;
/// Leaves the other clients most of the machine.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs `main` beside the bursts that the seed has drawn.
pub fn beside_bursts(shared: &Shared<'_>, main: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let is_over = &AtomicBool::new(false);
    let rounds = || {
        let pause = |_: &usize| std::thread::sleep(PAUSE);
        (0..).inspect(pause).take_while(|_| !is_over.load(SeqCst) && !shared.has_failed())
    };
    std::thread::scope(|scope| {
        let _stop = Stop(is_over);
        if shared.plan.has_audience {
            let audience = subscribe(shared);
            scope.spawn(move || publish_bursts(&audience, rounds(), shared));
        }
        let servers = shared.nodes.iter().filter(|_| shared.plan.cluster.is_plain);
        for address in servers.chain(&shared.proxy).filter(|_| shared.plan.has_large_writers) {
            for number in 0..WRITERS_PER_PROCESS {
                let key = format!("large:{}:{number}", address.port());
                scope.spawn(move || rounds().for_each(|round| write_large_value(*address, &key, round, shared)));
            }
        }
        main();
    });
}

fn processes(shared: &Shared<'_>) -> Vec<SocketAddr> {
    shared.nodes.iter().chain(&shared.proxy).copied().collect()
}

/// `None` while the process is down.
fn connect(address: SocketAddr) -> Option<Connection> {
    Connection::open_at(address).ok().inspect(|connection| connection.set_timeout(LIMIT))
}

fn subscribe(shared: &Shared<'_>) -> Audience {
    drop(reserve_open_files(2 * SUBSCRIBER_COUNT as u64));
    Audience::start(processes(shared).into_iter().cycle().take(SUBSCRIBER_COUNT).map(|address| {
        let mut connection = connect(address).expect("the process listens");
        check(&mut connection, &format!("SUBSCRIBE {CHANNEL}"), &[&format!("subscribe {CHANNEL} 1")]);
        connection
    }))
}

fn publish_bursts(audience: &Audience, rounds: impl Iterator<Item = usize>, shared: &Shared<'_>) {
    let processes = processes(shared);
    let burst = vec![encode(&["PUBLISH", CHANNEL, &format!("{MARK:m<MESSAGE_BYTES$}")]); BURST_MESSAGE_COUNT];
    let mut acknowledged_count = 0;
    for mut connection in rounds.filter_map(|round| connect(processes[round % processes.len()])) {
        let replies = exchange(&mut connection, &burst);
        acknowledged_count += replies.iter().filter(|reply| matches!(reply, Reply::Integer(_))).count();
    }
    let lacking_count = audience.count_lacking(acknowledged_count);
    assert_eq!(lacking_count, 0, "{VIOLATION}some subscribers have not heard all {acknowledged_count} messages");
    let closed = audience.closed_by();
    closed.iter().for_each(|address| check_closing(*address, shared));
    println!("{} subscribers have heard {acknowledged_count} messages each", SUBSCRIBER_COUNT - closed.len());
}

fn write_large_value(address: SocketAddr, key: &str, round: usize, shared: &Shared<'_>) {
    let memory = &shared.plan.memory;
    let limit_mib = memory.limit_mib.or(memory.maxmemory_mib);
    let value =
        (round % 10).to_string().repeat(limit_mib.map_or(UNLIMITED_VALUE_BYTES, |mib| (mib << 20) / VALUE_PART));
    let mark = shared.fault_mark();
    let Some(mut connection) = connect(address) else { return };
    let began = Instant::now();
    let written = connection.call(&["SET", key, &value]).map(|reply| reply.text());
    let waited = began.elapsed();
    let length = connection.call(&["STRLEN", key]).map(|reply| reply.text());
    let _ = connection.call(&["DEL", key]);
    if shared.has_fault_since(mark) || shared.has_failed() {
        return;
    }
    assert!(waited <= shared.plan.reply_wait_max(), "{VIOLATION}a large write at {address} has taken {waited:?}");
    let may_be_refused = limit_mib.is_some() && !memory.evicts_any_key();
    let is_whole = |length: &String| *length == value.len().to_string() || (length == "0" && memory.policy.is_some());
    let is_right = match &written {
        Ok(reply) if reply == "OK" => length.as_ref().is_ok_and(is_whole),
        Ok(reply) => may_be_refused && reply.starts_with("OOM"),
        Err(_) => false,
    };
    assert!(is_right, "{VIOLATION}a large write at {address} got {written:?}, and then the length {length:?}");
}
