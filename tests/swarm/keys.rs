//! A client's keys. No other client uses them, so their replies can be compared with the oracle's.
//!
//! A *prefix* decides where keys lie: in one key slot or in many, and at home or spread. A *key set* holds one family's
//! keys under one prefix. If the contents of a key set become uncertain, the client replaces it with new names. Copying
//! the keys to the oracle would not do, since a write with an unknown outcome may still happen after the copy.

use std::collections::BTreeSet;

use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::KeySlot;

use super::families::{Selection, row_of};
use super::plan::{ClusterPlan, Plan, SPREAD_PREFIX};
use super::protection::{CACHE_MARK, KEPT_MARK};
use crate::harness::random::Random;
use crate::harness::random_commands::template::Request;

/// Stands for the start of a key in a template.
const MARK: &[u8] = b"{t}";
/// Ends the part of a key that names its key set.
pub const NAME_END: u8 = b'|';

pub struct Keys {
    pub prefixes: Vec<Prefix>,
    pub sets: Vec<KeySet>,
}

pub struct Prefix {
    pub text: String,
    /// The seed has `evict-only`, and its list does not name these keys.
    pub is_protected: bool,
    /// The keys of replaced key sets, which are still to be deleted.
    pub garbage: Vec<Vec<u8>>,
}

pub struct KeySet {
    /// An index into [`Keys::prefixes`], which never changes.
    pub prefix: usize,
    pub selection: Selection,
    /// All keys begin with this.
    pub name: String,
    generation: usize,
    pub used: BTreeSet<Vec<u8>>,
}

impl Keys {
    /// A client that `is_routed` goes to a key's leader, so with several groups its keys need hash tags.
    pub fn draw(plan: &Plan, selections: &[Selection], database: u8, is_routed: bool, random: &mut Random) -> Self {
        let may_be_untagged = plan.load.has_untagged_keys && !(is_routed && plan.cluster.groups > 1);
        let count = if selections[0].filler.is_some() { 1 } else { random.pick(&[1, 3, 4, 6]) };
        let draw_prefix = |_| {
            let id = random.next() >> 16;
            let is_untagged = may_be_untagged && random.below(2) == 0;
            let is_spread = plan.cluster.is_spread && random.below(3) > 0;
            let start = if is_spread { SPREAD_PREFIX } else { "" };
            let mark = match plan.memory.cache_list {
                None => "",
                Some(_) if selections[0].filler.is_some() => CACHE_MARK,
                Some(_) => random.pick(&["", CACHE_MARK, KEPT_MARK]),
            };
            let text = if is_untagged { format!("{start}{mark}{id:x}:") } else { format!("{start}{mark}{{{id:x}}}") };
            let is_protected = plan.memory.cache_list.is_some_and(|list| list.protects(database, text.as_bytes()));
            Prefix { text, is_protected, garbage: Vec::new() }
        };
        let mut keys = Self { prefixes: (0..count).map(draw_prefix).collect(), sets: Vec::new() };
        for (prefix, Prefix { text, .. }) in keys.prefixes.iter().enumerate() {
            for selection in selections.iter().cloned() {
                let name = format!("{text}{}0", selection.family.name);
                keys.sets.push(KeySet { prefix, selection, name, generation: 0, used: BTreeSet::new() });
            }
        }
        keys
    }

    /// Gives up a key set whose contents are uncertain.
    pub fn replace(&mut self, index: usize) {
        let set = &mut self.sets[index];
        if set.selection.filler.is_some() {
            // The node must stay full.
            set.selection.is_compared = false;
        }
        if set.selection.is_compared {
            let prefix = &mut self.prefixes[set.prefix];
            prefix.garbage.extend(std::mem::take(&mut set.used));
            set.generation += 1;
            set.name = format!("{}{}{}", prefix.text, set.selection.family.name, set.generation);
        }
    }
}

impl Prefix {
    /// A key outside the key sets.
    pub fn key(&self, name: &str) -> Vec<u8> {
        [self.text.as_bytes(), name.as_bytes(), &[NAME_END]].concat()
    }
}

impl KeySet {
    /// Puts this set's name into a template's request. Returns the words that may be keys.
    pub fn adopt(&mut self, request: &mut Request) -> BTreeSet<Vec<u8>> {
        let mut keys = BTreeSet::new();
        for word in request.iter_mut() {
            // A filter by label has the mark behind the label's name.
            let at = if word.starts_with(b"owner=") { b"owner=".len() } else { 0 };
            if word[at..].starts_with(MARK) {
                word.splice(at..at + MARK.len(), self.name.bytes().chain([NAME_END]));
                keys.insert(word[at..].to_vec());
            }
        }
        if self.selection.filler.is_none() {
            self.used.extend(keys.iter().cloned());
        }
        // A malformed request can have other words in the places of keys.
        let words = OwnedArgs::from_words(request);
        let specs = row_of(request).map_or(&[][..], |row| row.key_specs);
        keys.extend(
            specs.iter().filter_map(|spec| spec.positions(&words.args())).flatten().map(|at| request[at].clone()),
        );
        keys
    }
}

/// Whether the cluster has to split or refuse one request on all these keys.
pub fn spans_key_slots<'a>(cluster: &ClusterPlan, keys: impl IntoIterator<Item = &'a Vec<u8>>) -> bool {
    let is_at_home = |key: &[u8]| cluster.is_spread && !key.starts_with(SPREAD_PREFIX.as_bytes());
    let mut key_slots = keys.into_iter().map(|key| (!is_at_home(key)).then(|| KeySlot::of_key(key).get()));
    cluster.has_key_slot_rules() && key_slots.next().is_some_and(|first| key_slots.any(|other| other != first))
}
