//! Keeps the manual true: its generated pages are current, and its links lead somewhere.
//!
//! `KVORUM_UPDATE_DOCS=1 cargo test --test main docs::` writes the generated pages anew.

mod command_line;
mod commands;
mod links;
mod metrics;
mod pages;
mod standby;
