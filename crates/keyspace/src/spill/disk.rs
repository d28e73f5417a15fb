//! The threads that read segments, and the thread that watches for a hung disk. They all run as long as the process.
//!
//! § A read that fails twice, has a wrong checksum or hangs stops the node. The node must not answer nil, skip an op or
//! finish a snapshot without the string. A hung write stops the node too, or its groups' writers would wait for ever.

use std::collections::VecDeque;
use std::fmt::{self, Display};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use kvorum_runtime::workers;
use parking_lot::{Condvar, Mutex};

use crate::spill::file::{AlignedBuffer, BLOCK_BYTES, Directory, SpillFile};
use crate::{Run, Segment, Urgency, Usage};

const READER_COUNT: usize = 16;
/// The writer's index in `SpillDisk::busy_seconds`.
pub(super) const WRITER: usize = READER_COUNT;
/// Background work occupies at most this many reader threads. It may always use one thread, even while clients' reads
/// are queued.
const BACKGROUND_COUNT_MAX: usize = 8;
/// The size of each reader thread's buffer, and so of the largest single read.
const READ_BYTES_MAX: usize = 128 << 10;
const STACK_BYTES: usize = 256 << 10;
/// The disk counts as hung, and the node stops, when a system call takes longer than this.
const BUSY_SECONDS_MAX: u64 = 10;

pub struct SpillDisk {
    pub directory: Directory,
    pub figures: DiskFigures,
    queue: Mutex<Queue>,
    queued: Condvar,
    /// For each thread: 0 while it is idle, and otherwise how many seconds its system call has lasted, counted from 1.
    busy_seconds: [AtomicU64; READER_COUNT + 1],
}

#[derive(Debug, Default)]
pub struct DiskFigures {
    pub file_bytes: AtomicU64,
    pub read_count: AtomicU64,
    /// The total duration of the reads, including their time in the queue.
    pub read_microseconds: AtomicU64,
    pub written_bytes: AtomicU64,
    /// The part of `written_bytes` that compaction has moved.
    pub compacted_bytes: AtomicU64,
    pub write_error_count: AtomicU64,
    pub stall_count: AtomicU64,
    /// Nothing spills, because a write has failed or the disk is full.
    pub is_stopped: AtomicBool,
}

pub(super) struct FileSegment {
    disk: Arc<SpillDisk>,
    /// `None` only while the segment is being dropped.
    file: Option<SpillFile>,
    pub usage: Usage,
    pub bytes: AtomicU64,
}

#[derive(Default)]
struct Queue {
    awaited: VecDeque<Work>,
    background: VecDeque<Work>,
    /// The number of reader threads that are doing background work.
    background_count: usize,
}

enum Work {
    Read(Arc<FileSegment>, Run, Instant),
    /// § A reader thread closes the file, because freeing its blocks can take long and its last stub may be dropped on
    /// a worker.
    Close(SpillFile),
}

impl SpillDisk {
    pub fn start(directory: Directory) -> io::Result<Arc<Self>> {
        let (figures, queue, queued, busy_seconds) = Default::default();
        let disk = Arc::new(Self { directory, figures, queue, queued, busy_seconds });
        for index in (0..=READER_COUNT).filter(|_| !disk.directory.is_simulated()) {
            let own = disk.clone();
            let run = move || if index < READER_COUNT { own.serve(index) } else { own.watch() };
            std::thread::Builder::new().name("kvorum-spill".to_owned()).stack_size(STACK_BYTES).spawn(run)?;
        }
        Ok(disk)
    }

    pub(super) fn watched<T>(&self, thread: usize, call: impl FnOnce() -> T) -> T {
        self.busy_seconds[thread].store(1, Relaxed);
        let result = call();
        self.busy_seconds[thread].store(0, Relaxed);
        result
    }

    fn submit(&self, work: Work, urgency: Urgency) {
        if self.directory.is_simulated() {
            return self.perform(work, 0, AlignedBuffer::new(BLOCK_BYTES).get());
        }
        match urgency {
            Urgency::Awaited => self.queue.lock().awaited.push_back(work),
            Urgency::Background => self.queue.lock().background.push_back(work),
        }
        self.queued.notify_one();
    }

