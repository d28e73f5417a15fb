//! What a reply promises, through crashes, power losses, bad disks, wrong clocks and slowness.

mod clocks;
mod crashes;
// Only builds with debug assertions have failpoints.
#[cfg(debug_assertions)]
mod exact_outcomes;
mod failing_start;
mod failing_sync;
mod failures;
mod last_write;
mod power_loss;
mod processors;
mod promises;
mod redisraft;
mod slow_disk;
mod slowness;
