//! Health checks, metrics and the status page.

mod causes;
mod hot_keys;
mod incidents;
mod node_readiness;
mod probes;
mod spread_refusals;
mod status_page;
mod user_text;
mod verdicts;
mod withheld_names;
mod write_stages;
