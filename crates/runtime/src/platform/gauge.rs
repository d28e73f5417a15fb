//! Measures this process's *charge*: the memory that counts against its limit, and that the kernel cannot reclaim.
//!
//! The process's resident anonymous pages are cheap to read and change quickly, so every reading has them. Its swapped
//! pages, its sockets and kernel memory, and the memory that other processes and files use in the same cgroup or
//! machine are read less often.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::address_space::{addressable_bytes_max, addressable_free_bytes};
use super::cgroup::{Cgroup, ReadFile};
use super::linux::{is_native, proc_text};
use super::memory::{Pool, kilobytes_field};
use super::resident::anonymous_bytes_in;

/// How often the limit is read again, since a container's limit can change while it runs.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the figures in `Beside` are read again. They cost more to read than the resident size.
const BESIDE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct MemoryGauge {
    /// `memory-limit`; 0 if it is not set.
    set_bytes: u64,
    /// `/proc/self/statm`. It is kept open, so that a node without spare file descriptors can still measure.
    statm: Option<File>,
    bounds: Bounds,
    beside: Beside,
    bounds_read: Instant,
    beside_due: Instant,
}

/// An optional figure is `None` where the system does not say.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GaugeReading {
    pub limit_bytes: Option<u64>,
    /// This process's own part of the charge.
    pub own_bytes: Option<u64>,
    pub taken: Taken,
}

/// The part of the limit that this process cannot have, because others use it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Taken {
    /// The memory of other processes and files in this process's cgroup. The kernel kills a process when they all fill
    /// the limit together.
    pub in_cgroup_bytes: u64,
    /// The part that the rest of the machine has taken. This is an estimate, and the kernel may find more memory if it
    /// must.
    pub on_machine_bytes: u64,
}

#[derive(Debug)]
struct Bounds {
    limit_bytes: Option<u64>,
    /// The cgroup or machine in which the memory of other processes is measured.
    pool: Option<Pool>,
}

/// The memory that counts against the limit in addition to the process's resident anonymous pages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Beside {
    own_bytes: u64,
    taken: Taken,
}

impl MemoryGauge {
    /// The limit is the lower of `set_bytes` and the system's limit. A `set_bytes` of 0 is ignored.
    pub fn new(set_bytes: u64) -> Self {
        let bounds = Bounds::new(set_bytes, Pool::find(), &proc_text);
        let now = Instant::now();
        let statm = File::open("/proc/self/statm").ok().filter(|_| is_native());
        Self { set_bytes, statm, bounds, beside: Beside::default(), bounds_read: now, beside_due: now }
    }

    /// The limit, if the buffers of sockets count against it.
    pub fn limit_on_sockets(&self) -> Option<u64> {
        let are_charged = matches!(&self.bounds.pool, Some(Pool::Cgroup(cgroup)) if cgroup.is_version_2);
        self.bounds.limit_bytes.filter(|_| are_charged)
    }

    pub(crate) fn read(&mut self) -> GaugeReading {
        let now = Instant::now();
        // Outside Linux the limit never changes, and reading it starts a program.
        if self.statm.is_some() && now >= self.bounds_read + LIMIT_INTERVAL {
            if let Some(pool) = Pool::find() {
                self.bounds = Bounds::new(self.set_bytes, Some(pool), &proc_text);
            }
            self.bounds_read = now;
        }
        if now >= self.beside_due {
            let beside = self.bounds.beside(&|| self.resident_bytes(), &proc_text);
            self.beside = beside.unwrap_or(self.beside);
            self.beside_due = now + BESIDE_INTERVAL;
        }
        let limit_bytes = self.bounds.limit_bytes;
        let own_bytes = self.measure(|statm| {
            // § What the address space has no room for counts as used, even if it is not resident.
            let addressed_bytes =
                addressable_free_bytes(statm).zip(limit_bytes).map(|(free, all)| all.saturating_sub(free));
            (anonymous_bytes_in(statm) + self.beside.own_bytes).max(addressed_bytes.unwrap_or(0))
        });
        GaugeReading { limit_bytes, own_bytes, taken: self.beside.taken }
    }

    fn resident_bytes(&self) -> Option<u64> {
        self.measure(anonymous_bytes_in)
    }

    fn measure(&self, bytes_in: impl FnOnce(&str) -> u64) -> Option<u64> {
        let mut text = [0; 160];
        let length = self.statm.as_ref()?.read_at(&mut text, 0).ok()?;
        Some(bytes_in(str::from_utf8(&text[..length]).ok()?))
    }
}

impl Taken {
    pub fn bytes(self) -> u64 {
        self.in_cgroup_bytes + self.on_machine_bytes
    }
}

