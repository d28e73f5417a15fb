//! Flags, files, `CONFIG SET` and redis.conf, and what a node needs from its machine.

mod announcing;
mod cluster_settings;
mod encodings;
mod open_files;
mod packaged_configs;
mod persistence_requests;
mod portable;
mod redis_conf;
mod redis_version;
mod settings;
