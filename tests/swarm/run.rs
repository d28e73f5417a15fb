//! The course of one seed, and the report of its failure.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant, SystemTime};

use kvorum_runtime::clock::Timestamp;

use super::bursts::beside_bursts;
use super::client::Client;
use super::closings::Closings;
use super::events::{let_pass, run_event};
use super::families::{select, select_hoard};
use super::operations::subscribe_deaf;
use super::plan::Plan;
use super::protection::Witnesses;
use super::shared::{Shared, Tally};
use super::site::Site;
use crate::harness::random::Random;
use crate::harness::random_commands::template::show_request;
use crate::harness::{Node, encode};

/// Outlasts the lives of the fleeting keys.
const EXPIRY_WAIT: Duration = Duration::from_millis(1500);
/// A failure prints so many requests of each client. The files have all of them.
const SHOWN_REQUESTS_MAX: usize = 12;

pub fn run_seed(seed: u64) {
    let plan = Plan::draw(seed);
    let began = Instant::now();
    println!("\nKVORUM_SWARM_SEED={seed} has drawn {}", plan.text);
    let mut site = Site::prepare(&plan);
    let nodes = site.cluster.nodes.iter().map(Node::address).collect();
    let proxy = site.proxy.as_ref().map(Node::address);
    let closings = Closings::new(site.cluster.nodes.iter().chain(&site.proxy));
    let shared = Shared::new(&plan, nodes, proxy, site.oracle_address(), closings);

    let selections = select(&plan, site.oracle_version());
    println!("families: {}", selections.iter().map(|one| one.family.name).collect::<Vec<_>>().join(","));
    let mut clients: Vec<Client<'_>> =
        (0..plan.load.clients).map(|number| Client::new(&shared, number, &selections)).collect();
    if let Some(bytes) = plan.memory.filled_bytes() {
        clients[0] = Client::new(&shared, 0, &[select_hoard(&plan, bytes)]);
    }

    let outcome = catch_unwind(AssertUnwindSafe(|| run_and_check(&mut site, &shared, &mut clients)));
    let tally = shared.tally.lock();
    let Tally { compared, uncompared, unanswered, refused, wait_max, .. } = &*tally;
    let refused_count: usize = refused.values().sum();
    println!(
        "in {} s: {compared} commands compared, {uncompared} only answered, {unanswered} unanswered, \
         {refused_count} refused {refused:?}; the longest calm wait took {wait_max:.1?}",
        began.elapsed().as_secs()
    );
    if let Err(panic) = outcome {
        report(&mut site, &clients);
        resume_unwind(panic);
    }
    tally.check(&plan);
}

fn run_and_check<'a>(site: &mut Site<'_>, shared: &Shared<'_>, clients: &mut [Client<'a>]) {
    let plan = site.plan;
    site.start();
    let mut time = plan.time;
    let mut random = plan.random("events");
    if site.follows() {
        time /= 2;
        beside(clients, Client::step_at_source, shared, || {
            let_pass(time / 8, site, shared);
            site.start_following();
            run_events(time, site, shared, &mut random);
        });
        let_pass(EXPIRY_WAIT, site, shared);
        site.cut_over();
        clients.iter_mut().for_each(Client::note_cut_over);
    }
    // The snapshot of a followed Redis would be a gap.
    site.subscribers.subscribe(shared);
    site.open_for_writes();
    let is_standby_late = plan.standby.as_ref().is_some_and(|standby| standby.is_late);
    if !is_standby_late {
        site.start_standby();
    }
    if plan.memory.policy.is_some() {
        shared.nodes.iter().for_each(|node| shared.evictions.watch(*node, plan.memory.cache_list));
    }
    site.subscribers.start_witnesses(shared);
    let _deaf = plan.has_deaf_subscribers.then(|| subscribe_deaf(shared));
    let mut witnesses = Witnesses::default();
    witnesses.cross(plan, shared.nodes[0], 0);
    beside(clients, Client::step, shared, || {
        site.wait("the data fills the limit", |_| shared.is_filled.load(SeqCst) || shared.has_failed());
        if plan.memory.cache_list.is_some() {
            site.wait("the nodes evict", |site| site.evicted_count() > 0 || shared.has_failed());
            shared.awaits_eviction.store(false, SeqCst);
            witnesses.cross(plan, shared.nodes[0], 1);
        }
        site.slow_disk_down();
        beside_bursts(shared, || {
            run_events(time / 4, site, shared, &mut random);
            if is_standby_late {
                site.start_standby();
            }
            run_events(time - time / 4, site, shared, &mut random);
        });
        site.speed_disk_up();
    });
    site.subscribers.stop_witnesses();
    beside_once(clients, |client| client.finish(), shared, || ());
    site.subscribers.check_heard(shared);
    witnesses.check(shared.nodes[0]);
    site.check_copies(shared.has_fault_since(0));
    shared.evictions.check_protected();
    site.check_logs();
    if plan.memory.cache_list.is_some() {
        println!("the running nodes have evicted {} keys, none of them protected", site.evicted_count());
    }
}

