//! The marks in SCAN cursors. A mark names the groups that this node led when a scan began.
//!
//! A cursor has 18 bits for its mark, which is too few to spell out a set of groups. A mark is therefore a checksum of
//! the set, and the node remembers which set it stands for.
//!
//! § Two remembered sets never share a mark, so a scan that has lost a group or a slot is always refused. A mark that
//! this process does not remember (it was given before a restart, or by another node) is accepted only if it is the
//! checksum of exactly the groups led now.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Marks have 18 bits. Zero is not a mark: it begins a scan.
const MARK_MAX: u64 = (1 << 18) - 1;
/// A set is added only when a scan begins after leaderships or slots have moved. The oldest is forgotten first.
const REMEMBERED_MAX: usize = 1024;

/// A group that this node leads, and how many slots have left it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LedGroup {
    pub id: u32,
    pub departures: u64,
}

/// `tag` is the keyspace's cursor tag in both methods. It is part of the checksum, because a position means nothing to
/// a build that hashes keys differently.
#[derive(Debug, Default)]
pub struct ScanMarks(Mutex<VecDeque<(u64, Vec<LedGroup>)>>);

impl ScanMarks {
    /// The mark for a scan that begins now.
    pub fn begin(&self, tag: u32, led: &[LedGroup]) -> u64 {
        let mut remembered = self.0.lock();
        if let Some((mark, _)) = remembered.iter().rfind(|(_, groups)| groups == led) {
            return *mark;
        }
        let mut mark = checksum(tag, led);
        while remembered.iter().any(|(taken, _)| *taken == mark) {
            mark = mark % MARK_MAX + 1;
        }
        if remembered.len() == REMEMBERED_MAX {
            remembered.pop_front();
        }
        remembered.push_back((mark, led.to_vec()));
        mark
    }

    /// Whether `led` still has every key slot that the scan with this mark began with. Further groups do no harm.
    pub fn is_covered(&self, mark: u64, tag: u32, led: &[LedGroup]) -> bool {
        match self.0.lock().iter().rfind(|(known, _)| *known == mark) {
            Some((_, owed)) => owed.iter().all(|group| led.contains(group)),
            None => mark == checksum(tag, led),
        }
    }
}

/// Departures are added to the hash and not hashed, so that the same groups get another checksum whenever a slot
/// leaves.
fn checksum(tag: u32, led: &[LedGroup]) -> u64 {
    let numbers = std::iter::once(tag).chain(led.iter().map(|group| group.id));
    let bytes: Vec<u8> = numbers.flat_map(u32::to_be_bytes).collect();
    let departures: u64 = led.iter().map(|group| group.departures).sum();
    (u64::from(crc32fast::hash(&bytes)) + departures) % MARK_MAX + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(ids: &[u32]) -> Vec<LedGroup> {
        ids.iter().map(|id| LedGroup { id: *id, departures: 0 }).collect()
    }

    #[test]
    fn a_scan_goes_on_only_while_every_group_it_began_with_is_led_here() {
        let marks = ScanMarks::default();
        let begun = marks.begin(7, &led(&[1, 40]));
        for (ids, expected) in [(&[1, 40][..], true), (&[1, 2, 40], true), (&[1, 41], false), (&[], false)] {
            assert_eq!(marks.is_covered(begun, 7, &led(ids)), expected, "{ids:?}");
        }
        let restarted = ScanMarks::default();
        assert!(restarted.is_covered(begun, 7, &led(&[1, 40])));
        assert!(!restarted.is_covered(begun, 7, &led(&[1, 41])));
        assert!(!restarted.is_covered(begun, 8, &led(&[1, 40])), "another build");
    }

    #[test]
    fn a_scan_ends_with_an_error_when_a_slot_has_left_a_group_of_it() {
        let marks = ScanMarks::default();
        let restarted = ScanMarks::default();
        let after = |departures| [LedGroup { id: 1, departures }];
        let begun = marks.begin(7, &after(3));
        for departures in 3..5000 {
            assert!((1..=MARK_MAX).contains(&marks.begin(7, &after(departures))));
            for marks in [&marks, &restarted] {
                assert_eq!(marks.is_covered(begun, 7, &after(departures)), departures == 3, "{departures}");
            }
        }
        assert_eq!(marks.0.lock().len(), REMEMBERED_MAX);
    }

    #[test]
    fn sets_with_equal_checksums_are_told_apart() {
        let marks = ScanMarks::default();
        let one = led(&[1]);
        let other = [LedGroup { id: 1, departures: MARK_MAX }];
        assert_eq!(checksum(7, &one), checksum(7, &other));
        let first = marks.begin(7, &one);
        let second = marks.begin(7, &other);
        assert!(marks.is_covered(first, 7, &one) && !marks.is_covered(first, 7, &other));
        assert!(marks.is_covered(second, 7, &other) && !marks.is_covered(second, 7, &one));
    }
}
