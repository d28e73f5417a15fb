//! Calls to the operating system that differ between platforms, or whose defaults do. `clock.rs` selects its own clock.

mod address_space;
mod arguments;
mod cgroup;
mod disk_space;
mod gauge;
mod huge_pages;
mod kernel_memory;
mod linux;
mod listen;
mod memory;
mod open_files;
mod program;
mod resident;
mod socket_file;

pub use address_space::spare_address_space;
pub use arguments::{given_arguments, show_arguments};
pub use disk_space::{free_disk_bytes, is_in_memory};
pub use gauge::MemoryGauge;
pub(crate) use gauge::{GaugeReading, Taken};
pub use huge_pages::{HugePages, disable_automatic_huge_pages};
pub use linux::{
    boot_id, direct_write_flags, forbid_copy_on_write, is_copied_on_write, limit_unsent_bytes, proc_text, reserve_space,
};
pub use listen::{bound_buffers, check_listen, listen};
pub use memory::memory_bytes_max;
pub use open_files::raise_open_files_limit;
pub use program::{own_program, program_path, restore_process_name};
pub use resident::{
    anonymous_resident_bytes, collect_empty_pages, mark_thread_as_pooled, release_free_memory,
    return_free_memory_promptly, use_one_libc_arena,
};
pub use socket_file::{SocketFile, check_listen_unix, listen_unix};
