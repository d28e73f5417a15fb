//! With `--spread`: whether a request's keys lie together, and the error that names two which do not.

use kvorum_command::WireError;
use kvorum_keyspace::rdb::file::shown_key;
use kvorum_protocol::slot::{KeySlot, Spread};

/// The first key, and one with another key slot. If any key is at home, one of these two is.
#[derive(Debug, Default)]
pub(crate) struct KeyMix(Vec<(KeySlot, Vec<u8>)>);

impl KeyMix {
    /// More than an error shows.
    const KEY_BYTES_MAX: usize = 1024;
    /// Stands for a script without keys. It is at home, because no prefix has a star.
    pub const NO_KEY: &[u8] = b"*script";

    pub fn of<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut mix = Self::default();
        keys.for_each(|key| mix.add(key));
        mix
    }

    pub fn add(&mut self, key: &[u8]) {
        let key_slot = KeySlot::of_key(key);
        if (!self.is_apart() || key_slot == KeySlot::HOME) && self.0.iter().all(|(known, _)| *known != key_slot) {
            self.0.truncate(1);
            self.0.push((key_slot, key[..key.len().min(Self::KEY_BYTES_MAX)].to_vec()));
        }
    }

    pub fn add_all(&mut self, other: &Self) {
        let first = self.0.first().map(|(key_slot, _)| *key_slot);
        self.0.extend(other.0.iter().filter(|(key_slot, _)| Some(*key_slot) != first).cloned());
        self.0.truncate(2);
    }

    pub fn is_apart(&self) -> bool {
        self.0.len() > 1
    }

    pub fn has_home(&self) -> bool {
        self.0.iter().any(|(key_slot, _)| *key_slot == KeySlot::HOME)
    }

    /// A single key is one that a script has reached without declaring any.
    #[cold]
    pub fn error(&self) -> WireError {
        self.error_with("")
    }

    /// `remark` follows the keys.
    #[cold]
    pub fn error_with(&self, remark: &str) -> WireError {
        let text = match &self.0[..] {
            [(KeySlot::HOME, home), (_, spread)] | [(_, spread), (KeySlot::HOME, home)] if home == Self::NO_KEY => {
                format!("a script without KEYS runs at home and {} is spread", shown_key(spread))
            }
            [(KeySlot::HOME, home), (_, spread)] | [(_, spread), (KeySlot::HOME, home)] => {
                format!("{} is at home and {} is spread", shown_key(home), shown_key(spread))
            }
            [(_, one), (_, other)] => {
                format!("{} and {} are spread, without a common hash tag", shown_key(one), shown_key(other))
            }
            [(_, key)] => format!("a script without KEYS has reached {}, which lies elsewhere", shown_key(key)),
            _ => return WireError::CrossSlot,
        };
        let prefixes = Spread::in_force().map(Spread::to_string).unwrap_or_default();
        WireError::KeysApart(format!("{text}{remark} (the setting spread is {prefixes:.200})").into())
    }
}
