//! What clients see: commands, databases, limits, and the ways to connect.

mod commands;
mod databases;
mod early_clients;
mod flushes;
mod http_keys;
mod introspection;
mod new_masters;
mod random_keys;
mod replica_reads;
mod request_limits;
mod scan_cursors;
mod transcripts;
mod unix_socket;
mod valkey_commands;
mod workers;
