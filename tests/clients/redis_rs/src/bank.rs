//! The load of `features.rs`: transfers between accounts by WATCH, by script and by function, and a check of their sum.
//!
//! Each transfer also raises one counter and returns the counter's value. The library sends a request again after a
//! lost connection, and a transaction then without its WATCH. So transfers add and subtract instead of storing what
//! they read, and the counter may exceed the number of acknowledged transfers.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{AsyncCommands, RedisResult, Script, cmd, pipe};
use tokio::task::JoinHandle;

use super::Random;
use super::features::{PREFIX, connect, eventually, find_leader, is_outage};

const ACCOUNT_COUNT: u64 = 4;
const BALANCE: i64 = 100;
/// After so many attempts of one WATCH the other writers pause, or on a slow machine it would never succeed.
const ATTEMPTS_MAX: u32 = 3;
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1])
    return redis.call('INCR', KEYS[3])";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Job {
    Watch,
    Script,
    Function,
    Audit,
}

const JOBS: [Job; 4] = [Job::Watch, Job::Script, Job::Function, Job::Audit];

#[derive(Default)]
struct Shared {
    /// Each acknowledged step, with the counter's value.
    done: Mutex<Vec<(Job, u64)>>,
    /// Attempts of the current transfer by WATCH.
    attempts: AtomicU32,
    is_stopped: AtomicBool,
}

pub struct Bank {
    connection: ClusterConnection,
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

impl Bank {
    pub async fn open(builder: impl Fn() -> ClusterClientBuilder) -> Self {
        let mut connection = connect(builder()).await;
        for number in 0..ACCOUNT_COUNT {
            let () = connection.set(account(number), BALANCE).await.expect("SET");
        }
        let library =
            format!("#!lua name=rs\nredis.register_function('rs_transfer', function(KEYS, ARGV) {TRANSFER} end)");
        cmd("FUNCTION").arg("LOAD").arg(library).exec_async(&mut connection).await.expect("FUNCTION LOAD");
        let shared = Arc::new(Shared::default());
        let mut tasks = Vec::new();
        for job in JOBS {
            tasks.push(tokio::spawn(repeat(job, connect(builder()).await, shared.clone())));
        }
        Self { connection, shared, tasks }
    }

    pub async fn wait_for_more(&self) {
        let done = |job| self.shared.done.lock().expect("no panic").iter().filter(|(done, _)| *done == job).count();
        for (job, task) in JOBS.into_iter().zip(&self.tasks) {
            let wanted = done(job) + 5;
            eventually(&format!("progress of {job:?}"), async || Ok(done(job) >= wanted || task.is_finished())).await;
            assert!(!task.is_finished(), "{job:?} failed");
        }
    }

    /// The counter's values that transfers returned, in ascending order.
    pub fn counts(&self) -> Vec<u64> {
        let done = self.shared.done.lock().expect("no panic");
        let mut counts: Vec<_> = done.iter().filter(|(job, _)| *job != Job::Audit).map(|(_, count)| *count).collect();
        counts.sort_unstable();
        counts
    }

    pub async fn close(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        for task in self.tasks.drain(..) {
            task.await.expect("no job fails");
        }
        let counts = self.counts();
        assert!(counts.is_sorted_by(|a, b| a < b), "VIOLATION: two transfers got the same count: {counts:?}");
        eventually("the last audit", async || {
            let stored = audit(&mut self.connection).await?;
            assert!(Some(&stored) >= counts.last(), "VIOLATION: {stored} stored, {:?} acknowledged", counts.last());
            Ok(true)
        })
        .await;
    }
}

fn account(number: u64) -> String {
    format!("{PREFIX}account:{}", number % ACCOUNT_COUNT)
}

fn counter() -> String {
    format!("{PREFIX}transfers")
}

async fn repeat(job: Job, mut connection: ClusterConnection, shared: Arc<Shared>) {
    let mut random = Random(job as u64 + 1);
    while !shared.is_stopped.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(random.next(50))).await;
        let source = random.next(ACCOUNT_COUNT);
        let keys = [account(source), account(source + 1), counter()];
        let result = match job {
            Job::Watch => by_watch(&connection, &keys, &shared.attempts).await,
            Job::Script | Job::Function if shared.attempts.load(Ordering::Relaxed) >= ATTEMPTS_MAX => continue,
            Job::Script => Script::new(TRANSFER).key(&keys).arg(3).invoke_async(&mut connection).await,
            Job::Function => {
                cmd("FCALL").arg("rs_transfer").arg(3).arg(&keys).arg(5).query_async(&mut connection).await
            }
            Job::Audit => audit(&mut connection).await,
        };
        match result {
            Ok(count) => shared.done.lock().expect("no panic").push((job, count)),
            Err(error) => assert!(is_outage(&error), "{job:?}: {error}"),
        }
    }
}

/// Moves half of the source's balance.
async fn by_watch(connection: &ClusterConnection, keys: &[String; 3], attempts: &AtomicU32) -> RedisResult<u64> {
    let [source, target, counter] = keys;
    attempts.store(0, Ordering::Relaxed);
    let transfer = |mut connection: ClusterConnection, mut pipe: redis::Pipeline| async move {
        attempts.fetch_add(1, Ordering::Relaxed);
        let amount = connection.get::<_, i64>(source).await? / 2;
        pipe.decr(source, amount).ignore().incr(target, amount).ignore().incr(counter, 1);
        pipe.query_async(&mut connection).await
    };
    let (count,) = redis::aio::transaction_async(connection.clone(), &[source], transfer).await?;
    Ok(count)
}

/// Checks the sum, and returns the counter.
async fn audit(connection: &mut ClusterConnection) -> RedisResult<u64> {
    find_leader(connection).await?;
    let mut reads = pipe();
    reads.atomic().incr(counter(), 0);
    for number in 0..ACCOUNT_COUNT {
        reads.get(account(number));
    }
    let values: Vec<i64> = reads.query_async(connection).await?;
    let sum: i64 = values[1..].iter().sum();
    assert_eq!(sum, BALANCE * ACCOUNT_COUNT as i64, "VIOLATION: the accounts hold {:?}", &values[1..]);
    Ok(values[0].unsigned_abs())
}
