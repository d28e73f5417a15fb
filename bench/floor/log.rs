//! One file that is filled beforehand and then overwritten in a ring, with `O_DIRECT` and `fdatasync`.
//!
//! The event loop writes light entries itself, which saves two hand-overs. Heavy ones go to a thread, so that the next
//! ones are received meanwhile.

use std::fs::File;
use std::io::{self, PipeReader, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use rustix::fs::{OFlags, fcntl_setfl};

use crate::entry;

const BLOCK_BYTES: usize = 4096;
const FILLED_AT_ONCE: usize = 1 << 20;

pub struct Log {
    /// `None` while the thread has it.
    disk: Option<Disk>,
    next: Blocks,
    is_next_heavy: bool,
    appended_count: u64,
    /// How many entries are on the disk.
    pub synced_count: u64,
    /// Readable when [`Self::take_back`] is due.
    pub signal: PipeReader,
    thread: (SyncSender<Disk>, Receiver<io::Result<Disk>>),
}

/// The file, and the write that is under way.
struct Disk {
    file: File,
    file_bytes: u64,
    offset: u64,
    blocks: Blocks,
    entry_count: u64,
}

/// Bytes that begin at a block's boundary in memory.
#[derive(Default)]
struct Blocks {
    bytes: Vec<u8>,
    start: usize,
}

impl Log {
    pub fn create(path: &Path, file_bytes: u64) -> io::Result<Self> {
        let file = File::create_new(path)?;
        if let Err(error) = fcntl_setfl(&file, OFlags::DIRECT) {
            eprintln!("no O_DIRECT for {}, so writes pass through the page cache: {error}", path.display());
        }
        let mut disk = Disk { file, file_bytes, offset: 0, blocks: Blocks::default(), entry_count: 0 };
        while disk.offset + FILLED_AT_ONCE as u64 <= file_bytes {
            disk.blocks.push(&vec![0; FILLED_AT_ONCE]);
            disk = disk.write()?;
        }
        let (lender, lent) = sync_channel::<Disk>(1);
        let (returner, returned) = sync_channel(1);
        let (signal, mut bell) = io::pipe()?;
        std::thread::spawn(move || {
            lent.iter().all(|disk| returner.send(disk.write()).is_ok() && bell.write_all(&[0]).is_ok())
        });
        let next = Blocks::default();
        let thread = (lender, returned);
        Ok(Self { disk: Some(disk), next, is_next_heavy: false, appended_count: 0, synced_count: 0, signal, thread })
    }

    pub fn append(&mut self, entry: &[u8]) {
        self.next.push(entry);
        self.next.push(&crc32fast::hash(entry).to_le_bytes());
        self.is_next_heavy |= entry::is_heavy(entry);
        self.appended_count += 1;
    }

    /// Syncs what was appended, or has the thread begin with that.
    pub fn flush(&mut self) -> io::Result<()> {
        let Some(mut disk) = self.disk.take_if(|disk| disk.entry_count < self.appended_count) else { return Ok(()) };
        std::mem::swap(&mut disk.blocks, &mut self.next);
        disk.entry_count = self.appended_count;
        if std::mem::take(&mut self.is_next_heavy) {
            return self.thread.0.send(disk).map_err(io::Error::other);
        }
        self.synced_count = self.disk.insert(disk.write()?).entry_count;
        Ok(())
    }

    /// Ends the thread's write.
    pub fn take_back(&mut self) -> io::Result<()> {
        self.signal.read_exact(&mut [0])?;
        self.synced_count = self.disk.insert(self.thread.1.recv().map_err(io::Error::other)??).entry_count;
        Ok(())
    }
}

impl Disk {
    fn write(mut self) -> io::Result<Self> {
        let Blocks { bytes, start } = &mut self.blocks;
        let length = (bytes.len() - *start).next_multiple_of(BLOCK_BYTES);
        bytes.resize(*start + length, 0);
        if self.offset + length as u64 > self.file_bytes {
            self.offset = 0;
        }
        self.file.write_all_at(&bytes[*start..], self.offset)?;
        self.file.sync_data()?;
        self.offset += length as u64;
        bytes.truncate(*start);
        Ok(self)
    }
}

impl Blocks {
    /// Leaves room for the padding, so that the bytes do not move when it is added.
    fn push(&mut self, more: &[u8]) {
        let needed = self.bytes.len() + more.len() + BLOCK_BYTES;
        if needed > self.bytes.capacity() {
            let mut bytes = Vec::<u8>::with_capacity(2 * needed);
            let start = bytes.as_ptr().align_offset(BLOCK_BYTES);
            bytes.resize(start, 0);
            bytes.extend_from_slice(&self.bytes[self.start..]);
            *self = Self { bytes, start };
        }
        self.bytes.extend_from_slice(more);
    }
}
