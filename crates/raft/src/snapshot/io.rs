//! The snapshot file: checksummed blocks between a magic and an end mark.
//!
//! ```text
//! file:  "KVSNAP" | version, two digits | part ...
//! part:  block ... | end
//! block: length u32 (not 0) | crc32 of the bytes u32 | bytes
//! end:   0 u32 | number of blocks u32
//! ```
//! Integers are little-endian. The first block is the postcard header of `group/state_machine/snapshot.rs` or
//! `group/replica/meta.rs`, and those files define the other blocks too. A file received from another node may have
//! further parts, which hold log entries. A damaged or truncated file never causes a panic. It gives an error with the
//! path, the offset and advice.
//!
//! § The version is the cluster's feature level when the file was finished, so release 0.1 can read every snapshot that
//! is written before the level rises. All versions have this layout; version N may hold data of feature level N.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use kvorum_runtime::clock::Boottime;
use kvorum_topology::FIRST_LEVEL;

use crate::disk::JOIN_OR_SALVAGE;
use crate::level::{known_level, newer_format, version_in_magic};
use crate::log::{Disk, DiskFile};

const NAME: &[u8; 6] = b"KVSNAP";
/// The magic that a file starts with until `SnapshotWriter::finish` sets the version.
const MAGIC: &[u8; 8] = b"KVSNAP01";
/// A block holds at most one large value and its key: 512 MB plus slack.
pub const BLOCK_BYTES_MAX: u32 = 600 * 1024 * 1024;
const BUFFER_BYTES: usize = 256 * 1024;

/// Limit on a snapshot's unsynced bytes in the page cache. The log's next sync, and so every client, waits for whatever
/// the disk has been given at once: half a second for 100 MB.
const UNSYNCED_BYTES_MAX: u64 = 256 * 1024;
/// § After a sync that has taken this long, the next one follows only after `SLOW_UNSYNCED_BYTES_MAX`. On a disk whose
/// every sync takes seconds, a snapshot would otherwise take hours to write, and its sender would give up.
const SLOW_SYNC: Duration = Duration::from_secs(1);
const SLOW_UNSYNCED_BYTES_MAX: u64 = 16 << 20;

/// Reads or writes a file sequentially. What is written is synced in steps.
pub(crate) struct Stream {
    pub file: Arc<dyn DiskFile>,
    offset: u64,
    /// The offset at which the next sync is due.
    sync_offset: u64,
}

