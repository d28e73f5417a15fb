//! Runs a node within a container's limits: a real memory cgroup without swap, and optionally half a core.
//!
//! The cgroups are made below the test's own, and no other cgroup is changed. Version 2 gives no controllers to the
//! children of a cgroup that has processes, so there `KVORUM_TEST_CGROUP` may name a delegated directory instead.
//! Where no cgroup can be made, the node gets `--memory-limit`, and only its sampled resident size is judged.
//! With `CI=true` the test fails instead.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use super::host::VIOLATION;
use super::{Cluster, KVORUM, Node, WAIT, holds_within, skip};

const ROOT: &str = "/sys/fs/cgroup";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// Joins the cgroups before `--`, and becomes the program after it. The program sees its limit from its start.
const ENTER: &str = r#"while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs" || exit; shift; done; shift; exec "$@""#;

/// The limits of one node, through all its restarts. Set `Node::cgroup` before the node starts.
pub struct Cgroup {
    pub limit_bytes: u64,
    memory: Option<Directory>,
    /// Only in version 1, where each controller has a tree of its own.
    cpu: Option<Directory>,
    samples: Arc<Samples>,
    sampler: Option<JoinHandle<()>>,
}

/// A cgroup that this process made. It is removed when dropped.
struct Directory(PathBuf);

#[derive(Default)]
struct Samples {
    pid: AtomicU32,
    peak_bytes: AtomicU64,
}

impl Cgroup {
    pub fn new(limit_mib: u64) -> Self {
        let limit_bytes = limit_mib << 20;
        let memory = Directory::make("memory").filter(|directory| directory.limit_memory(limit_bytes));
        if memory.is_none() {
            skip("a memory cgroup, so a node gets --memory-limit and its resident size is sampled");
        }
        let samples = Arc::new(Samples::default());
        let shared = Arc::downgrade(&samples);
        let path = memory.as_ref().map(|directory| directory.0.clone());
        let sampler = std::thread::spawn(move || {
            while let Some(samples) = shared.upgrade() {
                let bytes = path.as_deref().map_or_else(|| resident_bytes(samples.pid.load(Relaxed)), charge_bytes);
                samples.peak_bytes.fetch_max(bytes, Relaxed);
                std::thread::sleep(SAMPLE_INTERVAL);
            }
        });
        Self { limit_bytes, memory, cpu: None, samples, sampler: Some(sampler) }
    }

    pub fn with_half_a_core(mut self) -> Self {
        if !self.memory.as_ref().is_some_and(|directory| directory.set("cpu.max", "50000 100000")) {
            self.cpu = Directory::make("cpu").filter(|directory| directory.set("cpu.cfs_quota_us", "50000"));
            if self.cpu.is_none() {
                skip("a cpu cgroup, to limit a node to half a core");
            }
        }
        self
    }

    pub fn is_real(&self) -> bool {
        self.memory.is_some()
    }

    /// `None` unless the cgroup is real.
    pub fn memory_directory(&self) -> Option<&Path> {
        self.memory.as_ref().map(|directory| directory.0.as_path())
    }

    /// How many processes the kernel has killed at the limit.
    pub fn oom_kills(&self) -> u64 {
        let files =
            self.memory.iter().flat_map(|own| ["memory.oom_control", "memory.events"].map(|name| own.0.join(name)));
        files.map(|file| sum_of_fields(&file, &["oom_kill"])).sum()
    }

    /// The highest sample of the memory that the kernel cannot reclaim.
    pub fn peak_bytes(&self) -> u64 {
        self.samples.peak_bytes.load(Relaxed)
    }

    /// Whether the node was killed at the limit or, without a real cgroup, would have been.
    pub fn was_exceeded(&self) -> bool {
        if self.memory.is_some() { self.oom_kills() > 0 } else { self.peak_bytes() > self.limit_bytes }
    }

    pub fn summary(&self) -> String {
        let measure = if self.memory.is_some() { "charge" } else { "resident size (no cgroup)" };
        let peak_mib = self.peak_bytes() >> 20;
        let limit_mib = self.limit_bytes >> 20;
        let kill_count = self.oom_kills();
        let report = self.kill_report().unwrap_or_default();
        format!("peak {measure} {peak_mib} of {limit_mib} MiB, {kill_count} OOM kills{report}")
    }

    /// What the kernel has logged about its last kill here, if the log can be read. The samples miss a short peak, and
    /// only this report shows the memory at the moment of the kill and the thread that asked for more.
    fn kill_report(&self) -> Option<String> {
        let name = self.memory_directory().filter(|_| self.oom_kills() > 0)?.file_name()?.to_str()?;
        let log = String::from_utf8(Command::new("dmesg").arg("--notime").output().ok()?.stdout).ok()?;
        let end = log.rfind(&format!("/{name},task="))?;
        let start = log[..log[..end].rfind("invoked oom-killer")?].rfind('\n')?;
        Some(log[start..end].to_owned())
    }

    /// The command that runs `words` within the limits.
    pub(super) fn command(&self, words: &[String]) -> Command {
        let mut command = Command::new("sh");
        let directories = self.memory.iter().chain(&self.cpu).map(|directory| &directory.0);
        command.args(["-c", ENTER, "sh"]).args(directories).arg("--").args(words);
        // Earlier releases do not know the flag.
        let knows_flag = || {
            let help = Command::new(&words[0]).args(["server", "--help"]).output();
            help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--memory-limit"))
        };
        if self.memory.is_none() && (words.iter().any(|word| word == KVORUM) || knows_flag()) {
            command.args(["--memory-limit", &self.limit_bytes.to_string()]);
        }
        command
    }

