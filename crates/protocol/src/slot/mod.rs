//! Where a key belongs: key slots and slots (`numbers`), and the keys that are kept together at home (`spread`).

mod numbers;
mod spread;

pub(crate) use numbers::KeySlotRanges;
pub use numbers::{KEY_SLOT_COUNT, KEY_SLOTS_PER_SLOT, KeySlot, SLOT_COUNT, Slot, SlotSet, Slots};
pub(crate) use spread::Spread;
