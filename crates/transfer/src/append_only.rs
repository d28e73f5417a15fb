//! Turns Redis's append-only file into an RDB file, which is then imported like any other.
//!
//! Its commands span key slots and must not see keys expire, so they are replayed in this process and not sent to the
//! cluster. That takes as much memory as the data did in Redis.
//!
//! From Redis 7 on, a directory holds a base file, incremental files, and a manifest with a line for each:
//! `file NAME seq NUMBER type b|i|h`, where `h` is a file that is about to be deleted. Any file may start with a
//! snapshot.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kvorum_command::{OpCode, Outline, op};
use kvorum_control::files::indexes_field;
use kvorum_group::replay_failure;
use kvorum_keyspace::rdb::file::{FileReader, IndexNames, Record, Version, file_head};
use kvorum_keyspace::{HashSecret, Keyspace, NOTHING_DUE, Position, SlotState};
use kvorum_protocol::slot::{KeySlot, Slot, SlotSet};
use kvorum_protocol::{Protocol, ReadLimits, Reply, RequestReader, Requests};
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::random;
use kvorum_topology::{LATEST_LEVEL, StoredIndexes};

use super::dump::Dump;
use super::error::TransferError;
use super::images::write_images;
use super::replay::{CommandReader, JsonDialect, LibraryStep, ReplayError, Sources, Writes};
use crate::client::progress;

const MANIFEST_BYTES_MAX: u64 = 1 << 20;

struct Replay {
    keyspace: Keyspace,
    libraries: Sources,
    indexes: StoredIndexes,
    unread_indexes: IndexNames,
    dialect: JsonDialect,
    op_count: u64,
    now: Timestamp,
}

/// The path itself if it is a manifest, or the only manifest in that directory.
pub fn find_manifest(path: &Path) -> Option<PathBuf> {
    let is_manifest = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.ends_with(".manifest") && !name.starts_with("temp-")
    };
    let Ok(entries) = path.read_dir() else { return Some(path.to_owned()).filter(is_manifest) };
    let mut manifests = entries.flatten().map(|entry| entry.path()).filter(is_manifest);
    manifests.next().filter(|_| manifests.next().is_none())
}

/// The files in the order of their replay. They are all opened now, since a rewrite by Redis deletes them.
pub fn open_listed(manifest: &Path) -> Result<Vec<(String, File)>, TransferError> {
    let mut text = String::new();
    let damaged = || TransferError::Manifest(manifest.to_owned());
    let read = File::open(manifest).and_then(|file| file.take(MANIFEST_BYTES_MAX).read_to_string(&mut text));
    let bytes = read.map_err(TransferError::of_file(manifest))? as u64;
    let mut files = Vec::new();
    for line in text.split_inclusive('\n').filter(|line| !line.starts_with('#')) {
        let (name, kind) = parse_line(line.as_bytes()).ok_or_else(damaged)?;
        let place = match kind.as_str() {
            "b" => 0,
            "i" => files.len(),
            "h" => continue,
            _ => return Err(damaged()),
        };
        let path = manifest.with_file_name(name);
        files.insert(place, (path.display().to_string(), File::open(&path).map_err(TransferError::of_file(&path))?));
    }
    if files.is_empty() || bytes == MANIFEST_BYTES_MAX { Err(damaged()) } else { Ok(files) }
}

/// A file's name and type. The words are quoted as in an inline command.
fn parse_line(line: &[u8]) -> Option<(String, String)> {
    let mut parsed = Requests::default();
    RequestReader::new(ReadLimits::default()).decode(line, &mut parsed).ok().filter(|_| parsed.len() == 1)?;
    let words: Vec<_> = parsed.get(0, line).iter().map(String::from_utf8_lossy).collect();
    let value = |name| words.as_chunks::<2>().0.iter().find(|pair| pair[0] == name).map(|pair| pair[1].to_string());
    value("file").filter(|name| !name.contains('/')).zip(value("type"))
}

/// § As in Redis, only the last file may end in a part of a command or transaction, which was never acknowledged.
pub fn replay_to_dump(name: String, files: &[(String, File)], temp_dir: &Path) -> Result<Dump, TransferError> {
    let keyspace = Keyspace::new(HashSecret(std::array::from_fn(|_| random::draw_u64())));
    Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
    keyspace.set_expiry_suspended(true);
    let mut replay = Replay {
        keyspace,
        libraries: Sources::new(),
        indexes: StoredIndexes::default(),
        unread_indexes: IndexNames::default(),
        dialect: JsonDialect::default(),
        op_count: 0,
        now: Timestamp::wall_now(),
    };
    let mut is_cut_off = false;
    for (index, (name, file)) in files.iter().enumerate() {
        match replay.read_file(name, file) {
            Err(ReplayError::CutOff) if index + 1 == files.len() => is_cut_off = true,
            Err(ReplayError::Damaged { offset })
                if index + 1 == files.len() && has_zeroed_tail(file, offset).unwrap_or(false) =>
            {
                return Err(TransferError::ZeroedTail { name: name.clone(), sound_bytes: offset });
            }
            result => result.map_err(|source| TransferError::Replay { name: name.clone(), source })?,
        }
    }
    let unread_indexes = std::mem::take(&mut replay.unread_indexes);
    let file = tempfile::tempfile_in(temp_dir).and_then(|file| replay.save(file));
    Ok(Dump {
        name,
        file: file.map_err(TransferError::of_file(temp_dir))?,
        only_database: None,
        is_cut_off,
        unread_indexes,
    })
}

