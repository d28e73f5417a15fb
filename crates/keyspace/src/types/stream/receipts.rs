//! Receipts, by which a stream recognizes an XADD that a producer has sent before. They need feature level 3.
//!
//! A receipt's age is that of its entry's id. § It expires by the log's stamp, and later writes to the stream remove
//! it, so all replicas agree. Each receipt is in three parts: by request, by producer and by age.

use std::ops::Range;

use kvorum_runtime::clock::Timestamp;

use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Packer, Part, Stream, Unpacker};

/// The most expired receipts that one write removes. It adds at most one, so removal keeps pace.
const EXPIRED_PER_WRITE_MAX: usize = 16;

/// Says that a producer's request has added the entry `id`, which may be gone by now.
#[derive(Debug, Clone, Copy)]
pub struct Receipt<'a> {
    pub producer: &'a [u8],
    pub request: &'a [u8],
    pub id: StreamId,
}

/// How a stream keeps receipts, and what it has counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Idempotence {
    pub seconds: u64,
    pub receipts_per_producer: u64,
    pub added_count: u64,
    pub duplicate_count: u64,
}

impl Idempotence {
    pub const SECONDS_MAX: u64 = 86_400;
    pub const RECEIPTS_PER_PRODUCER_MAX: u64 = 10_000;

    /// The receipts of smaller ids have expired.
    pub fn oldest_id(&self, now: Timestamp) -> StreamId {
        StreamId { ms: u64::try_from(now.as_ms()).unwrap_or(0).saturating_sub(self.seconds * 1000), sequence: 0 }
    }
}

impl Default for Idempotence {
    /// Redis's defaults.
    fn default() -> Self {
        Self { seconds: 100, receipts_per_producer: 100, added_count: 0, duplicate_count: 0 }
    }
}

impl Stream {
    /// `None` for a stream that has never had a receipt or a setting.
    pub fn idempotence(&self) -> Option<Idempotence> {
        self.part(Part::Settings).first().map(Unpacker).map(|mut rest| Idempotence {
            seconds: rest.number(),
            receipts_per_producer: rest.number(),
            added_count: rest.number(),
            duplicate_count: rest.number(),
        })
    }

    pub fn set_idempotence(&mut self, new: Idempotence) {
        let mut element = Packer::default();
        element
            .number(new.seconds)
            .number(new.receipts_per_producer)
            .number(new.added_count)
            .number(new.duplicate_count);
        self.put(Part::Settings, self.idempotence().map(|_| 0).ok_or(0), element.as_bytes());
    }

    /// The id in the request's receipt, even if that has expired.
    pub fn receipt_id(&self, producer: &[u8], request: &[u8]) -> Option<StreamId> {
        let mut key = Packer::default();
        let key = key.text(producer).text(request).as_bytes();
        self.part(Part::Receipts).find(key).ok().map(|(_, element)| Unpacker(&element[key.len()..]).id())
    }

    /// Includes expired receipts.
    pub fn receipt_count(&self) -> usize {
        self.part(Part::Receipts).len()
    }

    /// The producers that have receipts, expired or not.
    pub fn producers(&self) -> impl Iterator<Item = &[u8]> {
        let at = |rank| self.part(Part::Produced).get(rank).map(|element| Unpacker(element).text());
        std::iter::successors(at(0), move |producer| at(self.produced_ranks(producer, StreamId::ZERO).end))
    }

    /// A producer's receipts from `start` on, oldest first.
    pub fn receipts_from(&self, producer: &[u8], start: StreamId) -> impl ExactSizeIterator<Item = Receipt<'_>> {
        let elements = self.part(Part::Produced).range(self.produced_ranks(producer, start));
        elements.map(Unpacker).map(|mut rest| Receipt { producer: rest.text(), id: rest.id(), request: rest.text() })
    }

    /// Replaces the request's earlier receipt, or the producer's oldest if it has too many. The counts are left to the
    /// caller.
    pub fn add_receipt(&mut self, receipt: Receipt<'_>, settings: &Idempotence) {
        let replaced =
            self.receipt_id(receipt.producer, receipt.request).map(|id| Receipt { id, ..receipt }).or_else(|| {
                let mut kept = self.receipts_from(receipt.producer, StreamId::ZERO);
                if (kept.len() as u64) < settings.receipts_per_producer { None } else { kept.next() }
            });
        for (part, element) in replaced.map(Receipt::elements).iter().flatten() {
            self.remove_sorted(*part, element);
        }
        receipt.elements().iter().for_each(|(part, element)| self.insert_sorted(*part, element));
    }

    /// Removes a few of the receipts that have expired.
    pub fn expire_receipts(&mut self, now: Timestamp) {
        let Some(settings) = self.idempotence() else { return };
        for _ in 0..EXPIRED_PER_WRITE_MAX {
            let Some(mut rest) = self.part(Part::Aging).first().map(Unpacker) else { return };
            let oldest = Receipt { id: rest.id(), producer: rest.text(), request: rest.text() };
            if oldest.id >= settings.oldest_id(now) {
                return;
            }
            oldest.elements().iter().for_each(|(part, element)| self.remove_sorted(*part, element));
        }
    }

    pub fn clear_receipts(&mut self) {
        let count = self.receipt_count();
        for part in [Part::Receipts, Part::Produced, Part::Aging] {
            self.part_mut(part).remove(0..count);
        }
    }

    fn produced_ranks(&self, producer: &[u8], start: StreamId) -> Range<usize> {
        let mut key = Packer::default();
        let produced = self.part(Part::Produced);
        let name = key.text(producer).as_bytes();
        let end = produced.partition_point(|element| element < name || element.starts_with(name));
        produced.lower_bound(key.id(start).as_bytes())..end
    }
}

impl Receipt<'_> {
    fn elements(self) -> [(Part, Packer); 3] {
        let [mut by_request, mut by_producer, mut by_age]: [Packer; 3] = Default::default();
        by_request.text(self.producer).text(self.request).id(self.id);
        by_producer.text(self.producer).id(self.id).text(self.request);
        by_age.id(self.id).text(self.producer).text(self.request);
        [(Part::Receipts, by_request), (Part::Produced, by_producer), (Part::Aging, by_age)]
    }
}
