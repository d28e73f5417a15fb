//! The second pass of an import, which writes the function libraries and then the keys.
//!
//! § A key is written by one SET or RESTORE with an absolute expiry, which is safe to repeat after a failover.

use std::sync::mpsc::{SyncSender, sync_channel};

use kvorum_command::{dump_libraries, open_libraries};
use kvorum_keyspace::rdb::file::{Record, StoredKey};
use kvorum_protocol::{FRAME_BYTES_MAX, Frame, IntegerText};
use kvorum_topology::LIBRARY_COUNT_MAX;

use super::check::{Existing, Findings};
use super::dump::Dump;
use super::error::TransferError;
use super::large::{Loaded, load_large};
use super::target::{Batch, Outcome, Target};
use super::time_series::needs_pieces;

/// A longer string is sent as the dump has it, which is often compressed.
const SET_BYTES_MAX: u64 = 512;

/// What the thread that reads the dump hands to the one that sends it.
enum Portion {
    Small(Batch),
    Large(StoredKey),
}

/// Numbers of keys.
#[derive(Debug, Default)]
pub struct Tally {
    pub written: u64,
    pub kept: u64,
}

/// Returns how many libraries were written. A library that the cluster has with the same source is left alone.
pub fn load_libraries(findings: &Findings, existing: Existing, target: &mut Target) -> Result<usize, TransferError> {
    let missing = missing_libraries(findings.libraries.iter().map(Vec::as_slice).collect(), target)?;
    // One FUNCTION RESTORE writes all of its libraries or none.
    let (policy, at_once): (&[u8], _) = match existing {
        Existing::Refuse => (b"APPEND", LIBRARY_COUNT_MAX),
        Existing::Keep => (b"APPEND", 1),
        Existing::Replace => (b"REPLACE", LIBRARY_COUNT_MAX),
    };
    let mut written = 0;
    for sources in missing.chunks(at_once) {
        let payload = dump_libraries(sources.iter().copied());
        match (target.call(0, &[b"FUNCTION", b"RESTORE", &payload, policy])?.reply, existing) {
            (Ok(_), _) => written += sources.len(),
            // An attempt whose reply was lost has written them.
            (Err(_), _) if missing_libraries(sources.to_vec(), target)?.is_empty() => written += sources.len(),
            (Err(message), Existing::Keep) if message.ends_with("already exists") => (),
            (Err(message), Existing::Refuse) if message.ends_with("already exists") => {
                return Err(TransferError::LibraryExists(message));
            }
            (Err(message), _) => return Err(TransferError::LibrariesRefused(message)),
        }
    }
    Ok(written)
}

pub fn load_keys(
    dump: &Dump,
    findings: &Findings,
    existing: Existing,
    target: &mut Target,
    tally: &mut Tally,
) -> Result<(), TransferError> {
    std::thread::scope(|scope| {
        let (sender, portions) = sync_channel(0);
        let allows_set = !target.has_named_user;
        let reading = scope.spawn(move || read_portions(dump, findings, (existing, allows_set), &sender));
        for portion in portions {
            match portion {
                Portion::Small(mut batch) => tally.add(target.run(&mut batch)?)?,
                Portion::Large(key) => match load_large(&key, dump, existing, target)? {
                    Loaded::Written => tally.written += 1,
                    Loaded::Kept => tally.kept += 1,
                },
            }
        }
        reading.join().expect("reading does not panic")
    })
}

/// Prepares the next portion while the cluster stores the last one.
fn read_portions(
    dump: &Dump,
    findings: &Findings,
    (existing, allows_set): (Existing, bool),
    sender: &SyncSender<Portion>,
) -> Result<(), TransferError> {
    // Nobody sees this error, because the receiver has left with its own.
    let send = |portion| {
        sender
            .send(portion)
            .map_err(|_| TransferError::of_file(dump.name.as_ref())(std::io::ErrorKind::BrokenPipe.into()))
    };
    let mut batch = Batch::default();
    dump.read("importing", |record| {
        let Record::Key(key) = record else { return Ok(()) };
        if !findings.admits(&key) {
            return Ok(());
        }
        if needs_pieces(&key) {
            return send(Portion::Large(key));
        }
        let string = (allows_set && key.expanded_bytes <= SET_BYTES_MAX).then(|| key.string()).flatten();
        push_key(&key, string.as_deref(), existing, &mut batch);
        if batch.is_full() { send(Portion::Small(std::mem::take(&mut batch))) } else { Ok(()) }
    })?;
    send(Portion::Small(batch))
}

/// A SET takes the cluster about a third less time than a RESTORE.
fn push_key(key: &StoredKey, string: Option<&[u8]>, existing: Existing, batch: &mut Batch) {
    let at = IntegerText::new(key.expire_at.map_or(0, |at| at.as_ms()));
    let replaces = existing == Existing::Replace;
    let mut push =
        |words: &[&[u8]], has_last: bool| batch.push(key.database, &words[..words.len() - usize::from(!has_last)]);
    match (string, key.expire_at) {
        (Some(string), None) => push(&[b"SET", &key.name, string, b"NX"], !replaces),
        (Some(string), Some(_)) => push(&[b"SET", &key.name, string, b"PXAT", at.as_bytes(), b"NX"], !replaces),
        (None, _) => push(&[b"RESTORE", &key.name, at.as_bytes(), &key.payload(), b"ABSTTL", b"REPLACE"], replaces),
    }
}

impl Tally {
    /// Counts all outcomes, and then fails with the first refusal.
    fn add(&mut self, outcomes: Vec<Outcome>) -> Result<(), TransferError> {
        let mut refusal = None;
        for Outcome { key, reply, is_repeat, .. } in outcomes {
            match reply {
                Err(message) if !message.starts_with("BUSYKEY ") => {
                    refusal.get_or_insert(TransferError::KeyRefused { key, message });
                }
                Ok(Frame::Null) | Err(_) if !is_repeat => self.kept += 1,
                // A repeat usually finds the key that its first attempt wrote.
                Ok(_) | Err(_) => self.written += 1,
            }
        }
        refusal.map_or(Ok(()), Err)
    }
}

fn missing_libraries<'a>(mut sources: Vec<&'a [u8]>, target: &mut Target) -> Result<Vec<&'a [u8]>, TransferError> {
    if !sources.is_empty()
        && let Ok(Frame::Bulk(payload)) = target.call(0, &[b"FUNCTION", b"DUMP"])?.reply
        && let Ok(present) = open_libraries(&payload, FRAME_BYTES_MAX, LIBRARY_COUNT_MAX)
    {
        sources.retain(|source| !present.iter().any(|other| other == source));
    }
    Ok(sources)
}
