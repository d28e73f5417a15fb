//! `FT.*`, at the node or proxy that the client has asked.
//!
//! § Every node answers for the whole cluster, in both modes, and never redirects. Definitions come from the meta group
//! (`topology/indexes.rs`), and each group's leader searches its own index (`per_group/search.rs`).
//!
//! | file | holds |
//! |---|---|
//! | `run` | which function answers which command, and the retries when a definition changes |
//! | `call` | one command's index and permissions, and its question to the leaders |
//! | `definitions` | the commands that change or describe indexes and aliases |
//! | `queries` | FT.SEARCH, FT.AGGREGATE, FT.HYBRID and FT.TAGVALS, alone or in a transaction |
//! | `cursors` | FT.CURSOR |

mod call;
mod cursors;
mod definitions;
mod queries;
mod run;

pub use definitions::replay_index_edit;
pub(crate) use definitions::{check_indexes_can_be_dropped, drop_all_indexes};
pub(crate) use run::{check_queued_search, is_search, run, search_together};
