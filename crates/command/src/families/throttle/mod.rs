//! The rate limiter of redis-cell and Dragonfly. It uses op code 590.

mod limiter;

use crate::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[limiter::commands] };
