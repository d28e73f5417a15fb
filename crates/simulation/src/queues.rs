//! The queues of the collection scenarios, and a ledger of their elements.
//!
//! Every element is unique and belongs to one queue. A queue is spread over several keys, between which its elements
//! may move, so the ledger says nothing about their order or place: only that each one comes out exactly once.

use std::collections::BTreeMap;

use crate::history::Outcome;

/// Every element starts with this, and no other string in a reply does.
pub const ELEMENT_PREFIX: &str = "e:";
pub const KINDS: [Kind; 5] = [Kind::List, Kind::ReliableList, Kind::Set, Kind::SortedSet, Kind::Stream];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    List,
    /// Consumed by BLMOVE and then LREM, so a call with an unknown outcome can lose only the element that it names.
    ReliableList,
    Set,
    SortedSet,
    /// Consumed by XREADGROUP and then XACK. An entry whose reply was lost stays pending.
    Stream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Queue {
    pub kind: Kind,
    /// The hash tag with which its keys start. Empty if each key has its own slot.
    pub tag: &'static str,
}

/// One key of a queue.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    pub queue: Queue,
    pub database: u64,
    /// 0 or 1.
    pub side: u64,
}

#[derive(Default)]
pub struct Ledger {
    elements: BTreeMap<String, Element>,
    /// When each pop with an unknown outcome ended, in ascending order. Such a pop may have taken one element.
    unknown_pops_ms: BTreeMap<Queue, Vec<u64>>,
}

struct Element {
    queue: Queue,
    push_start_ms: u64,
    push: Outcome,
    is_delivered: bool,
    /// A call with an unknown outcome has named it.
    may_be_removed: bool,
}

impl Queue {
    /// Streams stay out of the databases that are swapped: XACK must reach the stream that gave out the id.
    pub fn places(self) -> Vec<Place> {
        let databases = if self.kind == Kind::Stream { 2..3 } else { 0..2 };
        databases.flat_map(|database| [0, 1].map(|side| Place { queue: self, database, side })).collect()
    }
}

impl Place {
    pub fn key(self) -> String {
        format!("{}{:?}{}", self.queue.tag, self.queue.kind, self.side)
    }

    /// The queue's other key in the same database.
    pub fn other(self) -> Self {
        Self { side: 1 - self.side, ..self }
    }
}

impl Ledger {
    /// A new element, whose push starts now.
    pub fn create(&mut self, queue: Queue, padding_bytes: usize, now_ms: u64) -> String {
        let text = format!("{ELEMENT_PREFIX}{}{}", self.elements.len(), ".".repeat(padding_bytes));
        let push = Outcome::Unknown;
        let element = Element { queue, push_start_ms: now_ms, push, is_delivered: false, may_be_removed: false };
        self.elements.insert(text.clone(), element);
        text
    }

    pub fn note_push(&mut self, text: &str, outcome: Outcome) -> Result<(), String> {
        self.element(text).map(|element| element.push = outcome)
    }

    /// A client has received the element, or the element is still in its queue at the end.
    pub fn note_delivery(&mut self, text: &str) -> Result<(), String> {
        let element = self.element(text)?;
        if std::mem::replace(&mut element.is_delivered, true) {
            return Err(format!("{:?}: delivered twice: {text}", element.queue));
        }
        Ok(())
    }

    /// A stream has the entry pending, whether or not a client has received it.
    pub fn note_pending(&mut self, text: &str) -> Result<(), String> {
        self.element(text).map(|element| element.is_delivered = true)
    }

    pub fn note_unknown_removal(&mut self, text: &str) -> Result<(), String> {
        self.element(text).map(|element| element.may_be_removed = true)
    }

    pub fn note_unknown_pop(&mut self, queue: Queue, now_ms: u64) {
        self.unknown_pops_ms.entry(queue).or_default().push(now_ms);
    }

    pub fn delivered_count(&self, kind: Kind) -> usize {
        self.elements.values().filter(|element| element.queue.kind == kind && element.is_delivered).count()
    }

    /// To be called when all that is left in the queues has been noted as delivered.
    ///
    /// § Each acknowledged element that is missing needs a pop of its own with an unknown outcome, on the same queue,
    /// that had not ended when the element's push started.
    pub fn check(mut self) -> Result<(), String> {
        let mut elements: Vec<_> = self.elements.iter().collect();
        elements.sort_by_key(|(_, element)| element.push_start_ms);
        for (text, element) in elements.into_iter().rev() {
            let Element { queue, push_start_ms, push, is_delivered, may_be_removed } = element;
            if *push == Outcome::Refused && *is_delivered {
                return Err(format!("{queue:?}: was told that it did not happen, but it did: {text}"));
            }
            if *push == Outcome::Done && !is_delivered && !may_be_removed {
                let pop_end_ms = self.unknown_pops_ms.get_mut(queue).and_then(Vec::pop);
                if pop_end_ms.is_none_or(|end_ms| end_ms < *push_start_ms) {
                    return Err(format!("{queue:?}: acknowledged and lost: {text}, pushed at {push_start_ms} ms"));
                }
            }
        }
        Ok(())
    }

    fn element(&mut self, text: &str) -> Result<&mut Element, String> {
        self.elements.get_mut(text).ok_or_else(|| format!("{text} was never pushed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: Queue = Queue { kind: Kind::List, tag: "" };
    const SET: Queue = Queue { kind: Kind::Set, tag: "" };

    /// Checks a ledger in which acknowledged elements of `LIST` are missing.
    fn check_missing(pushes_ms: &[u64], unknown_pops: &[(Queue, u64)]) -> Result<(), String> {
        let mut ledger = Ledger::default();
        for push_ms in pushes_ms {
            let text = ledger.create(LIST, 0, *push_ms);
            ledger.note_push(&text, Outcome::Done)?;
        }
        unknown_pops.iter().for_each(|(queue, end_ms)| ledger.note_unknown_pop(*queue, *end_ms));
        ledger.check()
    }

    #[test]
    fn a_missing_element_needs_its_own_later_unknown_pop_on_its_queue() {
        assert_eq!(check_missing(&[10, 30], &[(LIST, 20), (LIST, 40)]), Ok(()));
        for pops in [&[(LIST, 40)][..], &[(LIST, 20), (LIST, 25)], &[(SET, 20), (LIST, 40)]] {
            assert!(check_missing(&[10, 30], pops).unwrap_err().contains("acknowledged and lost"), "{pops:?}");
        }
    }

    #[test]
    fn an_element_is_delivered_once_and_only_if_its_push_may_have_happened() {
        let mut ledger = Ledger::default();
        let text = ledger.create(LIST, 0, 0);
        assert_eq!(ledger.note_delivery(&text), Ok(()));
        assert!(ledger.note_delivery(&text).unwrap_err().contains("delivered twice"));
        assert!(ledger.note_delivery("e:7").unwrap_err().contains("never pushed"));
        ledger.note_push(&text, Outcome::Refused).unwrap();
        assert!(ledger.check().unwrap_err().contains("did not happen"));
    }
}
