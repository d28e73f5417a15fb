//! Commands that cover the whole cluster, for a node with `--cluster-enabled no`. The flushes do so in both modes.
//!
//! The client's node asks the leader of each group for its part (`server/per_group/`), and merges the answers.

mod all_keys;
mod split;

pub use all_keys::{
    ScanScope, count_keys, find_keys, flush, key_counts_for_info, local_key_counts, random_key, scan_slice,
};
pub use split::run_split;
