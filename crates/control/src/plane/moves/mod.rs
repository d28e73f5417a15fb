//! Moving slots (`slot_orders`, `move_calls`), leaderships (`hand_over`) and replicas (`new_replicas`).

mod hand_over;
mod handle;
mod move_calls;
mod new_replicas;
mod slot_orders;

pub(super) use handle::Moves;
pub use move_calls::{CallMoveError, MoveAnswer, MoveStep, STEP_WAIT_MAX};
pub use new_replicas::AwaitedSnapshot;
