//! Seeded random commands of every family: compared in `tests/differential/`, and a load for `tests/transfer/`.

pub mod cases;
pub mod load;
pub mod reply;
pub mod template;
