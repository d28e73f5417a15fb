//! Answers the requests that one socket read completed, in order. Hot path.
//!
//! `request_pipeline` walks the requests and forms batches (`server/batch/`). `transaction` serves transactions and
//! scripts, `replica_reads` the reads at followers, and `splitting` the commands that are divided among several groups.

mod replica_reads;
mod request_pipeline;
mod splitting;
mod transaction;

pub use request_pipeline::Pipeline;
