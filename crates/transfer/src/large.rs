//! Loads a large value with many small commands.
//!
//! § Clients never see a part of the value. It is built under a temporary key in the same key slot, measured, and then
//! renamed. Commands such as RPUSH must not run twice, so after a lost reply the work starts again under a new
//! temporary key. That key expires by itself if the import is killed.

use kvorum_keyspace::rdb::file::StoredKey;
use kvorum_protocol::Frame;
use kvorum_protocol::slot::Spread;
use kvorum_runtime::random;

use super::check::Existing;
use super::dump::Dump;
use super::error::TransferError;
use super::rebuild::{Piece, rebuild};
use super::target::{Batch, Outcome, Target};

const ATTEMPTS_MAX: usize = 8;
const TEMPORARY_KEY_SECONDS: &[u8] = b"600";

pub enum Loaded {
    Written,
    Kept,
}

/// One attempt to build the value.
struct Draft<'a> {
    key: &'a StoredKey,
    temporary_key: &'a [u8],
    target: &'a mut Target,
    batch: Batch,
    has_begun: bool,
}

enum Setback {
    /// Another attempt may succeed.
    Interrupted,
    Failed(TransferError),
}

pub fn load_large(
    key: &StoredKey,
    dump: &Dump,
    existing: Existing,
    target: &mut Target,
) -> Result<Loaded, TransferError> {
    let mut setback = TransferError::LargeKey(key.name.clone());
    for attempt in 0..ATTEMPTS_MAX {
        if existing != Existing::Replace
            && target.call(key.database, &[b"EXISTS", &key.name])?.reply == Ok(Frame::Integer(1))
        {
            return Ok(if attempt == 0 { Loaded::Kept } else { Loaded::Written });
        }
        let now = target.time()?;
        let temporary_key = key_beside(&key.name, &target.spread);
        let mut draft = Draft { key, temporary_key: &temporary_key, target, batch: Batch::default(), has_begun: false };
        let built = if key.expire_at.is_some_and(|at| at <= now) {
            Ok(())
        } else {
            rebuild(key, &temporary_key, now, &mut |piece| draft.send(piece))
                .map_err(|error| dump.damaged(key, error))?
        };
        if !draft.has_begun {
            // As RESTORE does with a value that has expired on its way.
            if existing == Existing::Replace {
                target.call(key.database, &[b"UNLINK", &key.name])?;
            }
            return Ok(Loaded::Written);
        }
        let result = built.and_then(|()| draft.flush()).and_then(|()| draft.publish(existing));
        if !matches!(result, Ok(Loaded::Written) | Err(Setback::Failed(TransferError::Unavailable(_)))) {
            draft.target.call(key.database, &[b"UNLINK", draft.temporary_key])?;
        }
        match result {
            Ok(loaded) => return Ok(loaded),
            Err(Setback::Interrupted) => (),
            // An eviction, or commands that a redirection has reordered, can cause such an error once.
            Err(Setback::Failed(TransferError::KeyRefused { key, message })) if message.starts_with("ERR ") => {
                setback = TransferError::KeyRefused { key, message };
            }
            Err(Setback::Failed(error)) => return Err(error),
        }
    }
    Err(setback)
}

/// An unused key with the same key slot.
fn key_beside(key: &[u8], spread: &Spread) -> Vec<u8> {
    const NAME: &str = "kvorum-import:";
    let start = match spread.prefix_of(key) {
        // The prefix may open the hash tag.
        Some(prefix) => {
            if prefix.contains('{') {
                key
            } else {
                prefix.as_bytes()
            }
        }
        // No prefix begins with a star.
        None if spread.reaches(NAME.as_bytes()) => b"*",
        None => b"",
    };
    let key_slot = spread.key_slot_of(key);
    let unique = random::draw_u64();
    let mut keys = (0..u32::MAX).map(|tag| [start, format!("{NAME}{{{tag}}}:{unique:016x}").as_bytes()].concat());
    keys.find(|other| spread.key_slot_of(other) == key_slot).expect("every key slot has a number that hashes to it")
}

impl Draft<'_> {
    fn send(&mut self, piece: Piece<'_>) -> Result<(), Setback> {
        match piece {
            Piece::Measure(command, length) => self.flush().and_then(|()| self.measure(command, length)),
            // These have the same effect in any order. § Each brings its own EXPIRE, because any of them may create the
            // key: a stalled node can deliver one after the import has given that key up.
            Piece::Write(command @ (b"SADD" | b"HSET" | b"ZADD"), arguments) => {
                self.has_begun = true;
                let name = self.temporary_key;
                let words = [&[command, name], arguments].concat();
                self.batch.push_unordered(self.key.database, &[&words, &[b"EXPIRE", name, TEMPORARY_KEY_SECONDS]]);
                if self.batch.is_full() { self.flush() } else { Ok(()) }
            }
            Piece::Write(command, arguments) => {
                self.has_begun = true;
                self.queue(command, arguments)?;
                // § A redirection can reorder a batch. These small commands then fail or have the same effect. Other
                // commands are sent one at a time.
                if matches!(command, b"XADD" | b"HPEXPIREAT" | b"VADD") { Ok(()) } else { self.flush() }
            }
        }
    }

    /// § The temporary key may have been evicted and created again, without its first elements.
    fn measure(&mut self, command: &[u8], expected: usize) -> Result<(), Setback> {
        if self.call(command, &[])? == Frame::Integer(expected as i64) { Ok(()) } else { Err(Setback::Interrupted) }
    }

    fn publish(&mut self, existing: Existing) -> Result<Loaded, Setback> {
        let key = self.key;
        match key.expire_at {
            Some(at) => self.call(b"PEXPIREAT", &[at.as_ms().to_string().as_bytes()])?,
            None => self.call(b"PERSIST", &[])?,
        };
        let reply = self.call(if existing == Existing::Replace { b"RENAME" } else { b"RENAMENX" }, &[&key.name])?;
        Ok(if reply == Frame::Integer(0) { Loaded::Kept } else { Loaded::Written })
    }

    fn queue(&mut self, command: &[u8], arguments: &[&[u8]]) -> Result<(), Setback> {
        self.batch.push(self.key.database, &[&[command, self.temporary_key], arguments].concat());
        if self.batch.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Setback> {
        self.batch.push(self.key.database, &[b"EXPIRE", self.temporary_key, TEMPORARY_KEY_SECONDS]);
        let outcomes = self.target.run(&mut self.batch).map_err(Setback::Failed)?;
        outcomes.into_iter().try_for_each(|outcome| self.accept(outcome).map(drop))
    }

    fn call(&mut self, command: &[u8], arguments: &[&[u8]]) -> Result<Frame, Setback> {
        let words = [&[command, self.temporary_key], arguments].concat();
        let outcome = self.target.call(self.key.database, &words).map_err(Setback::Failed)?;
        self.accept(outcome)
    }

    fn accept(&self, outcome: Outcome) -> Result<Frame, Setback> {
        if outcome.is_repeat {
            return Err(Setback::Interrupted);
        }
        outcome
            .reply
            .map_err(|message| Setback::Failed(TransferError::KeyRefused { key: self.key.name.clone(), message }))
    }
}
