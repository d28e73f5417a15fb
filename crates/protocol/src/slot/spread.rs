//! `--spread`: only keys with these prefixes are hashed. All others are *at home*, in one key slot. Hot path.
//!
//! § A cluster's prefixes never change, and a process holds the keys of one cluster. So they are put into force once
//! for the process, before it reads or routes its first key, and [`KeySlot::of_key`] needs no further argument.

use serde::{Deserialize, Serialize};

use super::KeySlot;

/// Prefixes in ascending order, none of which begins with another. Without any, every key is hashed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread(Vec<String>);

impl KeySlot {
    pub const HOME: Self = Self(0);
    /// § Takes the spread keys that hash to [`Self::HOME`], so that a command never mixes the two kinds by luck. It
    /// lies in the same slot.
    pub const BESIDE_HOME: Self = Self(1);
}

impl Spread {
    pub fn new(prefixes: &[String]) -> Self {
        let mut prefixes = prefixes.to_vec();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(&**shorter));
        Self(prefixes)
    }

    /// The prefixes of this process, if it has any.
    #[inline]
    pub fn in_force() -> Option<&'static Self> {
        #[cfg(debug_assertions)]
        if let Some(spread) = of_thread::IN_FORCE.get() {
            return (!spread.is_empty()).then_some(spread);
        }
        of_process::get()
    }

    #[inline]
    pub fn is_on() -> bool {
        Self::in_force().is_some()
    }

    pub fn put_into_force(&self) -> std::io::Result<()> {
        #[cfg(debug_assertions)]
        if of_thread::IN_FORCE.get().is_some() {
            of_thread::IN_FORCE.set(Some(Box::leak(Box::new(self.clone()))));
            return Ok(());
        }
        let refusal = || std::io::Error::other("one process cannot open clusters whose spread settings differ");
        of_process::set(self).then_some(()).ok_or_else(refusal)
    }

    pub fn prefixes(&self) -> &[String] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// 0 without prefixes.
    pub fn checksum(&self) -> u32 {
        crc32fast::hash(self.0.join(",").as_bytes())
    }

    pub fn prefix_of(&self, key: &[u8]) -> Option<&str> {
        let before = &self.0[..self.0.partition_point(|prefix| prefix.as_bytes() <= key)];
        before.last().map(String::as_str).filter(|prefix| key.starts_with(prefix.as_bytes()))
    }

    #[inline(never)]
    pub fn key_slot_of(&self, key: &[u8]) -> KeySlot {
        match self.prefix_of(key) {
            Some(_) => KeySlot::by_hash(key).max(KeySlot::BESIDE_HOME),
            None if self.is_empty() => KeySlot::by_hash(key),
            None => KeySlot::HOME,
        }
    }

    /// Whether some key that begins with `start` is spread.
    pub fn reaches(&self, start: &[u8]) -> bool {
        self.prefix_of(start).is_some() || self.0.iter().any(|prefix| prefix.as_bytes().starts_with(start))
    }
}

impl std::fmt::Display for Spread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_empty() { f.write_str("unset") } else { write!(f, "{:?}", self.0.join(",")) }
    }
}

mod of_process {
    use std::sync::OnceLock;

    use super::Spread;

    static CHOSEN: OnceLock<Spread> = OnceLock::new();
    /// Stays empty without prefixes, so that hashing a key then costs only one more test.
    static IN_FORCE: OnceLock<&Spread> = OnceLock::new();

    #[inline]
    pub fn get() -> Option<&'static Spread> {
        IN_FORCE.get().copied()
    }

    pub fn set(spread: &Spread) -> bool {
        let chosen = CHOSEN.get_or_init(|| spread.clone());
        if !chosen.is_empty() {
            IN_FORCE.get_or_init(|| chosen);
        }
        chosen == spread
    }
}

/// A test hook. Unit tests share a process, and a simulation runs one cluster after another on its thread.
#[cfg(debug_assertions)]
mod of_thread {
    use std::cell::Cell;

    use super::Spread;

    thread_local!(pub static IN_FORCE: Cell<Option<&'static Spread>> = const { Cell::new(None) });

    impl Spread {
        /// From now on this thread has prefixes of its own, none at first, and may change them. § Until a test calls
        /// this, all threads share the prefixes of the process, as a real node's workers must.
        pub fn isolate_thread() {
            static NONE: Spread = Spread(Vec::new());
            IN_FORCE.set(Some(&NONE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(list: &str) -> Spread {
        Spread::new(&list.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn lists_that_spread_the_same_keys_are_equal() {
        assert_eq!(spread("b:,a:x,a:,b:,a:y"), spread("a:,b:"));
        assert_ne!(spread("a:,b:").checksum(), spread("a:b:").checksum());
        assert_eq!(Spread::default().checksum(), 0);
    }

    #[test]
    fn only_keys_with_a_prefix_are_hashed_and_none_of_them_lands_at_home() {
        let spread = spread("cache:,:1:");
        for key in ["", "cache", "cachf", "Cache:1", "x:cache:1", "{cache:}1", ":2:a"] {
            assert_eq!(spread.key_slot_of(key.as_bytes()), KeySlot::HOME, "{key}");
        }
        assert_eq!(spread.key_slot_of(b"cache:{foo}1"), KeySlot::by_hash(b"foo"));
        assert_eq!(spread.key_slot_of(b":1:"), KeySlot::by_hash(b":1:"));
        assert_eq!(KeySlot::by_hash(b"3560"), KeySlot::HOME);
        assert_eq!(spread.key_slot_of(b"cache:{3560}"), KeySlot::BESIDE_HOME);
        assert_eq!(KeySlot::BESIDE_HOME.slot(), KeySlot::HOME.slot());
        assert!(spread.reaches(b"") && spread.reaches(b"ca") && spread.reaches(b"cache:1") && !spread.reaches(b"cb"));
    }
}