fn run_events(time: Duration, site: &mut Site<'_>, shared: &Shared<'_>, random: &mut Random) {
    let began = Instant::now();
    while began.elapsed() < time && !shared.has_failed() {
        let_pass(Duration::from_millis(random.pick(&[200, 1000, 2500])), site, shared);
        shared.evictions.check_protected();
        site.subscribers.check_closed(shared);
        if !site.plan.events.is_empty() && began.elapsed() < time && !shared.has_failed() {
            let event = random.pick(&site.plan.events);
            let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_millis();
            println!("{}  {event:?}", Timestamp(now_ms as i64).to_rfc3339());
            run_event(event, site, shared, random);
        }
    }
}

/// Each client repeats `step` on a thread of its own, for as long as `main` runs.
fn beside<'a>(clients: &mut [Client<'a>], step: fn(&mut Client<'a>), shared: &Shared<'_>, main: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    let repeat = |client: &mut Client<'a>| {
        while !is_over.load(SeqCst) && !shared.has_failed() {
            step(client);
        }
    };
    beside_once(clients, repeat, shared, || {
        main();
        is_over.store(true, SeqCst);
    });
}

/// A failure of any thread ends the others, and then the run.
fn beside_once<'a>(
    clients: &mut [Client<'a>],
    work: impl Fn(&mut Client<'a>) + Sync,
    shared: &Shared<'_>,
    main: impl FnOnce(),
) {
    let note = |outcome: std::thread::Result<()>| {
        if outcome.is_err() {
            shared.note_failure();
        }
    };
    std::thread::scope(|scope| {
        for (number, client) in clients.iter_mut().enumerate() {
            let thread = std::thread::Builder::new().name(format!("client {number}"));
            thread
                .spawn_scoped(scope, || note(catch_unwind(AssertUnwindSafe(|| work(client)))))
                .expect("a thread starts");
        }
        note(catch_unwind(AssertUnwindSafe(main)));
    });
    assert!(!shared.has_failed(), "the first failure above has ended the run");
}

/// Prints the start of each client's last pipeline and the end of each log, and keeps all of them in files.
fn report(site: &mut Site<'_>, clients: &[Client<'_>]) {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("swarm-{}", site.plan.seed));
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).expect("a directory for the report");
    for (number, client) in clients.iter().enumerate() {
        let (about, requests) = client.last_pipeline();
        println!("client {number} has last sent {} requests {about}:", requests.len());
        requests.iter().take(SHOWN_REQUESTS_MAX).for_each(|request| println!("    {:.300}", show_request(request)));
        let bytes: Vec<Vec<u8>> = requests.iter().map(|request| encode(request)).collect();
        fs::write(directory.join(format!("client-{number}.resp")), bytes.concat()).expect("the file is written");
    }
    for node in site.processes() {
        println!("the {} at port {} has last logged:\n{}", node.program[1], node.port, node.log_tail());
        fs::write(directory.join(format!("{}.log", node.port)), node.log()).expect("the file is written");
    }
    println!("the pipelines and logs are in {}", directory.display());
}