    fn serve(&self, thread: usize) {
        let mut buffer = AlignedBuffer::new(READ_BYTES_MAX);
        let mut queue = self.queue.lock();
        loop {
            let count_max = if queue.awaited.is_empty() { BACKGROUND_COUNT_MAX } else { 1 };
            let is_background = !queue.background.is_empty() && queue.background_count < count_max;
            let next = if is_background { queue.background.pop_front() } else { queue.awaited.pop_front() };
            let Some(work) = next else {
                self.queued.wait(&mut queue);
                continue;
            };
            queue.background_count += usize::from(is_background);
            drop(queue);
            self.perform(work, thread, buffer.get());
            queue = self.queue.lock();
            queue.background_count -= usize::from(is_background);
        }
    }

    fn perform(&self, work: Work, thread: usize, buffer: &mut [u8]) {
        let (segment, mut run, began) = match work {
            Work::Read(segment, run, began) => (segment, run, began),
            Work::Close(file) => return drop(file),
        };
        let span = run.span();
        let sector_bytes = self.directory.sector_bytes;
        let step = buffer.len();
        let end = span.end.next_multiple_of(sector_bytes);
        for offset in (span.start - span.start % sector_bytes..end).step_by(step) {
            let bytes = &mut buffer[..step.min(end - offset)];
            let mut read = || self.watched(thread, || segment.file().read(bytes, offset));
            if let Err(error) = read().or_else(|_| read()) {
                self.stop(&format_args!("a read has failed twice: {error}"));
            }
            run.take_in(offset, bytes);
        }
        self.figures.read_count.fetch_add(1, Relaxed);
        self.figures.read_microseconds.fetch_add(began.elapsed().as_micros() as u64, Relaxed);
        if !run.finish() {
            self.stop(&"a value has a wrong checksum");
        }
    }

    /// Stops the node if a system call hangs. Time is counted in ticks, so that a pause of this process does not count
    /// against the disk.
    fn watch(&self) {
        loop {
            std::thread::sleep(Duration::from_secs(1));
            for seconds in &self.busy_seconds {
                let before = seconds.try_update(Relaxed, Relaxed, |seconds| (seconds > 0).then_some(seconds + 1));
                if before.is_ok_and(|seconds| seconds > BUSY_SECONDS_MAX) {
                    self.stop(&format_args!("it has not answered for {BUSY_SECONDS_MAX} seconds"));
                }
            }
        }
    }

    /// Ends the process at once, since an orderly shutdown could wait for the string that cannot be read. The log
    /// survives such an exit, as it does a crash.
    pub fn stop(&self, reason: &dyn Display) -> ! {
        let text = format!(
            "stopping, because the spill disk at {} is faulty: {reason}. Its files hold only copies: check the disk \
             or name another spill-dir, and start again",
            self.directory.path.display()
        );
        assert!(!self.directory.is_simulated(), "{text}");
        if tracing::dispatcher::has_been_set() {
            tracing::error!("{text}");
        } else {
            eprintln!("{text}");
        }
        std::process::exit(1)
    }
}

impl FileSegment {
    pub fn create(disk: &Arc<SpillDisk>) -> io::Result<Arc<Self>> {
        let file = Some(disk.watched(WRITER, || disk.directory.create())?);
        Ok(Arc::new(Self { disk: disk.clone(), file, usage: Usage::default(), bytes: AtomicU64::new(0) }))
    }

    pub fn file(&self) -> &SpillFile {
        self.file.as_ref().expect("the segment is not being dropped")
    }
}

impl Segment for FileSegment {
    fn usage(&self) -> &Usage {
        &self.usage
    }

    fn submit(self: Arc<Self>, run: Run) {
        let urgency = run.urgency;
        self.disk.submit(Work::Read(self.clone(), run, Instant::now()), urgency);
    }

    fn note_wait(&self) {
        debug_assert!(workers::current().is_none(), "a worker waits for the spill disk");
        self.disk.figures.stall_count.fetch_add(u64::from(workers::current().is_some()), Relaxed);
    }
}

impl Drop for FileSegment {
    fn drop(&mut self) {
        self.disk.figures.file_bytes.fetch_sub(self.bytes.load(Relaxed), Relaxed);
        self.file.take().into_iter().for_each(|file| self.disk.submit(Work::Close(file), Urgency::Background));
    }
}

impl fmt::Debug for FileSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileSegment({:?})", self.usage)
    }
}

impl fmt::Debug for SpillDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SpillDisk({})", self.directory.path.display())
    }
}
