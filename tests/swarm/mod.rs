//! The swarm: each seed turns features on or off, and runs random commands on real nodes with the features that are on.
//!
//! A run with every feature spends little time on any pair of them, so leaving features out finds more faults (Groce and
//! others, "Swarm Testing", 2012). A seed repeats its draws, but not the operating system's timing.
//!
//! `plan` draws the features, `site` starts the nodes, and `events` and `operations` disturb them. Each `client` sends the
//! `pipelines` that it draws from the `families`, on `keys` of its own, and its `mirror` compares the replies with an
//! oracle's.
//! With `evict-only`, `protection` says which keys must stay. In `notifications`, subscribers check that they hear
//! every message and keyspace event, and `bursts` has many subscribers and large values.
//! To add a feature, draw it in `plan`.
//!
//! | Variable | Sets |
//! |---|---|
//! | `KVORUM_SWARM_SEED` | The seeds, with commas between them |
//! | `KVORUM_SWARM_MINUTES` | Goes on with the following seeds for this long. The first seed is fresh by default |
//! | `KVORUM_SWARM_SECONDS` | How long the clients of one seed run |
//! | `KVORUM_SWARM_BINARY` | Another binary than this build's |
//! | `KVORUM_SWARM_FLAGS` | Further flags of the nodes |
//! | `KVORUM_SWARM_NAME` | Forces the draw `NAME`. Each seed prints its draws in this form |

mod bursts;
mod client;
mod closings;
mod companion;
mod connections;
mod events;
mod evictions;
mod families;
mod journal;
mod keys;
mod mirror;
mod notifications;
mod operations;
mod pipelines;
mod plan;
mod protection;
mod run;
mod shared;
mod site;
mod units;
mod verdicts;
mod wire;

use std::time::{Duration, Instant, SystemTime};

use self::plan::variable;

/// The seeds that `.ci/run` checks. The first has `--spread` and a standby with other groups. The second has cluster mode,
/// a proxy, a followed Valkey and kills. Both have three nodes, scripts, transactions and commands of every family.
const FIXED_SEEDS: &str = "217148,17818";

#[test]
#[ignore = "long"]
fn features_that_work_alone_also_work_together() {
    let minutes: Option<u64> = variable("MINUTES");
    let fresh = || SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_secs().to_string();
    let listed = variable("SEED").unwrap_or_else(|| if minutes.is_some() { fresh() } else { FIXED_SEEDS.to_owned() });
    let listed: Vec<u64> = listed.split(',').map(|seed| seed.parse().expect("a seed is a number")).collect();
    let began = Instant::now();
    let time = Duration::from_secs(60 * minutes.unwrap_or(0));
    let following = (listed[listed.len() - 1] + 1..).take_while(|_| began.elapsed() < time);

    let mut count = 0;
    let mut failed = Vec::new();
    for seed in listed.iter().copied().chain(following) {
        count += 1;
        if std::panic::catch_unwind(|| run::run_seed(seed)).is_err() {
            println!("seed {seed} FAILED, {} s after the start", began.elapsed().as_secs());
            failed.push(seed);
        }
    }
    println!("{count} seeds ran for {} s", began.elapsed().as_secs());
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}
