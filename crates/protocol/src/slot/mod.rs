//! Where a key belongs: key slots and slots (`numbers`), and the keys that are kept together at home (`spread`).

mod numbers;
mod spread;

pub use numbers::{KEY_SLOT_COUNT, KEY_SLOTS_PER_SLOT, KeySlot, KeySlotRanges, SLOT_COUNT, Slot, SlotSet, Slots};
pub use spread::Spread;
