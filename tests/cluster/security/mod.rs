//! Passwords, users, the proofs between nodes, and file modes. `tls/` has certificates.

mod acl;
mod acl_cluster;
mod acl_databases;
mod damaged_files;
mod file_modes;
mod passwords;
mod peer_auth;
mod process_lists;
mod renamed_commands;
mod withdrawn_access;
