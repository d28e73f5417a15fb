//! Tests of vector fields. They compare with brute force, and are seeded.

mod distances;
mod model;
mod queries;
mod specs;
mod upkeep;
