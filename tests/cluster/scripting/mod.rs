//! Transactions, scripts and functions, and pipelines that mix them.

mod functions;
mod pipeline_commits;
mod scripts;
mod transactions;