impl Bounds {
    fn new(set_bytes: u64, pool: Option<Pool>, read: ReadFile<'_>) -> Self {
        let limits =
            [(set_bytes > 0).then_some(set_bytes), pool.as_ref().map(Pool::bytes_max), addressable_bytes_max()];
        let pool = match pool {
            // With a `memory-limit` below the machine's memory, the operator vouches for that share, so the rest of the
            // machine is not watched. The setting may stand for a limit that a container cannot see.
            Some(Pool::Machine { total_bytes }) if (1..total_bytes).contains(&set_bytes) => {
                Cgroup::of_container(read).map(Pool::Cgroup)
            }
            pool => pool,
        };
        Self { limit_bytes: limits.into_iter().flatten().min(), pool }
    }

    /// `None` if a figure cannot be read now.
    fn beside(&self, resident: &dyn Fn() -> Option<u64>, read: ReadFile<'_>) -> Option<Beside> {
        let limit_bytes = self.limit_bytes?;
        let before_bytes = resident()?;
        // The process's size may change while its pool is read, and the difference must not be mistaken for the memory
        // of other processes.
        let resident = || Some(resident()?.max(before_bytes));
        let swapped_bytes = kilobytes_field(&read("/proc/self/status"), "VmSwap:").unwrap_or(0);
        let mut beside = Beside { own_bytes: swapped_bytes, taken: Taken::default() };
        match &self.pool {
            None => (),
            Some(machine @ Pool::Machine { .. }) => {
                beside.taken.on_machine_bytes = limit_bytes.saturating_sub(machine.free_bytes(read)? + resident()?);
            }
            Some(Pool::Cgroup(cgroup)) => {
                let charge = cgroup.charge(read)?;
                let anonymous_bytes = resident()? + swapped_bytes;
                // A lower limit of another kind is this process's share of the cgroup. The rest is for the others.
                let rest_bytes = cgroup.limit_bytes - limit_bytes;
                // The kernel does not say which process owns socket and kernel memory, so each process is assigned a
                // part in proportion to its size.
                let common_bytes = charge.socket_bytes + if rest_bytes == 0 { charge.kernel_bytes } else { 0 };
                let part = anonymous_bytes as f64 / charge.anonymous_bytes.max(anonymous_bytes).max(1) as f64;
                let part_bytes = (common_bytes as f64 * part) as u64;
                beside.own_bytes += part_bytes;
                beside.taken.in_cgroup_bytes =
                    charge.bytes().saturating_sub(anonymous_bytes + part_bytes).saturating_sub(rest_bytes);
            }
        }
        Some(beside)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::cgroup::tests::machine;

    const MB: u64 = 1 << 20;

    #[test]
    fn the_process_and_the_others_are_told_apart() {
        // The process has 90 MiB resident and 10 swapped. All figures are in MiB.
        for (case, set, cgroup_max, [anon, shmem, sock], [limit, own, in_cgroup, on_machine]) in [
            ("alone", 0, Some(256), [90, 0, 20], [256, 30, 0, 0]),
            ("a neighbour of the same size", 0, Some(256), [190, 0, 20], [256, 20, 110, 0]),
            ("files on tmpfs", 0, Some(256), [90, 70, 0], [256, 10, 70, 0]),
            ("a share beside neighbours that keep to the rest", 128, Some(256), [190, 0, 0], [128, 10, 0, 0]),
            ("a share beside neighbours that do not", 200, Some(256), [190, 0, 0], [200, 10, 44, 0]),
            ("a container under a hidden limit", 256, None, [90, 70, 20], [256, 30, 0, 0]),
            ("no limit", 0, None, [90, 0, 20], [8192, 10, 0, 8192 - (2048 - 256) - 90]),
        ] {
            let stat = format!("anon {}\nshmem {}\nsock {}", anon * MB, shmem * MB, sock * MB);
            let max = cgroup_max.map_or("max".to_owned(), |mib: u64| (mib * MB).to_string());
            let files = [("/memory.max", &max[..]), ("/memory.stat", &stat[..]), ("/memory.swap.current", "10485760")];
            let host = machine("0::/\n", &files);
            let read = |path: &str| if path == "/proc/self/status" { "VmSwap: 10240 kB".into() } else { host(path) };
            let bounds = Bounds::new(set * MB, Pool::read(&read), &read);
            let Beside { own_bytes, taken } = bounds.beside(&|| Some(90 * MB), &read).unwrap();
            let found = [bounds.limit_bytes.unwrap(), own_bytes, taken.in_cgroup_bytes, taken.on_machine_bytes];
            assert_eq!(found.map(|bytes| bytes / MB), [limit, own, in_cgroup, on_machine], "{case}");
        }
    }
}
