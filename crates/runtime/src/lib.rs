//! What every layer may use: time, random numbers, tasks, metrics and the memory ledger.
//!
//! | module | holds |
//! |---|---|
//! | `clock`, `random` | time and random numbers, which a simulation can replace |
//! | `collections`, `exact_sum` | maps that cost little to compile; sums that do not depend on their order |
//! | `evict_only` | the list that says which keys are cache |
//! | `feature` | what each feature level has added |
//! | `hash_secret` | the seeds of a cluster's hash tables |
//! | `planted` | bugs that the simulation switches on to prove that it finds them |
//! | `platform` | listening sockets, and Linux-only system calls with their fallbacks |
//! | `metrics` | the names and handles of all metrics |
//! | `workers`, `task` | worker threads; starting tasks, and measuring how long each keeps its worker |
//! | `queueing` | keeps a crowd of ready connections from delaying a worker's other tasks |
//! | `meter` | the allocator that counts each thread's bytes |
//! | `ledger` | the node's memory limit, and the reservations that are taken from it |

#[cfg(all(test, not(debug_assertions)))]
compile_error!(
    "the tests need the hooks of a build with debug assertions: use `--profile checked` for optimised tests"
);

pub mod clock;
pub mod collections;
pub mod evict_only;
pub mod exact_sum;
pub mod feature;
pub mod hash_secret;
pub mod ledger;
pub mod meter;
pub mod metrics;
pub mod planted;
pub mod platform;
pub mod queueing;
pub mod random;
pub mod task;
pub mod workers;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: meter::Metered<std::alloc::System> = meter::Metered(std::alloc::System);
