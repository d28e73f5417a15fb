//! `cmsgpack`: MessagePack without its binary and extension types, which Redis neither writes nor reads.

mod library;
mod pack;
mod unpack;

pub use library::library;
