//! What the table tells clients about itself: COMMAND with its subcommands, and every container's HELP.

mod command;
mod docs;
mod help;

pub use command::{reply as command_reply, reply_with as command_reply_with};
pub use help::reply as help_reply;
