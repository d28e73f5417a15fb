//! Backups: one RDB file with the data of the whole cluster, made by any node. [`Backups`] is the service.
//!
//! | file | holds |
//! |---|---|
//! | `saves` | the backups that are under way, and how the last save ended |
//! | `leader` | a group leader's side: it holds an image of its group and encodes it |
//! | `part` | calls to that leader, on this node or over a channel |
//! | `whole` | collecting images until they cover every slot, and joining them into a file |
//! | `save`, `sync` | sending the file to the node's disk (SAVE, BGSAVE) or to a client (SYNC) |

mod leader;
mod part;
mod save;
mod saves;
mod sync;
mod whole;

pub use leader::serve_part;
pub use save::{background_rewrite, background_save, look_for_foreign_dump, run_saves, save};
pub use saves::{Backups, SaveFigures, Saves};
pub use sync::{own_slots_in, replconf, sync};
