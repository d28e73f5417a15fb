//! How long a change of leader takes, by what causes it: a table.
//!
//! `KVORUM_FAILOVER_TRIALS` is how often each cause is tried (1). An outage is the time in which no node acknowledged a write. What a client sees may
//! be longer: one that has a request on a node that is paused or cut off waits for its own time-out, so the longest request of the
//! faults' twenty clients stands beside.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::nodes::Nodes;
use super::run::{Aftermath, Run, from_environment, seed};
use super::schedule::Fault;
use crate::harness::host::VIOLATION;
use crate::harness::{Connection, Reply, skip};

/// With the longest outage allowed: the figure in docs/reference/performance.md, plus room for a busy machine and a
/// debug build.
const CAUSES: [(&str, Fault, Duration); 4] = [
    ("kill -9", Fault::KillLeader, Duration::from_millis(2_500)),
    ("SIGTERM", Fault::RestartLeader, Duration::from_millis(1_000)),
    ("pause", Fault::PauseLeader, Duration::from_millis(2_500)),
    ("partition", Fault::LeaderAlone, Duration::from_millis(2_500)),
];

/// What is promised, of the median where somebody asked for as many trials as tell: single ones also measure who else uses the machine.
fn promised(fault: Fault) -> Duration {
    if fault.is_planned() { Duration::from_millis(100) } else { Duration::from_secs(1) }
}

const TELLING_TRIALS: usize = 20;
const PROBE_PAUSE: Duration = Duration::from_millis(2);

/// Writes a key at every node, each on a thread of its own, and follows no redirect: one of them is served by whoever leads. Reads would not do: a leader that
/// is cut off goes on answering them for as long as its lease holds.
struct Probes {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<Instant>>>,
}

impl Probes {
    fn start(nodes: &[SocketAddr], key: &Arc<str>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let thread = |node: &SocketAddr| {
            let node = *node;
            let key = key.clone();
            let stop = stop.clone();
            std::thread::spawn(move || probe(node, &key, &stop))
        };
        Self { threads: nodes.iter().map(thread).collect(), stop }
    }

    /// The longest time without an answer.
    fn finish(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        let mut answers: Vec<Instant> =
            self.threads.into_iter().flat_map(|thread| thread.join().expect("no probe panics")).collect();
        answers.sort();
        answers.windows(2).map(|pair| pair[1] - pair[0]).max().expect("writes were acknowledged")
    }
}

fn probe(node: SocketAddr, key: &str, stop: &AtomicBool) -> Vec<Instant> {
    let mut answers = Vec::new();
    let mut connection = None;
    // It expires at once: what the clients compare in the end knows nothing of it.
    let of_its_own = format!("{key}:probe");
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(PROBE_PAUSE);
        connection = connection.or_else(|| Connection::open_at(node).ok());
        match connection.as_mut().map(|connection| connection.call(&["SET", &of_its_own, "", "PX", "1"])) {
            Some(Ok(Reply::Simple(_))) => answers.push(Instant::now()),
            Some(Ok(_)) | None => (),
            Some(Err(_)) => connection = None,
        }
    }
    answers
}

#[test]
#[ignore = "timed"]
fn timed_failover_table() {
    let trials = from_environment("KVORUM_FAILOVER_TRIALS").unwrap_or(1);
    let seed = seed();
    println!("replay: KVORUM_FAULT_SEED={seed} KVORUM_FAILOVER_TRIALS={trials}");
    let mut run = Run::new(Nodes::kvorum(), seed);
    let (possible, left_out): (Vec<_>, Vec<_>) =
        CAUSES.into_iter().partition(|(_, fault, _)| fault.lacks(&run.nodes).is_none());
    left_out.iter().for_each(|(cause, ..)| skip(&format!("root and `ip`, for the cause {cause:?}")));
    let mut outages: Vec<Vec<Duration>> = Vec::new();
    for (_, fault, _) in &possible {
        let mut trial = || {
            let probes = Probes::start(&run.nodes.addresses(), &run.victim_key());
            run.round(*fault);
            let outage = probes.finish();
            run.judge(*fault);
            outage
        };
        outages.push((0..trials).map(|_| trial()).collect());
    }
    let report = run.finish(Aftermath::Checked);
    println!("{report}\n\n{:<10} {:>7} {:>7} {:>16}  outages, ms", "cause", "median", "worst", "longest request");
    for ((cause, fault, _), outages) in possible.iter().zip(&mut outages) {
        outages.sort();
        let ms = |time: Duration| time.as_millis().to_string();
        let median = ms(outages[outages.len() / 2]);
        let worst = ms(outages[outages.len() - 1]);
        let request = ms(report.longest_request(*fault));
        let all = outages.iter().map(|outage| ms(*outage));
        println!("{cause:<10} {median:>7} {worst:>7} {request:>16}  {}", all.collect::<Vec<_>>().join(" "));
    }
    for ((cause, fault, longest), outages) in possible.iter().zip(outages) {
        assert!(outages.iter().all(|outage| outage < longest), "{cause}: nobody was served for {outages:?}");
        let median = outages[outages.len() / 2];
        let is_kept = median < promised(*fault);
        assert!(is_kept || outages.len() < TELLING_TRIALS, "{cause}: nobody was served for {median:?} in the median");
    }
    // Keys of other groups see no change of leader here, so not all that a run of faults must show can be asked for.
    let violations = report.violations.iter().map(|text| format!("{VIOLATION}{text}"));
    let wrong: Vec<String> = violations.chain(report.unanswered()).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}
