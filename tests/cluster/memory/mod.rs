//! `maxmemory`, eviction, client buffers, the resident size, and storage in memory.

mod amplification;
#[cfg(target_os = "linux")]
mod bulk_deletes;
mod cache_switch;
mod client_memory;
#[cfg(target_os = "linux")]
mod crowds;
#[cfg(target_os = "linux")]
mod deadlines;
mod early_fills;
mod evict_only;
mod evict_only_operations;
mod eviction;
#[cfg(target_os = "linux")]
mod eviction_for_requests;
#[cfg(target_os = "linux")]
mod full_node_clients;
#[cfg(target_os = "linux")]
mod full_node_commands;
#[cfg(target_os = "linux")]
mod groups;
#[cfg(target_os = "linux")]
mod hosts;
#[cfg(target_os = "linux")]
mod indexes;
#[cfg(target_os = "linux")]
mod large_slots;
#[cfg(target_os = "linux")]
mod large_values;
mod memory_storage;
#[cfg(target_os = "linux")]
mod oversized;
#[cfg(target_os = "linux")]
mod registrations;
#[cfg(target_os = "linux")]
mod resident_size;
#[cfg(target_os = "linux")]
mod restarts;
#[cfg(target_os = "linux")]
mod revoking;
mod spilling;
#[cfg(target_os = "linux")]
mod transfers;
#[cfg(target_os = "linux")]
mod unequal_nodes;
mod unread;
mod used_memory;
