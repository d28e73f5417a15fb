//! Calls to the operating system that differ between platforms, or whose defaults do. `clock.rs` selects its own clock.

mod linux;
mod listen;
mod memory;

pub use linux::{boot_id, direct_write_flags, limit_unsent_bytes, proc_text, reserve_space};
pub use listen::listen;
pub use memory::memory_bytes_max;
