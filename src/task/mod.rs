//! Tasks: `spawn` starts them, and `stretch` measures how long each keeps its worker.

mod spawn;
mod stretch;

pub(crate) use spawn::{Spawn, drop_elsewhere, spawn, spawn_blocking, spawn_on};
pub(crate) use stretch::{Stretch, longest_stretch, name_command, recent_stretch_time, reset_longest_stretch};
