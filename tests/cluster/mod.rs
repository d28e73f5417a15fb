//! Real nodes, tested through their sockets. The folders follow the chapters of the manual (`docs/README.md`).

mod clients;
mod configuration;
mod guarantees;
mod memory;
mod monitoring;
mod operations;
mod plain_mode;
mod proxy;
mod pubsub;
mod recovery;
mod scripting;
mod security;
mod tls;
mod types;
mod upgrading;
