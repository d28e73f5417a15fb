//! The version of a key that an index keeps for sorting and for replies.
//!
//! The engine owns these contents and drops each when its document is replaced or removed. A content is listed in its
//! index's [`Ledger`] for as long as it lives, so the ledger always knows the documents' expiry times and memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use kvorum_command::ContentReader;
use kvorum_keyspace::{Collection, KeptRecord, MemberHasher};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use kvorum_search::{Allowance, Content, Definition, FieldValue, Shortage, Unlimited, Visitor};
use parking_lot::Mutex;

/// The memory of one element of `Sums::expiries`, in nodes that are half full.
const EXPIRY_BYTES: usize = 44;

#[derive(Debug)]
pub struct KeyContent {
    record: KeptRecord,
    ledger: Arc<Ledger>,
}

/// What the contents of one index share.
#[derive(Debug)]
pub(super) struct Ledger {
    pub reader: ContentReader,
    hasher: MemberHasher,
    sums: Arc<Sums>,
}

/// Shared with the contents from before an FT.ALTER.
#[derive(Debug, Default)]
struct Sums {
    /// How many contents have each expiry. There are two while a key's new version is prepared.
    expiries: Mutex<BTreeMap<Expiry, u32>>,
    bytes: AtomicU64,
}

/// When a key or one of its fields expires. The key is named by its hash, which saves a copy of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Expiry {
    at: Timestamp,
    pub key_slot: KeySlot,
    pub hash: u32,
}

impl Ledger {
    pub fn new(definition: &Definition, hasher: MemberHasher) -> Self {
        Self { reader: ContentReader::new(definition), hasher, sums: Arc::default() }
    }

    /// For the same index with more fields.
    pub fn extended(&self, definition: &Definition) -> Self {
        Self { reader: ContentReader::new(definition), hasher: self.hasher, sums: self.sums.clone() }
    }

    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.sums.expiries.lock().first_key_value().map(|(expiry, _)| expiry.at)
    }

    /// The earliest expiries at or before `stamp`.
    pub fn due(&self, stamp: Timestamp, count_max: usize) -> Vec<Expiry> {
        self.sums.expiries.lock().keys().take_while(|expiry| expiry.at <= stamp).take(count_max).copied().collect()
    }

    /// The memory that the contents take beyond the keyspace's.
    pub fn bytes(&self) -> u64 {
        self.sums.bytes.load(Relaxed)
    }
}

impl KeyContent {
    /// § The content lacks the fields that are due at `stamp`, and there is none if the key is due.
    pub(super) fn new(record: KeptRecord, stamp: Timestamp, ledger: &Arc<Ledger>) -> Option<Self> {
        Some(Self::listed(record.without_due(stamp, ledger.hasher)?, ledger))
    }

    /// A second content of this version, if one of its fields expires.
    pub(super) fn copy_if_fields_expire(&self) -> Option<Self> {
        self.record.has_expiring_fields().then(|| Self::listed(self.record.clone(), &self.ledger))
    }

    fn listed(record: KeptRecord, ledger: &Arc<Ledger>) -> Self {
        let content = Self { record, ledger: ledger.clone() };
        ledger.sums.bytes.fetch_add(content.bytes(), Relaxed);
        if let Some(expiry) = content.expiry() {
            *ledger.sums.expiries.lock().entry(expiry).or_default() += 1;
        }
        content
    }

    fn expiry(&self) -> Option<Expiry> {
        let address = self.record.address();
        self.record.next_expiry().map(|at| Expiry { at, key_slot: address.key_slot, hash: address.hash })
    }

    fn bytes(&self) -> u64 {
        (self.record.unshared_bytes() + self.expiry().map_or(0, |_| EXPIRY_BYTES)) as u64
    }

    fn collection(&self) -> Collection {
        self.record.collection(self.ledger.hasher).expect("only hashes and JSON documents are kept")
    }
}

impl Drop for KeyContent {
    fn drop(&mut self) {
        self.ledger.sums.bytes.fetch_sub(self.bytes(), Relaxed);
        if let Some(expiry) = self.expiry()
            && let Entry::Occupied(mut listed) = self.ledger.sums.expiries.lock().entry(expiry)
        {
            *listed.get_mut() -= 1;
            if *listed.get() == 0 {
                listed.remove();
            }
        }
    }
}

impl Content for KeyContent {
    fn value(&self, identifier: &[u8]) -> Option<FieldValue> {
        self.value_within(identifier, &Unlimited).expect("there is no limit")
    }

    fn value_within(&self, identifier: &[u8], memory: &dyn Allowance) -> Result<Option<FieldValue>, Shortage> {
        self.ledger.reader.value(self.collection(), identifier, memory)
    }

    fn visit_matches(
        &self,
        identifier: &[u8],
        memory: &dyn Allowance,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Shortage> {
        self.ledger.reader.visit_matches(self.collection(), identifier, memory, visit)
    }

    fn warm(&self) {
        self.record.warm();
    }

    fn all_bytes(&self) -> usize {
        3 * self.record.memory_bytes() + self.ledger.reader.listing_bytes(self.collection())
    }

    fn shown(&self, identifier: &[u8], memory: &dyn Allowance) -> Result<Option<Bytes>, Shortage> {
        match self.record.small_fields() {
            Some(mut fields) => {
                Ok(fields.find(|field| field.name == identifier).map(|field| Bytes::copy_from_slice(field.value)))
            }
            None => self.ledger.reader.shown(self.collection(), identifier, memory),
        }
    }

    fn all(&self) -> Vec<(Bytes, Bytes)> {
        self.ledger.reader.all(self.collection())
    }
}
