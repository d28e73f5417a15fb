//! The search engine.

mod aggregate;
mod vector;
