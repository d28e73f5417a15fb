//! Small disks that tests fill.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::skip;

const NAME: &str = "kvf-disk-";
const BALLAST: &str = "ballast";

/// A file system of a test's own, mounted until it is dropped.
pub struct Disk {
    place: PathBuf,
}

impl Disk {
    /// `None`, and the test is skipped, where mounting is not allowed. `size` as tmpfs takes it.
    pub fn mount(place: &Path, size: &str) -> Option<Self> {
        unmount_leftovers();
        std::fs::create_dir_all(place).expect("a directory");
        let size = format!("size={size}");
        let name = format!("{NAME}{}", std::process::id());
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, &name]).arg(place).output();
        if !mounted.is_ok_and(|output| output.status.success()) {
            skip("root and `mount`, for a small disk");
            return None;
        }
        Some(Self { place: place.to_owned() })
    }

    /// A btrfs on a loop device. `None`, and the test is skipped, where that cannot be made.
    pub fn mount_btrfs(place: &Path, bytes: u64) -> Option<Self> {
        unmount_leftovers();
        std::fs::create_dir_all(place).expect("a directory");
        let image = place.with_file_name(format!("{NAME}{}", std::process::id()));
        std::fs::File::create_new(&image).and_then(|file| file.set_len(bytes)).expect("a sparse file");
        let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        let is_mounted = succeeds(Command::new("mkfs.btrfs").arg(&image))
            && succeeds(Command::new("mount").args(["-t", "btrfs", "-o", "loop"]).arg(&image).arg(place));
        // The loop device keeps the file until the file system is unmounted.
        std::fs::remove_file(image).expect("it was created");
        if !is_mounted {
            skip("root, `mkfs.btrfs`, a loop device and a kernel with btrfs");
            return None;
        }
        Some(Self { place: place.to_owned() })
    }

    /// Leaves no byte on it, also of what was given back since.
    pub fn fill(&self) {
        let opened = std::fs::File::options().create(true).append(true).open(self.place.join(BALLAST));
        let mut file = opened.expect("a file of no length");
        let full = std::io::copy(&mut std::io::repeat(b'.'), &mut file).expect_err("no disk is endless");
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    }

    pub fn fill_with(&self, bytes: u64) {
        let mut file = std::fs::File::create(self.place.join(BALLAST)).expect("a file of no length");
        std::io::copy(&mut std::io::repeat(b'.').take(bytes), &mut file).expect("there is room");
    }

    pub fn free(&self) {
        std::fs::remove_file(self.place.join(BALLAST)).expect("the ballast is there");
        // btrfs frees the space only at its next commit.
        let _ = Command::new("sync").arg("--file-system").arg(&self.place).status();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.place).status();
    }
}

/// Disks of runs whose process is gone.
fn unmount_leftovers() {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    for mount in mounts.lines() {
        let mut words = mount.split(' ');
        let name = words.next().map(|source| image_name(source).unwrap_or_else(|| source.to_owned()));
        let pid = name.as_ref().and_then(|name| name.strip_prefix(NAME));
        let is_left = pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists());
        if let Some(place) = words.next().filter(|_| is_left) {
            let _ = Command::new("umount").arg("--lazy").arg(place).status();
        }
    }
}

/// The name of the file behind a loop device.
fn image_name(device: &str) -> Option<String> {
    let path =
        std::fs::read_to_string(format!("/sys/block/{}/loop/backing_file", device.strip_prefix("/dev/")?)).ok()?;
    Some(path.rsplit('/').next()?.split_whitespace().next()?.to_owned())
}
