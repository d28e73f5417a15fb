//! Depends on every outside crate that the workspace uses, and holds no code.
//!
//! Cargo chooses the features of a dependency by the packages that a command selects. Without this crate, each
//! `cargo test -p NAME` would choose other features than `cargo test`, and so compile its own copy of all lower crates.
//! Every crate names it as a dev-dependency, so a build without tests never sees it.
