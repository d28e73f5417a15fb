//! Commands that treat a sorted set as places on the earth. A member's score is the geohash of its position.
//!
//! § Searches store their results, so all trigonometry comes from `libm`, which gives the same bits on every replica.

mod area;
mod grid;
mod places;
mod point;
mod polygon;
mod query;
mod search;

use crate::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[places::commands, search::commands] };
