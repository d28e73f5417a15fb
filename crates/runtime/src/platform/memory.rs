//! How much memory this process may use: its container's limit, or else the machine's memory.

use std::path::Path;
use std::process::Command;

use rustix::process::{Resource, getrlimit};

use super::linux::{is_native, output_of, proc_text};

/// The smallest of the machine's memory and the limits of this process's cgroup and its ancestors. `None` if the
/// operating system does not say.
pub fn memory_bytes_max() -> Option<u64> {
    if is_native() {
        return smallest_limit(proc_text);
    }
    let output = output_of(Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]));
    str::from_utf8(&output).ok()?.trim().parse().ok()
}

/// The resident size at which this process fails: [`memory_bytes_max`], or what fits into its address space.
pub(super) fn resident_bytes_max() -> Option<u64> {
    let of_address_space = getrlimit(Resource::As).current.map(resident_in_address_space);
    memory_bytes_max().into_iter().chain(of_address_space).min()
}

/// The program and the threads' stacks take address space, the allocator reserves it 128 MiB at a time, and some of its
/// pages are only partly used.
fn resident_in_address_space(bytes: u64) -> u64 {
    (bytes.saturating_sub(192 << 20) / 8 * 7).max(bytes / 2)
}

/// About the largest block that can be allocated now; `None` unless the address space is limited. The allocator never
/// gives address space back, so much free memory may lie in holes that are too small for a large write.
pub(super) fn block_bytes_max() -> Option<u64> {
    // The allocator asks for this much more, to align a block.
    const ALIGNMENT_BYTES: u64 = 32 << 20;
    const SMALL_BYTES: u64 = 4 << 20;
    let limit_bytes = getrlimit(Resource::As).current?;
    let page_count: u64 = proc_text("/proc/self/statm").split(' ').next()?.parse().ok()?;
    let reserved_bytes = page_count * rustix::param::page_size() as u64;
    let least = limit_bytes.saturating_sub(reserved_bytes + ALIGNMENT_BYTES).max(SMALL_BYTES);
    // These sizes can only come from what is reserved already. The block is not touched, so it takes no memory.
    let can_allocate = |bytes: &u64| {
        let mut block = Vec::<u8>::new();
        block.try_reserve_exact(*bytes as usize).is_ok() && !std::hint::black_box(block.as_ptr()).is_null()
    };
    let sizes = std::iter::successors(Some(reserved_bytes), |bytes| Some(bytes / 4 * 3));
    Some(sizes.take_while(|bytes| *bytes > least).find(can_allocate).unwrap_or(least))
}

/// `read` returns a file's text, which is empty if the file is missing.
fn smallest_limit(read: impl Fn(&str) -> String) -> Option<u64> {
    let meminfo = read("/proc/meminfo");
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let machine = total.and_then(|kilobytes| kilobytes.trim().parse::<u64>().ok()?.checked_mul(1024));
    tightest_cgroup(&read).map(|(bytes, _)| bytes).into_iter().chain(machine).min()
}

/// The least limit among this process's cgroup and its ancestors, and the directory of the cgroup that has it.
pub(super) fn tightest_cgroup(read: &dyn Fn(&str) -> String) -> Option<(u64, String)> {
    // Without a limit, version 2 says "max", and version 1 a number larger than any machine's memory.
    let limit_in = |file: String| Some((read(&file).trim().parse().ok()?, file.rsplit_once('/')?.0.to_owned()));
    read("/proc/self/cgroup").lines().flat_map(limit_files).filter_map(limit_in).min_by_key(|(bytes, _)| *bytes)
}

/// The files that may hold a memory limit, for one line of /proc/self/cgroup. They include the root's file, because a
/// container may see its own cgroup there while the line shows the host's path.
fn limit_files(line: &str) -> Vec<String> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { return Vec::new() };
    let (root, name) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        _ if controllers.split(',').any(|name| name == "memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return Vec::new(),
    };
    Path::new(path).ancestors().map(|group| format!("{root}{}", group.join(name).display())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: u64 = 8 << 30;

    fn limit(cgroup: &str, files: &[(&str, &str)]) -> Option<u64> {
        smallest_limit(|path| match path {
            "/proc/meminfo" => "MemTotal:        8388608 kB\nMemFree: 1 kB\n".to_owned(),
            "/proc/self/cgroup" => cgroup.to_owned(),
            _ => {
                let file = files.iter().find(|(name, _)| path.strip_prefix("/sys/fs/cgroup") == Some(name));
                file.map(|(_, text)| format!("{text}\n")).unwrap_or_default()
            }
        })
    }

    #[test]
    fn the_tightest_limit_of_a_cgroup_and_its_ancestors_counts() {
        assert_eq!(limit("0::/\n", &[("/memory.max", "1000")]), Some(1000));
        let nested = [("/a/b/c/memory.max", "max"), ("/a/b/memory.max", "900"), ("/a/memory.max", "700")];
        assert_eq!(limit("0::/a/b/c\n", &nested), Some(700));
        let version_1 = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        assert_eq!(limit(version_1, &[("/memory/docker/1/memory.limit_in_bytes", "500")]), Some(500));
        assert_eq!(limit(version_1, &[("/memory/memory.limit_in_bytes", "600")]), Some(600));
    }

    #[test]
    fn without_a_lower_limit_the_machines_memory_counts() {
        assert_eq!(limit("", &[]), Some(MACHINE));
        assert_eq!(limit("0::/\n", &[("/memory.max", "max")]), Some(MACHINE));
        assert_eq!(limit("4:memory:/\n", &[("/memory/memory.limit_in_bytes", "9223372036854771712")]), Some(MACHINE));
        assert_eq!(smallest_limit(|_| String::new()), None);
    }
}
