//! The way into the meta group: this node's replica of it (`handle`), and proposals from any node (`proposals`).

mod handle;
mod proposals;

pub(super) use handle::Meta;
