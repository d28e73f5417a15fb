//! Features that only Linux has, each with the fallback that macOS gets.
//!
//! The fallbacks are compiled on Linux too. A build with debug assertions uses them if `_KVORUM_PORTABLE` is set, so
//! that tests can run whole nodes on them.
//!
//! Syncs need no fallback: on macOS, `File::sync_data` and `File::sync_all` use F_FULLFSYNC. § Do not call `fsync`
//! directly, because on macOS it leaves the data in the drive's cache.

#![cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "some fallbacks do nothing"))]

use std::fs::{self, File};
use std::io;
use std::process::Command;
use std::sync::LazyLock;

use socket2::SockRef;

pub(super) fn is_native() -> bool {
    static PORTABLE: LazyLock<bool> = LazyLock::new(|| std::env::var_os("_KVORUM_PORTABLE").is_some());
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && *PORTABLE)
}

/// Flags for opening a file whose writes bypass the page cache. `None` in the fallback: use ordinary writes.
pub fn direct_write_flags() -> Option<i32> {
    #[cfg(target_os = "linux")]
    if is_native() {
        return Some(rustix::fs::OFlags::DIRECT.bits().cast_signed());
    }
    None
}

/// Allocates disk space for a range of the file without changing its length. Does nothing in the fallback, or where the
/// file system cannot: a full disk is then noticed by the write itself.
pub fn reserve_space(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if is_native() {
        use rustix::fs::{FallocateFlags, fallocate};
        use rustix::io::{Errno, retry_on_intr};
        return match retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, offset, bytes)) {
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(error) => Err(error.into()),
        };
    }
    Ok(())
}

/// On btrfs, has the files that are created in `directory` from now on written in place. Returns false, and does
/// nothing, on other file systems and in the fallback.
pub fn forbid_copy_on_write(directory: &File) -> io::Result<bool> {
    #[cfg(target_os = "linux")]
    if is_on_btrfs(directory) {
        use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
        let flags = ioctl_getflags(directory)?;
        if !flags.contains(IFlags::NOCOW) {
            // btrfs refuses NOCOW while either flag about compression is set, even in the call that clears that flag.
            const NEVER_COMPRESSED: IFlags = IFlags::from_bits_retain(0x400);
            let cleared = flags - IFlags::COMPRESSED - NEVER_COMPRESSED;
            ioctl_setflags(directory, cleared)?;
            ioctl_setflags(directory, cleared | IFlags::NOCOW)?;
        }
        return Ok(true);
    }
    Ok(false)
}

/// Whether the file is on btrfs, and was created without [`forbid_copy_on_write`]. False in the fallback.
pub fn is_copied_on_write(file: &File) -> bool {
    #[cfg(target_os = "linux")]
    if is_on_btrfs(file) {
        use rustix::fs::{IFlags, ioctl_getflags};
        return !ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW));
    }
    false
}

#[cfg(target_os = "linux")]
fn is_on_btrfs(file: &File) -> bool {
    const BTRFS_SUPER_MAGIC: i128 = 0x9123_683E;
    is_native() && rustix::fs::fstatfs(file).is_ok_and(|system| i128::from(system.f_type) == BTRFS_SUPER_MAGIC)
}

/// Limits how many unsent bytes the kernel queues for a connection. The fallback limits the whole send buffer, which
/// includes unacknowledged bytes and so lowers throughput on links with a long round trip.
pub fn limit_unsent_bytes(socket: &SockRef<'_>, bytes: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if is_native() {
        return socket.set_tcp_notsent_lowat(bytes);
    }
    socket.set_send_buffer_size(bytes as usize)
}

/// The text of a file below /proc or /sys. Empty if it cannot be read, and in the fallback.
pub fn proc_text(path: &str) -> String {
    if is_native() { fs::read_to_string(path).unwrap_or_default() } else { String::new() }
}

/// An id that changes with every start of the kernel. § Empty if unknown, and callers must then assume a restart.
pub fn boot_id() -> Vec<u8> {
    if is_native() {
        return proc_text("/proc/sys/kernel/random/boot_id").into_bytes();
    }
    output_of(Command::new("/usr/sbin/sysctl").args(["-n", "kern.bootsessionuuid"]))
}

/// Empty unless the command succeeds.
pub(super) fn output_of(command: &mut Command) -> Vec<u8> {
    command.output().ok().filter(|output| output.status.success()).map(|output| output.stdout).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_succeeds_gives_a_boot_id() {
        assert_eq!(output_of(Command::new("sh").args(["-c", "echo id"])), b"id\n");
        assert_eq!(output_of(Command::new("sh").args(["-c", "echo unknown; exit 1"])), b"");
        assert_eq!(output_of(&mut Command::new("/no/such/program")), b"");
    }
}
