//! SCRIPT and FUNCTION. `server/execute/evaluate/` runs the scripts.

pub mod function;
mod function_reports;
pub mod script;
pub mod script_sharing;

pub use script_sharing::{fetch_scripts, lacks_scripts};