impl Stream {
    pub fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, offset: 0, sync_offset: UNSYNCED_BYTES_MAX }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let step = &bytes[..bytes.len().min(UNSYNCED_BYTES_MAX as usize)];
        self.file.write_at(step, self.offset)?;
        self.offset += step.len() as u64;
        if self.offset >= self.sync_offset {
            let began = Boottime::now();
            self.file.sync()?;
            let is_slow = Boottime::now().saturating_since(began) >= SLOW_SYNC;
            let step_bytes = if is_slow { SLOW_UNSYNCED_BYTES_MAX } else { UNSYNCED_BYTES_MAX };
            self.sync_offset = self.offset / UNSYNCED_BYTES_MAX * UNSYNCED_BYTES_MAX + step_bytes;
        }
        Ok(step.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(bytes, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

pub struct SnapshotWriter {
    file: BufWriter<Stream>,
    bytes: u64,
    blocks: u32,
}

impl SnapshotWriter {
    pub fn create(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, Stream::new(disk.create(path)?));
        file.write_all(MAGIC)?;
        Ok(Self { file, bytes: MAGIC.len() as u64, blocks: 0 })
    }

    /// Writes a block. An empty block is skipped, because a length of zero is the end mark.
    pub fn block(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let length = u32::try_from(bytes.len()).ok().filter(|length| *length <= BLOCK_BYTES_MAX);
        let length = length.ok_or_else(|| io::Error::other("a snapshot block is too large"))?;
        self.file.write_all(&length.to_le_bytes())?;
        self.file.write_all(&crc32fast::hash(bytes).to_le_bytes())?;
        self.file.write_all(bytes)?;
        self.blocks += 1;
        self.bytes += 8 + u64::from(length);
        Ok(())
    }

    /// Writes the end mark and the version, fsyncs, and returns the file's length. § `level` must be read after the
    /// last block was captured, because the level can rise while a snapshot is being written.
    pub fn finish(mut self, level: u16) -> io::Result<u64> {
        self.file.write_all(&0u32.to_le_bytes())?;
        self.file.write_all(&self.blocks.to_le_bytes())?;
        self.file.flush()?;
        let file = &self.file.get_ref().file;
        if level > FIRST_LEVEL {
            file.write_at(format!("{level:02}").as_bytes(), NAME.len() as u64)?;
        }
        file.sync()?;
        Ok(self.bytes + 8)
    }
}

/// Begins a snapshot in memory, at this feature level.
pub fn put_magic(out: &mut BytesMut, level: u16) {
    out.put_slice(NAME);
    out.put_slice(format!("{level:02}").as_bytes());
}

/// Adds one block to a part in memory.
pub fn put_block(out: &mut BytesMut, content: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_u64_le(0);
    content(out);
    let (head, content) = out[start..].split_at_mut(8);
    let length = u32::try_from(content.len()).ok().filter(|length| *length <= BLOCK_BYTES_MAX);
    head[..4].copy_from_slice(&length.expect("an entry is smaller than a peer's message").to_le_bytes());
    head[4..].copy_from_slice(&crc32fast::hash(content).to_le_bytes());
}

/// Ends an in-memory part that has `blocks` blocks.
pub fn put_end(out: &mut BytesMut, blocks: u32) {
    out.put_u32_le(0);
    out.put_u32_le(blocks);
}

pub struct SnapshotReader {
    file: BufReader<Box<dyn Read + Send>>,
    path: PathBuf,
    /// 0 if the source is no file.
    file_bytes: u64,
    offset: u64,
    blocks: u32,
    level: u16,
    /// What an operator can do about damage.
    advice: Option<&'static str>,
}

impl SnapshotReader {
    pub fn open(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        Self::of_file(disk.open(path).map_err(|error| unreadable(path, &error))?, path)
    }

    pub(super) fn of_file(file: Arc<dyn DiskFile>, path: &Path) -> io::Result<Self> {
        let file_bytes = file.length().map_err(|error| unreadable(path, &error))?;
        Ok(Self { file_bytes, ..Self::new(Box::new(Stream::new(file)), path)? })
    }

    /// `path` names the source in errors.
    pub(crate) fn new(source: Box<dyn Read + Send>, path: &Path) -> io::Result<Self> {
        Self::begin(source, path, Some(JOIN_OR_SALVAGE))
    }

    /// Like [`Self::new`], but errors do not advise a salvage.
    pub fn for_salvage(source: Box<dyn Read + Send>, path: &Path) -> io::Result<Self> {
        Self::begin(source, path, None)
    }

    fn begin(source: Box<dyn Read + Send>, path: &Path, advice: Option<&'static str>) -> io::Result<Self> {
        let file = BufReader::with_capacity(BUFFER_BYTES, source);
        let mut reader = Self { file, path: path.to_owned(), file_bytes: 0, offset: 0, blocks: 0, level: 0, advice };
        let version = version_in_magic(&reader.read_array::<8>()?, NAME).filter(|version| *version >= FIRST_LEVEL);
        reader.level = version.ok_or_else(|| reader.damaged("it does not start as a snapshot does"))?;
        if reader.level > known_level() {
            let text = newer_format(path, reader.level.into(), known_level().into());
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
        reader.offset = MAGIC.len() as u64;
        Ok(reader)
    }

    /// The feature level that the file was written at.
    pub fn level(&self) -> u16 {
        self.level
    }

    /// Reads the next block into `block`. Returns false at the end mark.
    pub fn next(&mut self, block: &mut Vec<u8>) -> io::Result<bool> {
        let length = u32::from_le_bytes(self.read_array()?);
        let crc = u32::from_le_bytes(self.read_array()?);
        if length == 0 {
            return if crc == self.blocks { Ok(false) } else { Err(self.damaged("its end mark counts other blocks")) };
        }
        if length > BLOCK_BYTES_MAX {
            return Err(self.damaged("a block is longer than any can be"));
        }
        block.clear();
        let read = (&mut self.file).take(u64::from(length)).read_to_end(block);
        let read = read.map_err(|error| unreadable(&self.path, &error))?;
        if read != length as usize || crc32fast::hash(block) != crc {
            return Err(self.damaged("a block does not match its checksum"));
        }
        self.offset += 8 + u64::from(length);
        self.blocks += 1;
        Ok(true)
    }

    /// Call this after an end mark. Returns whether another part follows.
    pub fn next_part(&mut self) -> io::Result<bool> {
        self.offset += 8;
        self.blocks = 0;
        let rest = self.file.fill_buf().map_err(|error| unreadable(&self.path, &error))?;
        Ok(!rest.is_empty())
    }

    /// 0 if that is unknown.
    pub fn unread_bytes(&self) -> u64 {
        self.file_bytes.saturating_sub(self.offset)
    }

    /// The bytes that are left for each byte that has been read; 0 if that is unknown.
    pub fn unread_ratio(&self) -> f64 {
        self.unread_bytes() as f64 / self.offset as f64
    }

    pub fn damaged(&self, what: &str) -> io::Error {
        let advice = self.advice.map(|advice| format!("; restore the file, or, {advice}")).unwrap_or_default();
        let text = format!("snapshot {} is damaged at byte {}: {what}{advice}", self.path.display(), self.offset);
        io::Error::new(io::ErrorKind::InvalidData, text)
    }

    fn read_array<const LENGTH: usize>(&mut self) -> io::Result<[u8; LENGTH]> {
        let mut bytes = [0; LENGTH];
        match self.file.read_exact(&mut bytes) {
            Ok(()) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.damaged("it is cut short")),
            Err(error) => Err(unreadable(&self.path, &error)),
        }
    }
}

/// Reads the file to its end. `InvalidData` if it is damaged.
pub fn verify(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let mut reader = SnapshotReader::open(disk, path)?;
    let mut block = Vec::new();
    loop {
        while reader.next(&mut block)? {}
        if !reader.next_part()? {
            return Ok(());
        }
    }
}

fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot read snapshot {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::RealDisk;

    fn write(path: &Path, blocks: &[&[u8]]) -> u64 {
        let mut writer = SnapshotWriter::create(&RealDisk, path).expect("creates");
        blocks.iter().for_each(|block| writer.block(block).expect("writes"));
        writer.finish(known_level()).expect("finishes")
    }

    fn read(path: &Path) -> io::Result<Vec<Vec<u8>>> {
        let mut reader = SnapshotReader::open(&RealDisk, path)?;
        let mut blocks = Vec::new();
        let mut block = Vec::new();
        while reader.next(&mut block)? {
            blocks.push(block.clone());
        }
        Ok(blocks)
    }

    #[test]
    fn blocks_come_back_in_order() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("s");
        let length = write(&path, &[b"one", b"", b"three"]);
        assert_eq!(std::fs::metadata(&path).expect("exists").len(), length);
        assert_eq!(read(&path).expect("reads"), [b"one".to_vec(), b"three".to_vec()]);
    }

    #[test]
    fn a_cut_or_flipped_byte_anywhere_is_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("s");
        write(&path, &[b"hello", b"world"]);
        let whole = std::fs::read(&path).expect("reads");
        let refused = |bytes: &[u8], context: &str| {
            std::fs::write(&path, bytes).expect("writes");
            let error = read(&path).expect_err(context).to_string();
            let start = format!("snapshot {} is damaged at byte ", path.display());
            assert!(error.starts_with(&start) && error.contains("restore the file, or, "), "{context}: {error}");
        };
        for cut in 0..whole.len() {
            refused(&whole[..cut], &format!("cut at {cut}"));
            let mut flipped = whole.clone();
            flipped[cut] ^= 0x40;
            refused(&flipped, &format!("flipped at {cut}"));
        }
    }
}
