//! One group's ranges, in the orders in which replicas may send them.

use kvorum_group::EventPlace;
use kvorum_keyspace::Event;
use kvorum_topology::GroupId;

use super::cursor::{Cursor, HOLE_TICKS_MAX};
use super::ranges::{KeyEvent, Range};

#[derive(Clone, Copy, PartialEq)]
enum Sender {
    Proposer,
    Follower,
}

fn place(index: u64) -> EventPlace {
    EventPlace { term: 1, index, number: 0 }
}

fn cursor_at(index: u64) -> Cursor {
    let mut cursor = Cursor::default();
    cursor.skip_to(place(index));
    cursor
}

/// Adds the range of these entries, each of which has one event. Returns the entries that are then delivered.
fn add(cursor: &mut Cursor, sender: Sender, entries: std::ops::Range<u64>) -> Vec<u64> {
    let mut events = Vec::new();
    for index in entries.clone() {
        let event = KeyEvent::new(place(index), Event::Set, 0, b"key").expect("it has a notification");
        postcard::to_extend(&event, &mut events).expect("it is serializable");
    }
    let range = Range::without_events(GroupId(1), place(entries.start), place(entries.end));
    cursor.add(Range { is_proposers: sender == Sender::Proposer, events: &events, ..range });
    delivered(cursor)
}

/// Delivers one event at a time, as a node with many subscribers does.
fn delivered(cursor: &mut Cursor) -> Vec<u64> {
    let mut indexes = Vec::new();
    let mut take_one = |event: KeyEvent<'_>| {
        indexes.push(event.place.index);
        false
    };
    while !cursor.deliver(&mut take_one) {}
    indexes
}

#[test]
fn overlapping_ranges_deliver_each_event_once() {
    let mut cursor = cursor_at(2);
    assert_eq!(add(&mut cursor, Sender::Proposer, 1..4), [2, 3]);
    assert_eq!(add(&mut cursor, Sender::Follower, 1..4), [0; 0]);
    assert_eq!(add(&mut cursor, Sender::Proposer, 3..6), [4, 5]);
    assert_eq!(cursor.bytes(), 0);
}

#[test]
fn a_followers_events_wait_for_the_proposer_until_the_second_tick() {
    let mut cursor = cursor_at(1);
    assert_eq!(add(&mut cursor, Sender::Follower, 1..5), [0; 0]);
    assert_eq!(add(&mut cursor, Sender::Proposer, 1..3), [1, 2]);
    assert!(!cursor.tick());
    assert_eq!(delivered(&mut cursor), [0; 0]);
    assert!(!cursor.tick());
    assert_eq!(delivered(&mut cursor), [3, 4]);
    assert_eq!(cursor.bytes(), 0);
}

#[test]
fn an_echo_without_events_overrides_a_follower_that_has_a_newer_filter() {
    let mut cursor = cursor_at(1);
    assert_eq!(add(&mut cursor, Sender::Follower, 1..3), [0; 0]);
    cursor.add(Range::without_events(GroupId(1), place(1), place(3)));
    assert_eq!(add(&mut cursor, Sender::Proposer, 3..4), [3]);
}

#[test]
fn a_later_range_waits_until_another_replica_fills_the_hole() {
    let mut cursor = cursor_at(1);
    assert_eq!(add(&mut cursor, Sender::Proposer, 4..6), [0; 0]);
    assert_eq!(cursor.hole_end(), Some(place(4)));
    assert_eq!(add(&mut cursor, Sender::Follower, 1..3), [1, 2]);
    assert_eq!(add(&mut cursor, Sender::Follower, 3..5), [3, 4, 5]);
    assert_eq!(cursor.hole_end(), None);
}

#[test]
fn a_hole_that_nobody_fills_becomes_a_gap_also_without_further_events() {
    let mut cursor = cursor_at(1);
    assert_eq!(add(&mut cursor, Sender::Follower, 4..4), [0; 0]);
    assert!((0..HOLE_TICKS_MAX).all(|_| !cursor.tick()));
    assert!(cursor.tick());
    cursor.skip_to(place(4));
    assert_eq!(add(&mut cursor, Sender::Proposer, 4..5), [4]);
    assert!(!cursor.tick());
}

#[test]
fn a_later_term_may_use_the_indexes_of_lost_entries_again() {
    let mut cursor = cursor_at(100);
    let first = EventPlace { term: 2, index: 50, number: 0 };
    let events = postcard::to_vec(&KeyEvent::new(first, Event::Set, 0, b"key").unwrap()).unwrap();
    let range = Range::without_events(GroupId(1), place(50), EventPlace { index: 51, ..first });
    cursor.add(Range { is_proposers: true, events: &events, ..range });
    assert_eq!(delivered(&mut cursor), [50]);
}

#[test]
fn a_dissolved_group_has_ended_only_once_its_last_range_is_reached() {
    let mut cursor = cursor_at(1);
    assert_eq!(add(&mut cursor, Sender::Proposer, 1..3), [1, 2]);
    assert!(!cursor.has_ended());
    cursor.add(Range { is_last: true, ..Range::without_events(GroupId(1), place(5), place(5)) });
    assert!(!cursor.has_ended());
    assert_eq!(add(&mut cursor, Sender::Proposer, 3..5), [3, 4]);
    assert!(cursor.has_ended());
}
