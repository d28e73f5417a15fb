//! Data in and out: `kvorum import`, `kvorum backup`, SYNC and SAVE, against real nodes and real Redis servers.

mod append_only;
mod backups;
mod cluster_backup;
mod cut_over;
mod directories;
#[cfg(target_os = "linux")]
mod fatal_entries;
mod first_load;
mod following;
mod following_faults;
mod formats;
mod guarded_sources;
mod history;
mod imports;
mod json_and_bloom;
mod migration_obstacles;
mod migrations;
mod random_times;
mod search;
mod settings;
mod shards;
mod sources;
mod split_writes;
mod spread;
mod standby_contents;
mod standby_copies;
mod standby_faults;
mod standby_going_back;
mod standby_obstacles;
mod standby_promotions;
mod standby_reports;
mod standby_switch;
mod time_series;
mod top_k_and_t_digest;
mod unattended;
mod vector_sets;
