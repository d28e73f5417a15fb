//! The registers of a sketch, and the register that an element raises. Hot path.

use kvorum_keyspace::murmur_hash_64a;

/// § Redis's seed. It is a part of the format: another hash would count old elements again.
const SEED: u64 = 0xADC8_3B19;
/// The low bits of an element's hash choose its register.
const INDEX_BITS: u32 = 14;
pub const REGISTER_COUNT: usize = 1 << INDEX_BITS;
/// The highest value that an element can give a register.
pub const VALUE_MAX: usize = (u64::BITS - INDEX_BITS) as usize + 1;

/// One byte per register. Every value is below 64.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registers(pub Box<[u8; REGISTER_COUNT]>);

/// An element as a sketch sees it: the register at `index` must be at least `value`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    pub index: usize,
    pub value: u8,
}

impl Registers {
    pub fn new() -> Self {
        Self(Box::new([0; REGISTER_COUNT]))
    }

    /// Says whether the register has changed.
    pub fn raise(&mut self, Observation { index, value }: Observation) -> bool {
        let is_higher = value > self.0[index];
        if is_higher {
            self.0[index] = value;
        }
        is_higher
    }
}

impl Observation {
    pub fn of(element: &[u8]) -> Self {
        let hash = murmur_hash_64a(element, SEED);
        let value = ((hash >> INDEX_BITS).trailing_zeros() as usize + 1).min(VALUE_MAX);
        Self { index: hash as usize % REGISTER_COUNT, value: value as u8 }
    }
}
