//! Tasks: `spawn` starts them, `stretch` measures how long each keeps its worker, `aside` lets one leave it, and
//! `queueing` keeps a crowd of connections from delaying the others.

mod aside;
mod queueing;
mod spawn;
mod stretch;

pub use aside::{Place, movable, move_to};
pub use queueing::take_turn;
pub(crate) use queueing::usher;
pub use spawn::{Spawn, drop_elsewhere, spawn, spawn_blocking, spawn_on};
pub use stretch::{Stretch, longest_stretch, name_command, recent_stretch_time, reset_longest_stretch};
