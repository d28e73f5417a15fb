//! Tests of the libraries, made from scripts.

mod bounds;
mod harness;
mod round_trips;
mod transcripts;