/// Whether only zero bytes follow `offset`, or the start of one command or transaction and then zero bytes. A file
/// system leaves them when it has stored a file's new size, but not its new contents.
fn has_zeroed_tail(mut file: &File, offset: u64) -> io::Result<bool> {
    let mut end = file.metadata()?.len();
    let mut block = [0; 4096];
    while end > offset {
        let start = end.saturating_sub(block.len() as u64).max(offset);
        let block = &mut block[..(end - start) as usize];
        file.read_exact_at(block, start)?;
        if let Some(last) = block.iter().rposition(|byte| *byte != 0) {
            file.seek(SeekFrom::Start(offset))?;
            let rest = BufReader::new(file.take(start + last as u64 + 1 - offset));
            return Ok(matches!(CommandReader::new(rest).advance(), Err(ReplayError::CutOff)));
        }
        end = start;
    }
    Ok(true)
}

impl Replay {
    fn read_file(&mut self, name: &str, mut file: &File) -> Result<(), ReplayError> {
        file.rewind()?;
        let bar = progress::bar(Some(file.metadata()?.len())).with_message(format!("replaying {name}"));
        let mut source = BufReader::new(bar.wrap_read(file));
        let has_snapshot = matches!(source.fill_buf()?.first(), Some(b'R' | b'V'));
        let snapshot_bytes = if has_snapshot { self.read_snapshot(FileReader::new(&mut source)?)? } else { 0 };
        let mut reader = CommandReader::new(source);
        let mut writes = Writes::new(LATEST_LEVEL);
        writes.dialect = self.dialect;
        // Errors then name a place in the file.
        reader.offset = snapshot_bytes;
        while reader.advance()? {
            writes.add_unit(reader.unit(), self.now)?;
            self.apply(&mut writes)?;
        }
        Ok(())
    }

    /// Returns the size of the snapshot.
    fn read_snapshot(&mut self, mut reader: FileReader<impl Read>) -> Result<u64, ReplayError> {
        let mut writes = Writes::new(LATEST_LEVEL);
        while let Some(record) = reader.next_record()? {
            match record {
                Record::Key(key) => writes.add_key(&key, |writes| self.apply(writes))?,
                Record::ForeignKey { name, type_name, .. } => {
                    return Err(ReplayError::ForeignKey { key: name, type_name });
                }
                Record::Library(source) => LibraryStep::Put(source).apply(&mut self.libraries)?,
                Record::Field { name, value } => self.dialect.note_field(&name, &value),
                Record::SearchIndexes(found) => self.unread_indexes = found,
                Record::ModuleState(_) => (),
            }
        }
        self.apply(&mut writes).map(|()| reader.offset())
    }

    fn apply(&mut self, writes: &mut Writes) -> Result<(), ReplayError> {
        let Writes { ops, library_steps, index_steps, .. } = writes.take();
        let keyspace = &self.keyspace;
        let mut ops = ops.freeze();
        while let Some(op) = op::decode(&mut ops).expect("a plan wrote it") {
            self.op_count += 1;
            let position = Position { index: self.op_count, op: 0 };
            let mut reply = Reply::new(Protocol::Resp2);
            match op.code {
                OpCode::FLUSH => KeySlot::all().for_each(|slot| keyspace.flush_database(slot, op.database, position)),
                OpCode::FLUSH_ALL => KeySlot::all().for_each(|slot| keyspace.flush(slot, position)),
                _ => drop(op::apply(&op, position, self.now, keyspace, &mut reply)),
            }
            if let Some(message) = replay_failure(&reply) {
                return Err(ReplayError::Failed { command: Outline::of(&op).shown(), message });
            }
        }
        for step in index_steps {
            let result = step.edit(&self.indexes).map_or(Ok(()), |edit| self.indexes.try_edit(&edit));
            result.map_err(|_| ReplayError::failed("ft.create", "a cluster cannot hold that many definitions"))?;
        }
        library_steps.into_iter().try_for_each(|step| step.apply(&mut self.libraries))
    }

    fn save(self, file: File) -> io::Result<File> {
        let fields = indexes_field(&self.indexes);
        let head = file_head(
            Version::REDIS_8_8,
            fields.as_slice(),
            &self.libraries.values().map(Vec::as_slice).collect::<Vec<_>>(),
        );
        write_images(&head, vec![self.keyspace.image(SlotSet::ALL, Moment::at_wall(NOTHING_DUE))], file)
            .map(|(file, _)| file)
    }
}
