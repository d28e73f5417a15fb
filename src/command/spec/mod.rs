//! What a row of the command table is made of.

pub mod key_positions;
pub mod node_command;
pub mod row;
