//! Tests of the order of a move's steps: which work comes first, and that no work starves the rest.

use std::collections::BTreeMap;

use kvorum_topology::{MOVE_TRIES_MAX, MetaOp, fixture_topology};

use super::*;

const A: GroupId = GroupId(1);
const B: GroupId = GroupId(2);

/// Group A's view while the first `count` of its slots move to group B.
struct Stage {
    topology: Topology,
    held: BTreeMap<Slot, Held>,
    ended: BTreeMap<Slot, MoveId>,
    is_founded: bool,
    space: DiskSpace,
    turns: Turns,
    now: Instant,
}

impl Stage {
    fn new(count: usize) -> Self {
        let mut topology = fixture_topology(3, 3, 3);
        let slots: BTreeSet<Slot> = topology.slots_of(A).take(count).collect();
        let first = topology.next_move();
        let why = String::new();
        topology
            .apply(&MetaOp::StartMoves { first, to: B, slots: slots.clone(), why, by_hand: false })
            .expect("started");
        let held = slots.iter().map(|slot| (*slot, Held::Owned)).collect();
        let space = DiskSpace::Enough;
        let turns = Turns::default();
        let now = Instant::now();
        Self { topology, held, ended: BTreeMap::new(), is_founded: true, space, turns, now }
    }

    fn ids(&self) -> Vec<MoveId> {
        self.topology.moves().map(|(id, _)| id).collect()
    }

    fn slot(&self, id: MoveId) -> Slot {
        self.topology.slot_move(id).expect("it is known").slot
    }

    fn freeze(&mut self, id: MoveId) {
        self.held.insert(self.slot(id), Held::Frozen { id });
    }

    fn end(&mut self, id: MoveId) {
        self.ended.insert(self.slot(id), id);
    }

    fn next(&mut self) -> Option<Work> {
        let view = View {
            topology: &self.topology,
            group: A,
            is_founded: self.is_founded,
            space: self.space,
            held: &|slot| self.held.get(&slot).copied(),
            ended: &|slot| self.ended.get(&slot).copied().unwrap_or_default(),
        };
        self.turns.next(&view, self.now).map(|(work, _)| work)
    }

    fn all(&mut self) -> Vec<Work> {
        std::iter::from_fn(|| self.next()).collect()
    }
}

#[test]
fn so_many_slots_are_sent_at_once_and_each_has_its_turn() {
    let mut stage = Stage::new(6);
    let ids = stage.ids();
    assert_eq!(stage.all(), ids[..SENT_AT_ONCE].iter().copied().map(Work::Send).collect::<Vec<_>>());
    // The first move fails, and is retried after the moves that have not been tried yet.
    stage.turns.ended(A, Work::Send(ids[0]));
    assert_eq!(stage.all(), [Work::Send(ids[4])]);
    stage.turns.ended(A, Work::Send(ids[1]));
    assert_eq!(stage.all(), [Work::Send(ids[5])]);
    stage.turns.ended(A, Work::Send(ids[2]));
    assert_eq!(stage.all(), [Work::Send(ids[0])]);
}

#[test]
fn a_frozen_slot_that_nobody_works_on_waits_for_none_that_are_sent() {
    let mut stage = Stage::new(300);
    let ids = stage.ids();
    assert_eq!(stage.all().len(), SENT_AT_ONCE);
    // An earlier leader froze the last slot. The other frozen slot is still being sent by this leader.
    stage.freeze(ids[299]);
    stage.freeze(ids[1]);
    assert_eq!(stage.all(), [Work::GiveUp(ids[299])]);
    // That sending task ends without an outcome because the meta group is unreachable. Its move is then aborted before
    // other work.
    stage.turns.ended(A, Work::Send(ids[1]));
    assert_eq!(stage.all(), [Work::GiveUp(ids[1]), Work::Send(ids[4])]);
    stage.turns.ended(A, Work::GiveUp(ids[1]));
    stage.turns.ended(A, Work::Send(ids[2]));
    assert_eq!(stage.next(), Some(Work::GiveUp(ids[1])));
}

