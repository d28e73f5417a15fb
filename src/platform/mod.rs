//! Calls to the operating system that differ between platforms, or whose defaults do.

mod listen;

pub use listen::listen;
