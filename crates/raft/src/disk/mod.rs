//! The data directory's small files, and how to change files and directories durably.
//!
//! `directory` creates, syncs and replaces files and directories; `node_file` stores this node's identity; `folder`
//! notices a folder that another program has removed. The Raft log and snapshots have their own folders.

mod directory;
mod folder;
pub mod node_file;

pub use directory::{
    GROUPS_DIRECTORY, LOG_DIRECTORY, create_directory, is_crowded, is_full, named, private_file, repeat_if_deleted,
    replace_file, sync_directory,
};
pub use folder::Folder;
pub use node_file::{JOIN_ANEW, JOIN_OR_SALVAGE, Membership, NodeFile, NodeRecord, SET_ASIDE};
