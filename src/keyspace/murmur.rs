//! MurmurHash64A. Hot path.
//!
//! § The hash is part of the formats of HyperLogLogs and Bloom filters, which are exchanged with Redis.

pub fn murmur_hash_64a(bytes: &[u8], seed: u64) -> u64 {
    let scale = |word: u64| word.wrapping_mul(0xC6A4_A793_5BD1_E995);
    let fold = |word: u64| word ^ (word >> 47);
    let (words, tail) = bytes.as_chunks();
    let mixed = words.iter().map(|word| scale(fold(scale(u64::from_le_bytes(*word)))));
    let last = tail.iter().rev().map(|byte| u64::from(*byte)).reduce(|word, byte| word << 8 | byte);
    let hash = mixed.chain(last).fold(seed ^ scale(bytes.len() as u64), |hash, word| scale(hash ^ word));
    fold(scale(fold(hash)))
}
