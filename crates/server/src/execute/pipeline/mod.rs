//! Answers the requests that one socket read completed, in order. Hot path.
//!
//! | file | holds |
//! |---|---|
//! | `request_pipeline` | walking the requests, and forming batches of plain commands (`server/execute/batch/`) |
//! | `window` | how many requests the next batch may take |
//! | `pause_waits` | waiting for the end of CLIENT PAUSE |
//! | `mixed_run` | collecting scripts and transactions with the commands around them, and sending their answers |
//! | `round` | one attempt to have a run's requests evaluated, with one call for each group |
//! | `transaction` | MULTI, queueing, and EXEC |
//! | `transaction_parts` | dividing a transaction on spread keys, and joining its replies |
//! | `replica_reads` | reads at followers |
//! | `splitting` | commands and transactions that are divided among several groups |
//! | `key_slot_parts` | a write that is split into one command for each key slot |

mod key_slot_parts;
mod mixed_run;
mod pause_waits;
mod replica_reads;
mod request_pipeline;
mod round;
mod splitting;
mod transaction;
mod transaction_parts;
mod window;

pub use request_pipeline::Pipeline;
