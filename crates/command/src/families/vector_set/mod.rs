//! Vector set commands.

mod filter;
mod graph;
#[cfg(test)]
mod graph_tests;
mod graphs;
mod input;
mod nearest;
mod read;
mod similar;
#[cfg(test)]
mod tests;
mod write;

use crate::spec::Family;

#[cfg(fuzzing)]
pub use filter::check_vector_filter;
pub use graphs::VectorGraphs;

pub const FAMILY: Family =
    Family { docs: include_str!("docs.txt"), blocks: &[write::commands, similar::commands, read::commands] };
