//! The proposer: the task that packs a group's waiting chunks into entries, and the only way into its log.
//!
//! Each pass of its loop (`run`) takes these steps:
//!
//! | step | does |
//! |---|---|
//! | `collect` | gathers chunks until an entry may be proposed |
//! | `early_fills` | answers a cache's fills while they are collected, and proposes them ahead of the other chunks |
//! | `following` | proposes the writes of a followed Redis, and keeps all others out |
//! | `evaluate` | runs transactions and scripts, and turns them into ops |
//! | `admission` | keeps the entry within the memory limits, evicting if need be |
//! | `append` | gives the entry to openraft, or on the direct path (`open_entry`) applies it at once |
//!
//! A `round` is one such pass, through which the middle steps propose. `intake` says whether this replica may propose,
//! and `backlog` holds the loop while the search indexes are behind.

mod admission;
mod append;
mod backlog;
mod collect;
mod early_fills;
mod evaluate;
mod following;
mod intake;
mod open_entry;
mod round;
mod run;

pub(super) use intake::{Intake, Leadership};
pub(super) use run::{Proposer, ProposerParts};
