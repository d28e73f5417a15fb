//! The engine behind its public API, with a fake host.

mod api;
mod cache;
mod fake;
mod functions;
mod limits;
mod patterns;
mod sandbox;
mod stops;
