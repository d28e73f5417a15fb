//! Founding a cluster, adding and removing nodes, moving slots, and zones.

mod absences;
mod addresses;
mod distance;
mod first_steps;
mod formation;
mod growing;
mod hand_back;
mod moves;
mod replaced_binary;
mod set_groups;
mod stale_names;
mod strangers;
mod tools;
mod zones;
