//! MurmurHash64A and MurmurHash2. Hot path.
//!
//! § The hashes are part of the formats of HyperLogLogs, filters and sketches, which are exchanged with Redis.

pub fn murmur_hash_64a(bytes: &[u8], seed: u64) -> u64 {
    let scale = |word: u64| word.wrapping_mul(0xC6A4_A793_5BD1_E995);
    let fold = |word: u64| word ^ (word >> 47);
    let (words, tail) = bytes.as_chunks();
    let mixed = words.iter().map(|word| scale(fold(scale(u64::from_le_bytes(*word)))));
    let last = tail.iter().rev().map(|byte| u64::from(*byte)).reduce(|word, byte| word << 8 | byte);
    let hash = mixed.chain(last).fold(seed ^ scale(bytes.len() as u64), |hash, word| scale(hash ^ word));
    fold(scale(fold(hash)))
}

/// The 32-bit MurmurHash2.
pub(crate) fn murmur_hash_2(bytes: &[u8], seed: u32) -> u32 {
    let scale = |word: u32| word.wrapping_mul(0x5BD1_E995);
    let fold = |word: u32, shift: u32| word ^ (word >> shift);
    let (words, tail) = bytes.as_chunks();
    let mixed = words.iter().map(|word| scale(fold(scale(u32::from_le_bytes(*word)), 24)));
    let hash = mixed.fold(seed ^ bytes.len() as u32, |hash, word| scale(hash) ^ word);
    let last = tail.iter().rev().map(|byte| u32::from(*byte)).reduce(|word, byte| word << 8 | byte);
    fold(scale(fold(last.map_or(hash, |word| scale(hash ^ word)), 13)), 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// SMHasher's verification: the hash of the hashes of 256 keys, each of another length and with another seed.
    #[test]
    fn murmur_hash_2_has_the_published_verification_value() {
        let key: Vec<u8> = (0..=255).collect();
        let hashes = (0..256).flat_map(|len| murmur_hash_2(&key[..len], 256 - len as u32).to_le_bytes());
        assert_eq!(murmur_hash_2(&hashes.collect::<Vec<_>>(), 0), 0x2786_4C1E);
    }
}
