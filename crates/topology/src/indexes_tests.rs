//! The rules by which the meta group changes definitions and aliases.

use kvorum_runtime::feature::FLOOR_LEVEL;

use super::IndexEdit::{AddAlias, Alter, Create, DeleteAlias, DropAll, UpdateAlias};
use super::IndexRefusal::{AliasExists, IndexExists, Outdated, TooLarge, TooManyIndexes};
use super::*;
use crate::{MetaOp, fixture_topology};

fn at_level(level: u16) -> Topology {
    Topology { level, ..fixture_topology(3, 3, 3) }
}

fn create(name: &str) -> IndexEdit {
    Create { words: vec![name.to_owned().into()] }
}

fn op(request: u64, edit: IndexEdit) -> MetaOp {
    MetaOp::ChangeIndexes(IndexChange { request, edit })
}

#[test]
fn names_are_unique_and_ids_are_never_reused() {
    let mut topology = at_level(FLOOR_LEVEL);
    let alias = || Bytes::from("x");
    let large = Create { words: vec!["c".into(), vec![0; INDEXES_BYTES_MAX].into()] };
    // The last column has the ids that the names a, b and x lead to.
    let steps = [
        (create("a"), Ok(()), [1, 0, 0]),
        (create("a"), Err(IndexExists), [1, 0, 0]),
        (create("b"), Ok(()), [1, 2, 0]),
        (large, Err(TooLarge), [1, 2, 0]),
        (AddAlias { alias: "b".into(), id: 1 }, Err(IndexExists), [1, 2, 0]),
        (AddAlias { alias: alias(), id: 1 }, Ok(()), [1, 2, 1]),
        (AddAlias { alias: alias(), id: 2 }, Err(AliasExists), [1, 2, 1]),
        (create("x"), Err(AliasExists), [1, 2, 1]),
        (Alter { id: 1, words: vec!["a".into(), "more".into()] }, Ok(()), [3, 2, 3]),
        (IndexEdit::Drop { id: 1 }, Err(Outdated), [3, 2, 3]),
        (UpdateAlias { alias: alias(), id: 1 }, Err(Outdated), [3, 2, 3]),
        (UpdateAlias { alias: alias(), id: 2 }, Ok(()), [3, 2, 2]),
        (DeleteAlias { alias: alias(), id: 3 }, Err(Outdated), [3, 2, 2]),
        (IndexEdit::Drop { id: 2 }, Ok(()), [3, 0, 0]),
        (create("b"), Ok(()), [3, 4, 0]),
        (DropAll, Ok(()), [0, 0, 0]),
        (create("a"), Ok(()), [5, 0, 0]),
    ];
    for (request, (edit, result, ids)) in (0..).zip(steps) {
        let version = topology.indexes.version();
        topology.apply(&op(request, edit)).unwrap();
        let indexes = topology.indexes();
        assert_eq!(indexes.result_of(request), Some(result), "step {request}");
        assert_eq!([b"a", b"b", b"x"].map(|name| indexes.find(name).map_or(0, |index| index.id)), ids);
        assert_eq!(indexes.version(), version + u64::from(result.is_ok()));
        assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);
    }
}

#[test]
fn a_late_duplicate_does_nothing() {
    let mut topology = at_level(FLOOR_LEVEL);
    for op in [op(1, DropAll), op(2, create("a"))] {
        assert_eq!(topology.apply(&op), Ok(MetaOutcome::Changed));
    }
    assert_eq!(topology.apply(&op(1, DropAll)), Ok(MetaOutcome::Unchanged));
    assert!(topology.indexes().find(b"a").is_some());
}

#[test]
fn the_numbers_of_indexes_and_receipts_are_limited() {
    let mut indexes = StoredIndexes::default();
    (0..INDEX_COUNT_MAX).for_each(|number| indexes.edit(&create(&number.to_string())).unwrap());
    indexes.receipts = vec![(0, Ok(())); RECEIPTS_KEPT].into();
    indexes.apply(&IndexChange { request: 1, edit: create("a") });
    assert_eq!((indexes.result_of(1), indexes.receipts.len()), (Some(Err(TooManyIndexes)), RECEIPTS_KEPT));
}
