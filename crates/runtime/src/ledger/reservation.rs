//! Memory that the ledger has given to one holder.

use std::sync::Arc;

use crate::ledger::balance::Balance;
use crate::ledger::node::Ledger;

/// What a grant is for. INFO and the metrics show the sum of each part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Requests, replies, mailboxes and tracking.
    Clients,
    /// The peaks of large writes.
    Writes,
    Log,
    /// Snapshots, backups and slot moves, with the replaced records that they keep alive.
    Transfers,
    Scripts,
    /// The rows of queries and cursors, and the working memory of indexers. Finished indexes count as data.
    Search,
}

/// Returned when it is dropped.
///
/// New bytes are *promised*: they lower the free memory by themselves. Once the holder has filled them it calls
/// [`Self::settle`], and the charge stands for them. Until then they may count twice, which is safe.
#[derive(Debug)]
pub struct Reservation {
    ledger: Arc<Ledger>,
    part: Part,
    held: Held,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub bytes: u64,
    /// The part of `bytes` that is not settled.
    pub promised_bytes: u64,
    /// What a cache should evict for; see [`Reservation::evict_for`].
    pub wanted_bytes: u64,
}

impl Part {
    pub const ALL: [Self; 6] = [Self::Clients, Self::Writes, Self::Log, Self::Transfers, Self::Scripts, Self::Search];

    pub fn name(self) -> &'static str {
        match self {
            Self::Clients => "clients",
            Self::Writes => "writes",
            Self::Log => "log",
            Self::Transfers => "transfers",
            Self::Scripts => "scripts",
            Self::Search => "search",
        }
    }
}

impl Reservation {
    /// A grant of no bytes.
    pub fn new(ledger: &Arc<Ledger>, part: Part) -> Self {
        Self { ledger: ledger.clone(), part, held: Held::default() }
    }

    pub fn bytes(&self) -> u64 {
        self.held.bytes
    }

    /// The part of [`Self::bytes`] that the charge stands for.
    pub fn settled_bytes(&self) -> u64 {
        self.held.bytes - self.held.promised_bytes
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Makes the grant `bytes` large. False, and nothing changes, if it would grow by more than is free.
    pub fn try_resize(&mut self, bytes: u64) -> bool {
        self.try_resize_within(bytes, Balance::reservable_bytes)
    }

    /// The same for a write that frees as much as it takes, which may use a part of the reserve.
    pub fn try_resize_for_freeing(&mut self, bytes: u64) -> bool {
        self.try_resize_within(bytes, Balance::reservable_for_freeing_bytes)
    }

    fn try_resize_within(&mut self, bytes: u64, available: fn(&Balance) -> i64) -> bool {
        let promised_bytes = self.held.promised_bytes.saturating_add(bytes).saturating_sub(self.held.bytes);
        let after = Held { bytes, promised_bytes, ..self.held };
        let is_granted = after == self.held || self.ledger.try_book(self.part, self.held, after, available);
        if is_granted {
            self.held = after;
        }
        is_granted
    }

    /// The granted memory is in use by now.
    pub fn settle(&mut self) {
        self.record(self.held.bytes);
    }

    /// Sets the grant to memory that is in use already, whether or not there is room.
    pub fn record(&mut self, bytes: u64) {
        self.book(Held { bytes, promised_bytes: 0, ..self.held });
    }

    /// Has a cache evict until `bytes` fit beside its data, for as long as this grant lives.
    ///
    /// § Only for a write and its request. An image keeps evicted records alive, so evicting for it would repeat until
    /// the cache is empty.
    pub fn evict_for(&mut self, bytes: u64) {
        self.book(Held { wanted_bytes: bytes, ..self.held });
    }

    fn book(&mut self, after: Held) {
        if after != self.held {
            self.ledger.book(self.part, std::mem::replace(&mut self.held, after), after);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.book(Held::default());
    }
}
