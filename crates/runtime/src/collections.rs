//! Ordered collections that cost little to compile.
//!
//! The standard B-tree takes about 10 KB of machine code for each pair of key and value types, and `collect` into it
//! adds a sort of 9 KB for each iterator type. So small maps are [`SortedMap`]s, and B-trees are filled with
//! [`CollectTree::collect_tree`].

use std::borrow::Borrow;
use std::{fmt, iter, ops, slice, vec};

/// A map in two sorted vectors, with `BTreeMap`'s order and method names.
///
/// An insertion or a removal moves the later entries, so use it only for keys that clients cannot multiply: nodes,
/// groups, replicas, slots and the like.
#[derive(Clone, PartialEq, Eq)]
pub struct SortedMap<K, V> {
    keys: Vec<K>,
    values: Vec<V>,
}

/// A key's place in a [`SortedMap`], whether or not it has a value.
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
}

pub trait CollectTree: Iterator + Sized {
    /// Like `collect` into a `BTreeMap` or a `BTreeSet`, but inserts the items one by one instead of sorting them.
    fn collect_tree<C: Default + Extend<Self::Item>>(self) -> C {
        let mut tree = C::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        Self { keys: Vec::new(), values: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn clear(&mut self) {
        self.keys.clear();
        self.values.clear();
    }

    pub fn keys(&self) -> slice::Iter<'_, K> {
        self.keys.iter()
    }

    pub fn values(&self) -> slice::Iter<'_, V> {
        self.values.iter()
    }

    pub fn values_mut(&mut self) -> slice::IterMut<'_, V> {
        self.values.iter_mut()
    }

    pub fn into_keys(self) -> vec::IntoIter<K> {
        self.keys.into_iter()
    }

    pub fn into_values(self) -> vec::IntoIter<V> {
        self.values.into_iter()
    }

    pub fn iter(&self) -> iter::Zip<slice::Iter<'_, K>, slice::Iter<'_, V>> {
        self.keys.iter().zip(&self.values)
    }

    pub fn iter_mut(&mut self) -> iter::Zip<slice::Iter<'_, K>, slice::IterMut<'_, V>> {
        self.keys.iter().zip(&mut self.values)
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        let mut kept = 0;
        for at in 0..self.len() {
            if keeps(&self.keys[at], &mut self.values[at]) {
                self.keys.swap(kept, at);
                self.values.swap(kept, at);
                kept += 1;
            }
        }
        self.keys.truncate(kept);
        self.values.truncate(kept);
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        search(&self.keys, key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = search(&self.keys, key) else { return None };
        Some(&self.values[at])
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = search(&self.keys, key) else { return None };
        Some(&mut self.values[at])
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match search(&self.keys, &key) {
            Ok(at) => Some(std::mem::replace(&mut self.values[at], value)),
            Err(at) => {
                self.keys.insert(at, key);
                self.values.insert(at, value);
                None
            }
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = search(&self.keys, key) else { return None };
        self.keys.remove(at);
        Some(self.values.remove(at))
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { map: self, key }
    }
}

/// Outside the map, so that all maps with one type of key share it.
fn search<K: Borrow<Q>, Q: Ord + ?Sized>(keys: &[K], key: &Q) -> Result<usize, usize> {
    keys.binary_search_by(|held| held.borrow().cmp(key))
}

impl<'a, K: Ord, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let Self { map, key } = self;
        let at = match search(&map.keys, &key) {
            Ok(at) => at,
            Err(at) => {
                map.values.insert(at, make());
                map.keys.insert(at, key);
                at
            }
        };
        &mut map.values[at]
    }

    pub fn and_modify(self, change: impl FnOnce(&mut V)) {
        if let Some(value) = self.map.get_mut(&self.key) {
            change(value);
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> ops::Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has this key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        entries.into_iter().collect_tree()
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = iter::Zip<vec::IntoIter<K>, vec::IntoIter<V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.keys.into_iter().zip(self.values)
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = iter::Zip<slice::Iter<'a, K>, slice::Iter<'a, V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = iter::Zip<slice::Iter<'a, K>, slice::IterMut<'a, V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn a_sorted_map_behaves_like_a_b_tree() {
        let mut map = SortedMap::new();
        let mut tree = BTreeMap::new();
        let mut random = SmallRng::seed_from_u64(1);
        for step in 0..10_000_u64 {
            let key = random.next_u64() % 40;
            match random.next_u64() % 16 {
                0..=5 => assert_eq!(map.insert(key, step), tree.insert(key, step)),
                6..=9 => assert_eq!(map.entry(key).or_insert(step), tree.entry(key).or_insert(step)),
                10..=14 => assert_eq!(map.remove(&key), tree.remove(&key)),
                _ => {
                    let keeps = |held: &u64, value: &mut u64| {
                        *value += 1;
                        held % 7 != key % 7
                    };
                    map.retain(keeps);
                    tree.retain(keeps);
                }
            }
            assert!(map.iter().eq(&tree) && map.get(&key) == tree.get(&key), "step {step}: {map:?}, {tree:?}");
        }
    }

    #[test]
    fn the_last_value_of_a_repeated_key_is_collected() {
        let entries = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert!(SortedMap::from(entries).into_iter().eq([(1, 'b'), (2, 'c')]));
        assert_eq!(entries.into_iter().collect_tree::<BTreeMap<_, _>>(), BTreeMap::from(entries));
    }
}
