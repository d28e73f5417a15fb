//! The numbered databases of a bucket. Database 0 is the bucket itself, and the others are nested in it.

use std::sync::atomic::Ordering::Relaxed;

use crate::storage::bucket::{Bucket, MOVING};

/// Databases are numbered from 0 to 15.
pub const DATABASE_COUNT: usize = 16;

impl Bucket {
    /// Which database this is.
    pub fn database_number(&self) -> u8 {
        self.database
    }

    /// Database 0, and those others that have keys, in ascending order.
    pub fn databases(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.others.iter().flat_map(|others| others.iter()))
    }

    /// `None` for a database other than 0 that has no keys in this key slot.
    #[inline]
    pub fn database(&self, number: u8) -> Option<&Self> {
        if number == 0 { Some(self) } else { self.others.as_ref()?.iter().find(|other| other.database == number) }
    }

    /// Panics if there is no such number.
    #[inline]
    pub fn database_mut(&mut self, number: u8) -> &mut Self {
        if number == 0 { self } else { self.nested_mut(number) }
    }

    /// Exchanges the keys of two databases. If both numbers are the same, that database loses its keys, which only the
    /// entries of earlier releases ask for.
    pub fn swap_databases(&mut self, [first, second]: [u8; 2]) {
        if [first, second].iter().all(|number| self.database(*number).is_none_or(Self::is_empty)) {
            return;
        }
        let (mut tables, mut size, mut series, mut cold) = Default::default();
        for number in [first, second, first] {
            let database = self.database_mut(number);
            database.before_losing_tables();
            database.note_all_unsent();
            database.mark_stale();
            // § The keys' new database decides whether they are cache.
            database.forget_cache_keys();
            std::mem::swap(&mut database.tables, &mut tables);
            std::mem::swap(&mut database.size, &mut size);
            std::mem::swap(&mut database.series, &mut series);
            std::mem::swap(&mut database.cold, &mut cold);
        }
        self.context.cache.note_uncounted();
    }

    pub(crate) fn for_each_database(&mut self, mut visit: impl FnMut(&mut Self)) {
        visit(self);
        self.others.iter_mut().flat_map(|others| others.iter_mut()).for_each(visit);
    }

    fn nested_mut(&mut self, number: u8) -> &mut Self {
        assert!(usize::from(number) < DATABASE_COUNT, "database {number}");
        let others = self.others.get_or_insert_default();
        let index = others.binary_search_by_key(&number, |other| other.database).unwrap_or_else(|index| {
            others.reserve_exact(1);
            others.insert(index, Self::new(self.context.clone(), self.key_slot, number));
            // § A move must hear of the keys of a new database too.
            others[index].hooks.store(self.hooks.load(Relaxed) & MOVING, Relaxed);
            index
        });
        &mut others[index]
    }
}
