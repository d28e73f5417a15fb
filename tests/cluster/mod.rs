//! Clusters of real nodes: formation, commands over real sockets, failures.

pub mod absences;
mod addresses;
mod bitmaps;
mod clocks;
mod commands;
mod crashes;
pub mod disks;
mod failing_start;
mod failing_sync;
mod failures;
mod formation;
mod full_disk;
mod growing;
pub mod harness;
mod moves;
mod open_files;
mod passwords;
mod power_loss;
mod recovery;
mod redisraft;
mod settings;
pub mod shim;
mod stored_data;
mod tools;
mod transcripts;
mod unread;
mod upgrades;
