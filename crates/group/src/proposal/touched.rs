//! The keys that an entry in flight writes or reads, so that the proposer can tell which fills commute with it. Hot
//! path.

use kvorum_command::Outline;

use crate::proposal::fills::KeyHash;
use crate::proposal::{Chunk, Item, Submission};

/// An entry with more keys counts as touching all, which bounds the work of listing them.
const KEYS_MAX: usize = 4096;

/// Both lists are sorted.
#[derive(Debug, Default)]
pub(crate) struct Touched {
    written: Vec<KeyHash>,
    read: Vec<KeyHash>,
}

impl Touched {
    /// For an entry of plain ops. `None` if it may touch keys that it does not name.
    pub fn of(submissions: &[Submission]) -> Option<Self> {
        let mut touched = Self::default();
        // An eviction or an expiry may come at any time, so it commutes with everything. Early fills are in their
        // table.
        let chunks = submissions.iter().map(|submission| &submission.chunk);
        for chunk in chunks.filter(|chunk| chunk.eviction_token.is_none() && chunk.early.is_none()) {
            touched.add(chunk)?;
        }
        touched.written.sort_unstable();
        touched.read.sort_unstable();
        Some(touched)
    }

    pub fn writes(&self, key: KeyHash) -> bool {
        self.written.binary_search(&key).is_ok()
    }

    pub fn reads(&self, key: KeyHash) -> bool {
        self.read.binary_search(&key).is_ok()
    }

    fn add(&mut self, chunk: &Chunk) -> Option<()> {
        if chunk.waiter.is_some() {
            return None;
        }
        for op in Outline::all(chunk.op_bytes()).filter(|op| !op.header.code.is_expiry()) {
            if op.concerns_all_keys() || op.header.code.is_group_wide() || op.follows_links() {
                return None;
            }
            list(op.possible_keys(), &mut self.written)?;
        }
        for item in &chunk.items {
            if let Item::Read { target, args, .. } = item {
                list(target.read_keys(&args.args())?, &mut self.read)?;
            }
        }
        Some(())
    }
}

fn list<'a>(keys: impl Iterator<Item = &'a [u8]>, hashes: &mut Vec<KeyHash>) -> Option<()> {
    hashes.extend(keys.take(KEYS_MAX).map(KeyHash::of));
    (hashes.len() < KEYS_MAX).then_some(())
}
