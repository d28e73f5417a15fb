//! Several nodes that look like one Redis server, and their Sentinel port.

mod defaults;
mod forwarding;
mod keyspace;
mod pause;
mod pushes;
mod restarts;
mod sentinel;
mod server;
mod spread_commands;
mod spread_operations;
