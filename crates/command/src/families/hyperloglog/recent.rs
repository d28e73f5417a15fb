//! The estimates of the dense sketches that this thread has counted lately. Hot path.
//!
//! Redis keeps a sketch's estimate in its header, but PFCOUNT is a read here, and may change no stored byte. Hashing a
//! sketch takes a tenth as long as counting it.
//!
//! § An estimate is found by a hash of 128 bits over all registers, so a change of the sketch need not be announced.
//! The hash has a secret seed, so that nobody can make two sketches collide.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};

use xxhash_rust::xxh3::xxh3_128_with_seed;

/// An estimate displaces another whose hash has the same remainder.
const ESTIMATE_COUNT: usize = 128;

struct Recent {
    seed: u64,
    estimates: [Option<([u8; 16], i64)>; ESTIMATE_COUNT],
}

thread_local! {
    static RECENT: RefCell<Recent> =
        RefCell::new(Recent { seed: RandomState::new().hash_one(()), estimates: [None; ESTIMATE_COUNT] });
}

/// What `count` returns, or has returned for the same `body`.
pub fn estimate_of(body: &[u8], count: impl FnOnce() -> i64) -> i64 {
    RECENT.with_borrow_mut(|Recent { seed, estimates }| {
        let hash = xxh3_128_with_seed(body, *seed);
        let place = &mut estimates[hash as usize % ESTIMATE_COUNT];
        place.take_if(|(known, _)| *known != hash.to_ne_bytes());
        place.get_or_insert_with(|| (hash.to_ne_bytes(), count())).1
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_is_used_again_only_for_the_same_registers() {
        for number in (0..1000_i64).chain(0..1000) {
            assert_eq!(estimate_of(&number.to_le_bytes(), || number), number);
            assert_eq!(estimate_of(&number.to_le_bytes(), || -1), number);
        }
    }
}
