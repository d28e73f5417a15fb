//! Finds the cgroup whose memory limit binds this process, and reads what is charged to it, in versions 1 and 2.

use std::path::Path;

use super::kernel_memory::KernelMemory;
use super::socket_file::has_listened_on_unix_socket;

const VERSION_1_ROOT: &str = "/sys/fs/cgroup/memory";
const VERSION_2_ROOT: &str = "/sys/fs/cgroup";

/// Returns a file's text, which is empty if the file is missing.
pub(super) type ReadFile<'a> = &'a dyn Fn(&str) -> String;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cgroup {
    directory: String,
    pub limit_bytes: u64,
    /// Only version 2 charges the sockets' buffers against the limit.
    pub is_version_2: bool,
}

/// What the kernel cannot reclaim from a cgroup's processes, or only by swapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CgroupCharge {
    /// § Swapped pages are included. Otherwise a node would fill the memory that they free, and then live on its swap.
    pub anonymous_bytes: u64,
    /// Shared memory, and files on tmpfs.
    pub shared_bytes: u64,
    pub socket_bytes: u64,
    pub kernel_bytes: u64,
}

impl Cgroup {
    /// The one with the least limit among this process's cgroup and its ancestors. Of equal limits the outermost
    /// counts, because it covers the most neighbours.
    pub fn tightest(read: ReadFile<'_>) -> Option<Self> {
        let lines = read("/proc/self/cgroup");
        lines.lines().filter_map(|line| Self::tightest_in(line, read)).min_by_key(|cgroup| cgroup.limit_bytes)
    }

    /// The cgroup of a container under version 2, which hides the limits of its ancestors.
    pub fn of_container(read: ReadFile<'_>) -> Option<Self> {
        // The machine's own root has no such file.
        let is_container = read("/proc/self/cgroup").lines().any(|line| line == "0::/")
            && !read(&format!("{VERSION_2_ROOT}/memory.max")).is_empty();
        is_container.then(|| Self { directory: VERSION_2_ROOT.to_owned(), limit_bytes: u64::MAX, is_version_2: true })
    }

    pub fn charge(&self, read: ReadFile<'_>) -> Option<CgroupCharge> {
        let read_own = |name: &str| read(&format!("{}/{name}", self.directory));
        let number = |name: &str| read_own(name).trim().parse().unwrap_or(0_u64);
        let stat = read_own("memory.stat");
        let sum = |names: &[&str]| names.iter().filter_map(|name| field(&stat, name)).sum::<u64>();
        Some(if self.is_version_2 {
            // A page that has come back may keep its place in the swap space.
            let swapped_bytes = number("memory.swap.current").saturating_sub(sum(&["swapcached"]));
            CgroupCharge {
                anonymous_bytes: field(&stat, "anon")? + swapped_bytes,
                shared_bytes: sum(&["shmem"]),
                socket_bytes: sum(&["sock"]),
                kernel_bytes: sum(&["kernel_stack", "pagetables", "percpu", "slab_unreclaimable"]),
            }
        } else {
            let anonymous_bytes = field(&stat, "total_rss")? + sum(&["total_swap"]);
            let kernel = KernelMemory {
                total_bytes: number("memory.kmem.usage_in_bytes"),
                anonymous_bytes,
                listens_on_unix_socket: has_listened_on_unix_socket(),
            };
            CgroupCharge {
                anonymous_bytes,
                shared_bytes: sum(&["total_shmem"]),
                socket_bytes: 0,
                kernel_bytes: kernel.unreclaimable_bytes(read)?,
            }
        })
    }

    /// For one line of /proc/self/cgroup.
    fn tightest_in(line: &str, read: ReadFile<'_>) -> Option<Self> {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_version_2 = controllers.is_empty();
        // § Above `memory.high` the kernel does not kill a process, but all but stops it.
        let (root, names) = match controllers {
            "" => (VERSION_2_ROOT, &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (VERSION_1_ROOT, &["memory.limit_in_bytes"][..])
            }
            _ => return None,
        };
        // These include the root, because a container may see its own cgroup there while the line has the host's path.
        let directory_of = |group: &Path| format!("{root}{}", group.display()).trim_end_matches('/').to_owned();
        let directories: Vec<String> = Path::new(path).ancestors().map(directory_of).collect();
        let mut limits = Vec::new();
        for directory in directories.iter().rev() {
            // Without a limit, version 2 says "max", and version 1 a number larger than any machine's memory.
            let numbers = names.iter().filter_map(|name| read(&format!("{directory}/{name}")).trim().parse().ok());
            limits.extend(numbers.map(|bytes: u64| (bytes, directory.as_str())));
        }
        if !is_version_2 {
            // § This figure also covers the ancestors that a container cannot see.
            let inherited = |own: &String| field(&read(&format!("{own}/memory.stat")), "hierarchical_memory_limit");
            limits.extend(directories.iter().find_map(inherited).map(|bytes| (bytes, root)));
        }
        let (limit_bytes, directory) = limits.into_iter().min_by_key(|(bytes, _)| *bytes)?;
        Some(Self { directory: directory.to_owned(), limit_bytes, is_version_2 })
    }
}