    pub(super) fn note_start(&self, pid: u32) {
        self.samples.pid.store(pid, Relaxed);
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // The sampler ends when its samples are gone.
        self.samples = Arc::default();
        let _ = self.sampler.take().map(JoinHandle::join);
    }
}

impl Directory {
    fn make(controller: &str) -> Option<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let own = || own_cgroup(&fs::read_to_string("/proc/self/cgroup").ok()?, controller);
        let parent = std::env::var_os("KVORUM_TEST_CGROUP").map(PathBuf::from).or_else(own)?;
        let path = parent.join(format!("kvorum-test-{}-{}", std::process::id(), COUNT.fetch_add(1, Relaxed)));
        fs::create_dir(&path).ok().map(|()| Self(path))
    }

    /// A kernel without swap lacks the files for it.
    fn limit_memory(&self, limit_bytes: u64) -> bool {
        let limit = limit_bytes.to_string();
        let is_limited = self.set("memory.max", &limit) || self.set("memory.limit_in_bytes", &limit);
        self.set("memory.swap.max", "0");
        self.set("memory.memsw.limit_in_bytes", &limit);
        self.set("memory.swappiness", "0");
        is_limited
    }

    fn set(&self, name: &str, value: &str) -> bool {
        let file = self.0.join(name);
        file.exists() && fs::write(file, value).is_ok()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // The last threads of a killed process may still be leaving.
        if !holds_within(WAIT, || fs::remove_dir(&self.0).is_ok()) {
            println!("{} could not be removed", self.0.display());
        }
    }
}

/// Like `Cluster::start`, with each node in a cgroup of its own.
pub fn start_limited(count: usize, limit_mib: u64, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(count, flags);
    for node in &mut cluster.nodes {
        node.cgroup = Some(Cgroup::new(limit_mib));
        node.start();
    }
    cluster.wait_ready();
    cluster
}

/// The node has never exceeded its limit, and has not ended by itself.
#[track_caller]
pub fn check_within_limit(node: &mut Node) {
    let has_ended = node.has_ended();
    let cgroup = node.cgroup.as_ref().expect("the node has a limit");
    assert!(!cgroup.was_exceeded(), "{VIOLATION}node {}: {}\n{}", node.port, cgroup.summary(), node.log_tail());
    assert!(!has_ended, "{VIOLATION}node {} has ended: {}\n{}", node.port, cgroup.summary(), node.log_tail());
}

/// `lines` is the text of /proc/self/cgroup. A controller of version 1 is missing from the tree of version 2.
fn own_cgroup(lines: &str, controller: &str) -> Option<PathBuf> {
    let in_tree = |tree: &str| {
        let mut entries = lines.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let (_, path) = entries.find(|(names, _)| names.split(',').any(|name| name == tree))?;
        Some(Path::new(ROOT).join(tree).join(path))
    };
    in_tree(controller).or_else(|| in_tree(""))
}

/// Version 1 does not say which kernel memory can be reclaimed, so there it is left out.
fn charge_bytes(directory: &Path) -> u64 {
    let names = ["rss", "shmem", "anon", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"];
    sum_of_fields(&directory.join("memory.stat"), &names)
}

fn resident_bytes(pid: u32) -> u64 {
    sum_of_fields(Path::new(&format!("/proc/{pid}/status")), &["RssAnon:", "RssShmem:"]) << 10
}

fn sum_of_fields(file: &Path, names: &[&str]) -> u64 {
    let value = |line: &str| {
        let mut words = line.split_whitespace();
        words.next().filter(|name| names.contains(name)).and(words.next())?.parse::<u64>().ok()
    };
    fs::read_to_string(file).unwrap_or_default().lines().filter_map(value).sum()
}

#[test]
#[ignore = "long"]
fn the_own_cgroup_is_found_in_both_versions() {
    let version_1 = "5:cpu,cpuacct:/\n4:memory:/a/b\n0::/c\n";
    assert_eq!(own_cgroup(version_1, "memory"), Some("/sys/fs/cgroup/memory/a/b".into()));
    assert_eq!(own_cgroup(version_1, "cpu"), Some("/sys/fs/cgroup/cpu".into()));
    assert_eq!(own_cgroup("0::/c\n", "memory"), Some("/sys/fs/cgroup/c".into()));
    assert_eq!(own_cgroup("", "memory"), None);
}

#[test]
#[ignore = "long"]
fn a_process_above_its_limit_is_noticed_and_its_cgroup_is_removed() {
    let cgroup = Cgroup::new(16).with_half_a_core();
    let directory = tempfile::tempdir().unwrap();
    let made: Vec<PathBuf> = cgroup.memory.iter().chain(&cgroup.cpu).map(|own| own.0.clone()).collect();
    assert!(!cgroup.was_exceeded());
    let mut node = Node::new(0, directory.path().join("dd"), Vec::new());
    node.program = ["dd", "if=/dev/zero", "of=/dev/null", "bs=32M"].map(str::to_owned).into();
    node.cgroup = Some(cgroup);
    node.start();
    assert!(holds_within(WAIT, || node.cgroup.as_ref().unwrap().was_exceeded()), "{}", node.log());
    println!("{}", node.cgroup.as_ref().unwrap().summary());
    assert_eq!(node.wait(WAIT), None);
    drop(node);
    assert!(!made.iter().any(|path| path.exists()));
}
