//! Checks that an acknowledged write is in every later readable state of its key, whether or not a client reads it.

use std::collections::BTreeMap;

use kvorum_keyspace::Lookup;
use kvorum_protocol::slot::KeySlot;

use crate::history::History;
use crate::invariants::Seen;

/// By key.
#[derive(Default)]
pub struct Acknowledged(BTreeMap<String, Known>);

/// A key's last readable value, which must be a prefix of every later value, and how many acknowledged tokens were
/// found so far.
#[derive(Default)]
struct Known {
    value: String,
    tokens: usize,
}

impl Acknowledged {
    pub fn look(&mut self, seen: &Seen, key: &str, history: &History) -> Result<(), String> {
        let key_slot = KeySlot::of_key(key.as_bytes());
        for group in &seen.groups {
            let owns = || group.keyspace().owns(key_slot.slot());
            let Some(lease) = group.lease().filter(|_| owns()) else { continue };
            let value = group.keyspace().read(key_slot, |bucket| match bucket.peek(key.as_bytes(), group.time()) {
                Lookup::Hit(entry) => {
                    String::from_utf8_lossy(entry.value().as_slice().expect("it is short")).into_owned()
                }
                Lookup::Miss | Lookup::Due => String::new(),
            });
            // As a read does.
            if !lease.confirm() || !owns() {
                continue;
            }
            let known = self.0.entry(key.to_owned()).or_default();
            let told = history.acknowledged(key);
            let is_there = |token: &str| value.split_inclusive(';').any(|there| there == token);
            let missing = told[known.tokens..].iter().copied().find(|token| !is_there(token));
            let gone = (!value.starts_with(&known.value)).then_some(known.value.as_str());
            if let Some(lost) = missing.or(gone) {
                return Err(format!(
                    "{key}: acknowledged and lost: {lost} is not in what node {} would answer for group {}: {value}",
                    seen.node,
                    group.id()
                ));
            }
            *known = Known { value, tokens: told.len() };
        }
        Ok(())
    }
}
