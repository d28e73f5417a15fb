//! COMMAND and HELP.

pub mod command;
pub mod docs;
pub mod help;