#[test]
fn what_the_meta_group_is_not_told_yet_keeps_no_outcome_from_being_logged() {
    let mut stage = Stage::new(40);
    let ids = stage.ids();
    for id in &ids[..30] {
        stage.topology.apply(&MetaOp::CommitMove { id: *id }).expect("committed");
        stage.freeze(*id);
        stage.end(*id);
    }
    stage.all();
    stage.now += FINISH_INTERVAL;
    let finishing = stage.all().into_iter().filter(|work| matches!(work, Work::Finish(..))).count();
    assert_eq!(finishing, SETTLED_AT_ONCE);
    stage.topology.apply(&MetaOp::CommitMove { id: ids[35] }).expect("committed");
    assert_eq!(stage.all(), [Work::Settle(ids[35])]);
    stage.turns.ended(A, Work::Settle(ids[35]));
    stage.end(ids[35]);
    assert_eq!(stage.all(), [], "it has its turn at the meta group after the others");
    stage.turns.ended(A, Work::Finish(ids[3], MoveEnd::Source));
    assert_eq!(stage.all(), [Work::Finish(ids[3], MoveEnd::Source)]);
}

#[test]
fn outcomes_are_told_together_after_a_while_or_when_no_more_come() {
    let mut stage = Stage::new(4);
    let ids = stage.ids();
    let told = |stage: &mut Stage, ended: &[MoveId]| {
        for id in ended {
            stage.topology.apply(&MetaOp::CommitMove { id: *id }).expect("committed");
            stage.end(*id);
        }
        stage.all().into_iter().filter(|work| matches!(work, Work::Finish(..))).count()
    };
    assert_eq!([told(&mut stage, &ids[..1]), told(&mut stage, &ids[1..2])], [0, 0]);
    stage.now += FINISH_INTERVAL;
    assert_eq!(told(&mut stage, &[]), 2, "the others may never end");
    assert_eq!([told(&mut stage, &ids[2..3]), told(&mut stage, &ids[3..])], [0, 2]);
}

#[test]
fn no_outcome_is_logged_before_the_group_has_its_founding_slots() {
    let mut stage = Stage::new(1);
    let id = stage.ids()[0];
    stage.topology.apply(&MetaOp::AbortMove { id, again: false }).expect("aborted");
    (stage.is_founded, stage.held) = (false, BTreeMap::new());
    assert_eq!(stage.all(), []);
    stage.is_founded = true;
    assert_eq!(stage.all(), [Work::Settle(id)]);
}

#[test]
fn a_move_that_has_failed_waits_longer_each_time_before_it_is_sent_again() {
    let mut stage = Stage::new(1);
    for tries in 0..MOVE_TRIES_MAX {
        let id = stage.ids()[0];
        stage.turns.forget(&stage.topology);
        let begun = stage.now;
        while stage.next() != Some(Work::Send(id)) {
            stage.now += Duration::from_millis(500);
        }
        let waited = (stage.now - begun).as_secs();
        assert_eq!(waited, [0, 1, 2, 4, 8, 16, 16, 16][tries as usize]);
        stage.turns.ended(A, Work::Send(id));
        stage.topology.apply(&MetaOp::AbortMove { id, again: true }).expect("aborted");
        for end in [MoveEnd::Source, MoveEnd::Target] {
            stage.topology.apply(&MetaOp::FinishMove { id, end }).expect("finished");
        }
    }
    assert_eq!(stage.ids(), []);
}

#[test]
fn a_group_that_is_low_on_disk_space_is_emptied_and_one_that_can_log_nothing_freezes_no_slot() {
    for (space, sent) in [(DiskSpace::Enough, 1), (DiskSpace::Low, 1), (DiskSpace::Ended, 0)] {
        let mut stage = Stage::new(2);
        let ids = stage.ids();
        stage.space = space;
        // A frozen slot has waiting clients, so it is dealt with whatever the disk space.
        stage.freeze(ids[0]);
        assert_eq!(stage.all(), [Work::GiveUp(ids[0]), Work::Send(ids[1])][..1 + sent], "{space:?}");
    }
}

#[test]
fn slots_that_a_group_refuses_for_want_of_disk_space_leave_the_others_their_turn() {
    let mut stage = Stage::new(20);
    let ids = stage.ids();
    let first = stage.topology.next_move();
    let slots = stage.topology.slots_of(A).skip(20).take(1).collect();
    let op = MetaOp::StartMoves { first, to: GroupId(3), slots, why: String::new(), by_hand: false };
    stage.topology.apply(&op).expect("started");
    stage.held.insert(stage.slot(first), Held::Owned);
    assert_eq!(stage.all().len(), SENT_AT_ONCE);
    for id in &ids[..SENT_AT_ONCE] {
        stage.turns.ended(A, Work::Send(*id));
        stage.turns.refused(B, stage.now);
    }
    assert_eq!(stage.all(), [Work::Send(first)]);
    stage.now += SPACE_DELAY;
    assert_eq!(stage.all().len(), SENT_AT_ONCE - 1, "it may have space again");
}
