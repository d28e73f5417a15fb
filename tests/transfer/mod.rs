//! Data in and out: `kvorum import`, `kvorum backup`, SYNC and SAVE, against real nodes and real Redis servers.

mod backups;
mod cluster_backup;
mod first_load;
mod formats;
mod imports;
mod json_and_bloom;
mod migrations;
mod sample;
mod settings;
mod sources;
mod tools;
mod unattended;
