//! The secret that seeds the hash of keys. The keyspace hashes with it, and peers compare it in their handshake.

use std::sync::LazyLock;

use ahash::RandomState;

/// Per-cluster secret that seeds the key hash, so that nobody outside can aim keys at one sub-table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct HashSecret(pub [u64; 4]);

impl HashSecret {
    /// The ahash of a text. § It differs between ahash's versions and between builds for different CPUs, so it is
    /// never stored or sent.
    pub fn hash(self, text: &[u8]) -> u64 {
        self.hasher().hash_one(text)
    }

    pub fn hasher(self) -> RandomState {
        // Lets a test make a build with debug assertions hash differently, as a build with another ahash would.
        static VARIANT: LazyLock<u64> =
            LazyLock::new(|| std::env::var("_KVORUM_HASH_VARIANT").map_or(0, |text| text.parse().unwrap_or(0)));
        let [a, b, c, d] = self.0.map(|seed| if cfg!(debug_assertions) { seed ^ *VARIANT } else { seed });
        RandomState::with_seeds(a, b, c, d)
    }
}

impl std::fmt::Debug for HashSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HashSecret(..)")
    }
}
