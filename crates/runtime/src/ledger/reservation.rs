//! Memory that the ledger has given to one holder.

use std::sync::Arc;

use crate::ledger::balance::Balance;
use crate::ledger::node::Ledger;

/// What a reservation is for. INFO and the metrics show the sum of each part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Requests, replies, mailboxes and tracking.
    Clients,
    /// The worst-case allocations of large writes.
    Writes,
    Log,
    /// Snapshots, backups and slot moves, with the replaced records that they keep alive.
    Transfers,
    Scripts,
    /// The rows of queries and cursors, and the working memory of indexers. Finished indexes count as data.
    Search,
}

/// Memory that is set aside for one holder. Dropping the reservation returns the memory to the ledger.
///
/// Newly reserved bytes are *promised*: the ledger subtracts them from the free memory, since the charge does not
/// include them yet. Once the holder has filled them it calls [`Self::settle`], and from then on they count only as a
/// part of the charge. Until that call they may count twice, which is safe.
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
    /// The memory that a cache should free by evicting; see [`Reservation::evict_for`].
    pub wanted_bytes: u64,
    /// See [`Reservation::await_log`].
    pub awaits_log: bool,
}

impl Held {
    /// See [`Balance::unevicted_bytes`].
    pub fn unevicted_bytes(self) -> u64 {
        if self.awaits_log { self.bytes.saturating_sub(self.wanted_bytes) } else { 0 }
    }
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
    /// A reservation of no bytes.
    pub fn new(ledger: &Arc<Ledger>, part: Part) -> Self {
        Self { ledger: ledger.clone(), part, held: Held::default() }
    }

    pub fn bytes(&self) -> u64 {
        self.held.bytes
    }

    /// The part of [`Self::bytes`] that is in use, and so counts as a part of the charge.
    pub fn settled_bytes(&self) -> u64 {
        self.held.bytes - self.held.promised_bytes
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Resizes the reservation to `bytes`. Returns false, and changes nothing, if it would grow by more than is free.
    pub fn try_resize(&mut self, bytes: u64) -> bool {
        self.try_resize_within(bytes, |balance| balance.free_bytes)
    }

    /// Like [`Self::try_resize`], for a write that frees as much as it allocates. Such a write may use a part of the
    /// reserve.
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

    /// Declares that all the reserved memory is now in use.
    pub fn settle(&mut self) {
        self.record(self.held.bytes);
    }

    /// Sets the reservation to `bytes` that are in use already, whether or not that much memory is free.
    pub fn record(&mut self, bytes: u64) {
        self.book(Held { bytes, promised_bytes: 0, ..self.held });
    }

    /// Has a cache evict until `bytes` fit beside its data, for as long as this reservation lives.
    ///
    /// § Call this only for a write and its request. A snapshot's image keeps evicted records alive, so evicting for an
    /// image would repeat until the cache is empty.
    pub fn evict_for(&mut self, bytes: u64) {
        self.book(Held { wanted_bytes: bytes, ..self.held });
    }

    /// Says whether the memory holds a request that keeps it until its write is logged.
    pub fn await_log(&mut self, awaits_log: bool) {
        self.book(Held { awaits_log, ..self.held });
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
