//! The tree against a plain vector, with seeded random edits.

use crate::dice::Dice;
use crate::tree::leaf::LEAF_BYTES_MAX;
use crate::tree::node::{Node, Tree};
use crate::tree::write::CHILDREN_MAX;

fn element(dice: &mut Dice) -> Vec<u8> {
    let length = [0, 3, 12, 12, 40, 300, 700, 1024, 1025, 5000][dice.below(10)];
    let bytes = dice.roll().to_be_bytes().map(|byte| byte % 3);
    bytes.into_iter().cycle().take(length).collect()
}

/// Checks the shape and every node's figures.
fn check_structure(tree: &Tree) {
    let recounted = Tree::of_node(tree.node.clone());
    assert_eq!((tree.first, tree.len, tree.memory_bytes), (recounted.first, recounted.len, recounted.memory_bytes));
    match &tree.node {
        Node::Inner(children) => {
            assert!(children.len() <= CHILDREN_MAX);
            assert!(children.iter().all(|child| !child.is_empty() && child.height() + 1 == tree.height()));
            children.iter().for_each(check_structure);
        }
        Node::Leaf(leaf) => assert!(leaf.packed().len() <= LEAF_BYTES_MAX),
        Node::Empty | Node::Single(_) => (),
    }
}

fn edit(tree: &mut Tree, model: &mut Vec<Vec<u8>>, dice: &mut Dice) {
    let rank = dice.below(model.len() + 1);
    let new = element(dice);
    match dice.below(200) {
        0..8 => {
            let rank = [0, rank, model.len()][dice.below(3)];
            let shorten = |mut element: Vec<u8>| {
                element.truncate(new.len());
                element
            };
            let several: Vec<_> = (0..dice.below(12)).map(|_| shorten(element(dice))).collect();
            tree.insert_all(rank, &several);
            model.splice(rank..rank, several);
        }
        8..120 => {
            let rank = [0, rank, rank, model.len()][dice.below(4)];
            tree.insert(rank, &new);
            model.insert(rank, new);
        }
        120..150 if rank < model.len() => {
            tree.replace(rank, &new);
            model[rank] = new;
        }
        150..160 if rank < model.len() => {
            tree.extend_element(rank, &new);
            model[rank].extend(new);
        }
        roll => {
            let count = if roll == 199 && dice.below(8) == 0 { dice.below(model.len() + 1) } else { 1 };
            let range = rank..model.len().min(rank + count);
            tree.remove(range.clone());
            model.drain(range);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_tree_behaves_as_a_vector_and_its_clones_stay_as_they_were() {
    for seed in 0..6 {
        let mut dice = Dice::new(seed);
        let mut tree = Tree::EMPTY;
        let mut model = Vec::new();
        for _ in 0..40 {
            let older = tree.clone();
            let older_model = model.clone();
            (0..dice.below(300)).for_each(|_| edit(&mut tree, &mut model, &mut dice));
            check_structure(&tree);
            assert!(tree.iter().eq(&model) && tree.iter().rev().eq(model.iter().rev()), "seed {seed}");
            assert!(older.iter().eq(&older_model), "seed {seed}");
            let mut patched = older_model;
            for run in tree.changes_since(&older).into_iter().rev() {
                patched.splice(run.older, model[run.newer].to_vec());
            }
            assert!(patched == model, "seed {seed}");
        }
    }
}

#[test]
fn a_sorted_tree_is_searched_as_a_sorted_vector_is() {
    let mut dice = Dice::new(1);
    let mut tree = Tree::EMPTY;
    let mut model = Vec::<Vec<u8>>::new();
    for _ in 0..3000 {
        let key = element(&mut dice);
        let rank = model.partition_point(|element| *element < key);
        assert_eq!((tree.lower_bound(&key), tree.partition_point(|element| element < &key[..])), (rank, rank));
        let expected = model.get(rank).filter(|element| element.starts_with(&key));
        assert_eq!(tree.find(&key), expected.map(|element| (rank, &element[..])).ok_or(rank));
        tree.insert(rank, &key);
        model.insert(rank, key);
    }
    assert!(tree.height() >= 2);
}

#[test]
fn one_change_of_a_large_tree_is_found_as_one_short_run() {
    let older: Tree = (0..100_000u64).map(u64::to_be_bytes).collect();
    assert!(older.memory_bytes() < 11 * older.len(), "appending leaves the leaves full");
    let mut newer = older.clone();
    newer.remove(50_000..50_001);
    let runs = newer.changes_since(&older);
    assert!(matches!(&runs[..], [run] if run.older.contains(&50_000) && run.older.len() < 1000), "{runs:?}");
    assert_eq!(older.changes_since(&older.clone()), []);
}

#[test]
fn several_insertions_at_either_end_leave_the_leaves_full() {
    let ends: [fn(&Tree) -> usize; 2] = [|_| 0, Tree::len];
    for rank_in in ends {
        let mut tree = Tree::EMPTY;
        (0..500).for_each(|_| tree.insert_all(rank_in(&tree), &[&[7u8; 64][..]; 16]));
        check_structure(&tree);
        assert!(tree.memory_bytes() < 69 * tree.len(), "{}", tree.memory_bytes());
    }
}

#[test]
fn scattered_removals_give_their_memory_back() {
    let mut dice = Dice::new(1);
    let mut tree = (0..30_000u64).map(u64::to_be_bytes).collect::<Tree>();
    while tree.len() > 1000 {
        let rank = dice.below(tree.len());
        tree.remove(rank..rank + 1);
    }
    check_structure(&tree);
    assert!(tree.memory_bytes() < 17 * tree.len() && tree.height() == 1, "{}", tree.memory_bytes());
}
