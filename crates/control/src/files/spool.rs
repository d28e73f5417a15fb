//! A queue of bytes on disk, from one writer to one reader. Its files are unlinked at creation, and freed once they
//! have been read.
//!
//! § Only the disk limits its size. It leaves `disk-free-min` and a margin free, so that the log still has space for
//! the spooled data.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use kvorum_runtime::platform;
use parking_lot::{Condvar, Mutex};

pub const BUFFER_BYTES: usize = 256 << 10;
/// The least size at which a file counts as full.
const FILE_BYTES_MIN: u64 = 8 << 20;
/// If the queue's length divided by this exceeds `FILE_BYTES_MIN`, it is the size of the next file instead, so that
/// even a huge queue has few files.
const FILE_PART: u64 = 16;

pub struct Spool {
    directory: PathBuf,
    free_bytes_min: u64,
    queue: Mutex<Queue>,
    grown: Condvar,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Figures {
    pub written_bytes: u64,
    pub read_bytes: u64,
    pub committed_bytes: u64,
    /// The source's offset at `committed_bytes`; 0 within a snapshot.
    pub committed_offset: u64,
    pub is_closed: bool,
}

#[derive(Default)]
struct Queue {
    /// The files, oldest first, each with the queue position of its first byte.
    files: VecDeque<(u64, File)>,
    /// A write from this position on begins a new file.
    full_at: u64,
    figures: Figures,
}

impl Spool {
    pub fn new(directory: PathBuf, free_bytes_min: u64) -> Self {
        Self { directory, free_bytes_min, queue: Mutex::default(), grown: Condvar::new() }
    }

    pub fn figures(&self) -> Figures {
        self.queue.lock().figures
    }

    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let Queue { files, full_at, figures } = &mut *self.queue.lock();
        if figures.written_bytes >= *full_at {
            let file_bytes = FILE_BYTES_MIN.max((figures.written_bytes - figures.read_bytes) / FILE_PART);
            if platform::free_disk_bytes(&self.directory)? < self.free_bytes_min.saturating_add(4 * file_bytes) {
                return Err(io::Error::other("the data directory's disk has no space for what the source sends"));
            }
            files.push_back((figures.written_bytes, tempfile::tempfile_in(&self.directory)?));
            *full_at = figures.written_bytes + file_bytes;
        }
        let (start, file) = files.back().expect("the reader leaves the last file");
        file.write_all_at(bytes, figures.written_bytes - start)?;
        figures.written_bytes += bytes.len() as u64;
        self.grown.notify_one();
        Ok(())
    }

    pub fn note_committed(&self, bytes: u64, offset: Option<u64>) {
        let figures = &mut self.queue.lock().figures;
        (figures.committed_bytes, figures.committed_offset) = (bytes, offset.unwrap_or(0));
    }

    /// Reads bytes without removing them from the queue. They must come from a single `write`, so that they are in one
    /// file.
    pub(crate) fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        let queue = self.queue.lock();
        let (start, file) = queue.files.iter().rfind(|(start, _)| *start <= position).ok_or(io::ErrorKind::NotFound)?;
        file.read_exact_at(buffer, position - start)
    }

    /// Takes all bytes before `position` off the queue.
    pub(crate) fn release(&self, position: u64) {
        let Queue { files, figures, .. } = &mut *self.queue.lock();
        figures.read_bytes = position;
        while files.get(1).is_some_and(|(start, _)| *start <= position) {
            files.pop_front();
        }
    }

    /// Marks the end of the data. The writer or the reader may call this. The reader still gets all bytes that were
    /// written.
    pub fn close(&self) {
        self.queue.lock().figures.is_closed = true;
        self.grown.notify_one();
    }
}

impl Figures {
    pub fn is_drained(self) -> bool {
        self.read_bytes == self.written_bytes
    }
}

impl Read for &Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut queue = self.queue.lock();
        self.grown.wait_while(&mut queue, |queue| queue.figures.is_drained() && !queue.figures.is_closed);
        let Queue { files, figures, .. } = &mut *queue;
        if files.get(1).is_some_and(|(start, _)| *start == figures.read_bytes) {
            files.pop_front();
        }
        let Some((start, file)) = files.front() else { return Ok(0) };
        // Read only up to `written_bytes`: a failed write may have left extra bytes in the file.
        let wanted = (figures.written_bytes - figures.read_bytes).min(buffer.len() as u64) as usize;
        let count = file.read_at(&mut buffer[..wanted], figures.read_bytes - start)?;
        figures.read_bytes += count as u64;
        Ok(count)
    }
}
