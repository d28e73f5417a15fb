//! The scripts that EVALSHA can name. Scripts from SCRIPT LOAD stay until a flush; those from EVAL are evicted, the
//! least recently used first.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::ScriptError;
use crate::program::{Script, Sha};

/// Bytes of all cached scripts, each counted as its source and `ENTRY_BYTES`.
pub const CACHE_BYTES_MAX: usize = 128 << 20;
/// Scripts that only EVAL has sent.
pub const EVAL_SCRIPTS_MAX: usize = 1000;
/// An estimate of what a cached script takes besides its source.
const ENTRY_BYTES: usize = 256;

/// The command that sent a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    Eval,
    ScriptLoad,
}

#[derive(Default)]
pub struct Cache {
    entries: HashMap<Sha, Entry>,
    /// The evictable entries, by `Entry::queued_at`. A use does not reorder them; eviction catches up on that.
    queue: BTreeMap<u64, Sha>,
    use_count: u64,
    bytes: usize,
    evictable_bytes: usize,
    evicted_count: u64,
}

struct Entry {
    script: Arc<Script>,
    /// `Cache::use_count` at the last use.
    used_at: u64,
    /// The entry's key in the queue, unless SCRIPT LOAD has pinned it.
    queued_at: Option<u64>,
}

impl Cache {
    /// Looks up a script and counts that as a use. `Origin::ScriptLoad` also pins the script.
    pub fn get(&mut self, sha: &Sha, origin: Origin) -> Option<Arc<Script>> {
        let entry = self.entries.get_mut(sha)?;
        self.use_count += 1;
        entry.used_at = self.use_count;
        if let Some(queued_at) = entry.queued_at.take_if(|_| origin == Origin::ScriptLoad) {
            self.queue.remove(&queued_at);
            self.evictable_bytes -= cost(&entry.script);
        }
        Some(Arc::clone(&entry.script))
    }

    /// If pinned scripts fill the cache, SCRIPT LOAD fails and EVAL gets its script back uncached.
    pub fn insert(
        &mut self,
        sha: Sha,
        script: Arc<Script>,
        origin: Origin,
        bytes_max: usize,
    ) -> Result<Arc<Script>, ScriptError> {
        if let Some(cached) = self.get(&sha, origin) {
            return Ok(cached);
        }
        let bytes = cost(&script);
        let is_evictable = origin == Origin::Eval;
        if self.bytes - self.evictable_bytes + bytes > bytes_max {
            return if is_evictable { Ok(script) } else { Err(ScriptError::CacheFull) };
        }
        while self.bytes + bytes > bytes_max || (is_evictable && self.queue.len() >= EVAL_SCRIPTS_MAX) {
            self.evict();
        }
        self.use_count += 1;
        self.bytes += bytes;
        if is_evictable {
            self.queue.insert(self.use_count, sha);
            self.evictable_bytes += bytes;
        }
        let queued_at = is_evictable.then_some(self.use_count);
        self.entries.insert(sha, Entry { script: Arc::clone(&script), used_at: self.use_count, queued_at });
        Ok(script)
    }

    pub fn origin_of(&self, sha: &Sha) -> Option<Origin> {
        self.entries.get(sha).map(|entry| if entry.queued_at.is_some() { Origin::Eval } else { Origin::ScriptLoad })
    }

    /// Empties the cache and returns what it held, for the caller to drop outside its lock.
    pub fn flush(&mut self) -> Self {
        std::mem::replace(self, Self { evicted_count: self.evicted_count, ..Self::default() })
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn evicted_count(&self) -> u64 {
        self.evicted_count
    }

    fn evict(&mut self) {
        loop {
            let (queued_at, sha) = self.queue.pop_first().expect("the caller found evictable scripts");
            let entry = self.entries.get_mut(&sha).expect("a queued script is cached");
            if entry.used_at == queued_at {
                self.bytes -= cost(&entry.script);
                self.evictable_bytes -= cost(&entry.script);
                self.evicted_count += 1;
                self.entries.remove(&sha);
                return;
            }
            entry.queued_at = Some(entry.used_at);
            self.queue.insert(entry.used_at, sha);
        }
    }
}

fn cost(script: &Script) -> usize {
    script.source().len() + ENTRY_BYTES
}
