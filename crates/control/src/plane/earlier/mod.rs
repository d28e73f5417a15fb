//! How a cluster that an earlier release has stopped below the floor level comes to serve again.
//!
//! A node first makes the `inquiry`, and exits if a member still runs such a release. It then starts only its replica
//! of the meta group, which logs the `rise`. A cluster of release 0.1 also gets its key afterwards (`key_rollout`).

mod inquiry;
mod key_rollout;
mod rise;

pub use inquiry::check_no_old_member;
pub use key_rollout::roll_out_key;
pub use rise::rise_to_floor;