impl CgroupCharge {
    pub fn bytes(self) -> u64 {
        self.anonymous_bytes + self.shared_bytes + self.socket_bytes + self.kernel_bytes
    }
}

/// The number in a line of `memory.stat`, or of a file of the same form.
pub(super) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix([' ', '\t'])?.parse().ok())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Reads a machine of 8 GiB, of which 2 GiB are available. `files` are below /sys/fs/cgroup.
    pub fn machine<'a>(lines: &'a str, files: &'a [(&str, &str)]) -> impl Fn(&str) -> String + 'a {
        move |path| match path {
            "/proc/meminfo" => "MemTotal:        8388608 kB\nMemFree: 1 kB\nMemAvailable: 2097152 kB\n".to_owned(),
            "/proc/self/cgroup" => lines.to_owned(),
            _ => {
                let file = files.iter().find(|(name, _)| path.strip_prefix(VERSION_2_ROOT) == Some(name));
                file.map(|(_, text)| format!("{text}\n")).unwrap_or_default()
            }
        }
    }

    #[track_caller]
    fn check(lines: &str, files: &[(&str, &str)], limit_bytes: u64, directory: &str) {
        let found = Cgroup::tightest(&machine(lines, files)).unwrap();
        assert_eq!((found.limit_bytes, found.directory), (limit_bytes, format!("{VERSION_2_ROOT}{directory}")));
    }

    #[test]
    fn the_tightest_limit_of_a_cgroup_and_its_ancestors_counts() {
        check("0::/\n", &[("/memory.max", "1000")], 1000, "");
        let nested = [("/a/b/c/memory.max", "max"), ("/a/b/memory.max", "900"), ("/a/memory.max", "700")];
        check("0::/a/b/c\n", &nested, 700, "/a");
        check("0::/a/b\n", &[("/a/b/memory.max", "700"), ("/a/memory.max", "700")], 700, "/a");
        check("0::/a\n", &[("/a/memory.max", "700"), ("/a/memory.high", "600")], 600, "/a");
        let version_1 = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        let inherited = "hierarchical_memory_limit 500";
        let own = [("/memory/docker/1/memory.limit_in_bytes", "500"), ("/memory/docker/1/memory.stat", inherited)];
        check(version_1, &own, 500, "/memory/docker/1");
        check(version_1, &[("/memory/memory.limit_in_bytes", "600")], 600, "/memory");
        let hidden = [("/memory/memory.limit_in_bytes", "9223372036854771712"), ("/memory/memory.stat", inherited)];
        check(version_1, &hidden, 500, "/memory");
    }

    #[test]
    fn the_charge_has_swapped_pages_and_leaves_out_what_the_kernel_can_reclaim() {
        let version_1 = "rss 1\ntotal_cache 640\ntotal_rss 1000\ntotal_rss_huge 500\ntotal_shmem 200\ntotal_swap 40";
        let version_2 = "anon_thp 500\nanon 1000\nfile 9000\nsock 200\nslab_reclaimable 70\nslab_unreclaimable 30\n\
                         swapcached 10";
        for (is_version_2, stat, bytes) in
            [(false, version_1, Some(1270)), (true, version_2, Some(1270)), (true, "", None)]
        {
            let cgroup = Cgroup { directory: String::new(), limit_bytes: 0, is_version_2 };
            let read = |name: &str| match name {
                "/memory.stat" => stat.to_owned(),
                "/memory.kmem.usage_in_bytes" => (70 * 1024 + 30).to_string(),
                "/proc/meminfo" => "SReclaimable: 70 kB".to_owned(),
                _ => "50\n".to_owned(),
            };
            assert_eq!(cgroup.charge(&read).map(CgroupCharge::bytes), bytes);
        }
    }
}
