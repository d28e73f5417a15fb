//! Tasks: `spawn` starts them, `stretch` measures how long each keeps its worker, and `aside` lets one leave it.

mod aside;
mod polled;
mod spawn;
mod stretch;

pub use aside::{Place, movable, move_to};
pub use polled::polled_time;
pub use spawn::{Spawn, drop_elsewhere, spawn, spawn_blocking, spawn_on};
pub use stretch::{Stretch, longest_stretch, name_command, recent_stretch_time, reset_longest_stretch};
