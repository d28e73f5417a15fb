//! Linking, sweeping and memory, while vectors change.

use super::super::hnsw::LIVE_PER_DEAD_AT_SWEEP;
use super::model::{CLUSTER_COUNT, Model};

fn scale() -> u32 {
    if std::env::var_os("KVORUM_TEST_LONG").is_some() { 10 } else { 1 }
}

#[test]
#[ignore = "ci"]
fn ci_recall_holds_after_every_vector_was_replaced_five_times() {
    let count = 300 * scale();
    let mut model = Model::linked("COSINE", count);
    let before = model.recall(&model.ids(), 30);
    for id in (0..5).flat_map(|_| 0..count) {
        model.put_drawn(id);
        model.settle();
        // The graph is mended and never dropped, and its places are reused.
        assert!(model.index.slab.dead_count() * LIVE_PER_DEAD_AT_SWEEP <= count as usize);
        assert!(model.index.slab.node_bound() <= count + count / 8);
    }
    model.check_graph();
    let after = model.recall(&model.ids(), 30);
    assert!(after >= 0.95 && after >= before - 0.02, "{before} before, {after} after");
}

#[test]
fn recall_holds_after_whole_clusters_were_deleted() {
    let count = 400 * scale();
    let mut model = Model::linked("L2", count);
    for cluster in 0..4 {
        (cluster..count).step_by(CLUSTER_COUNT as usize).for_each(|id| model.remove(id));
        assert!(model.index.slab.dead_count() > 0);
        let unswept = model.recall(&model.ids(), 10);
        model.settle();
        model.check_graph();
        assert_eq!(model.index.slab.dead_count(), 0);
        let swept = model.recall(&model.ids(), 10);
        assert!(unswept >= 0.85 && swept >= 0.85, "{unswept} before the sweep, {swept} after");
    }
}

#[test]
fn separate_clusters_stay_reachable_while_most_vectors_are_deleted() {
    let count = 400 * scale();
    let mut model = Model::new("HNSW TYPE FLOAT32 DIM 16 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 20", 2);
    (0..count).for_each(|id| model.put_drawn(id));
    model.settle();
    // The oldest nodes go first. They hold the long edges between the clusters.
    for id in 0..count * 3 / 4 {
        model.remove(id);
        model.settle();
    }
    model.check_graph();
    let among = model.ids();
    let mut nearest_count = 0;
    let mut range_count = 0;
    let range_len = model.vectors.len() / 4;
    for cluster in (0..CLUSTER_COUNT).cycle().take(24) {
        let query = model.draw_in(cluster);
        let ranking = model.ranking(&query, &among);
        nearest_count += model.nearest(&query, 10, &among, 60).iter().filter(|hit| ranking[..10].contains(hit)).count();
        range_count +=
            model.index.within(&query, ranking[range_len - 1].1, &among, Some(0.1), &|| false).unwrap().len();
    }
    assert!(nearest_count * 100 >= 24 * 10 * 95, "{nearest_count}");
    assert!(range_count * 100 >= 24 * range_len * 90, "{range_count}");
}

#[test]
fn plans_are_safe_whatever_comes_between_planning_and_applying() {
    for seed in 0..u64::from(6 * scale()) {
        let mut model = Model::new("HNSW TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 2 EF_CONSTRUCTION 6", seed);
        let id_count = [4, 20, 60][seed as usize % 3];
        for round in 0..400 {
            let plans = [model.index.plan_upkeep(), (round % 7 == 0).then(|| model.index.plan_upkeep()).flatten()];
            for plan in plans {
                let change_count = if round % 150 == 0 { id_count } else { model.chance.below(5) / 3 };
                for _ in 0..change_count {
                    let id = model.chance.below(id_count) as u32;
                    if model.chance.below(4) == 0 { model.remove(id) } else { model.put_drawn(id) }
                }
                plan.into_iter().for_each(|plan| model.index.apply_upkeep(plan));
            }
            if round % 4 == 0 {
                model.check_graph();
                model.recall(&model.ids(), 1);
            }
        }
        model.settle();
        model.check_graph();
    }
}

#[test]
fn a_plan_does_not_link_the_vector_that_took_its_place() {
    let mut model = Model::linked("L2", 20);
    model.put_drawn(20);
    let node = model.index.slab.next_node(20, None);
    let plan = model.index.plan_upkeep().unwrap();
    model.put_drawn(20);
    assert_eq!(model.index.slab.next_node(20, None), node);
    model.index.apply_upkeep(plan);
    assert_eq!(model.index.unlinked_count(), 1);
}

#[test]
fn a_vector_that_keeps_changing_does_not_hold_up_the_others() {
    let mut model = Model::linked("L2", 0);
    (0..10).for_each(|id| model.put_drawn(id));
    for _ in 0..10 {
        let plan = model.index.plan_upkeep().unwrap();
        model.put_drawn(0);
        model.index.apply_upkeep(plan);
    }
    assert_eq!(model.index.unlinked_count(), 1);
}

#[test]
fn an_equal_vector_keeps_its_node() {
    let mut model = Model::linked("L2", 10);
    model.put(3, model.vectors[&3][0].clone());
    assert!(model.index.plan_upkeep().is_none());
}

#[test]
fn dead_nodes_are_bounded_without_upkeep() {
    let mut model = Model::linked("L2", 60);
    for id in 0..60 {
        model.put_drawn(id);
        model.check_graph();
    }
    assert_eq!((model.index.slab.dead_count(), model.index.unlinked_count()), (0, 60));
    assert_eq!(model.recall(&model.ids(), 3), 1.0);
}

#[test]
fn each_removal_frees_its_bytes_at_once() {
    for algorithm in ["FLAT", "HNSW M 2 EF_CONSTRUCTION 2"] {
        let mut model = Model::new(&format!("{algorithm} TYPE FLOAT64 DIM 512 DISTANCE_METRIC L2"), 1);
        (0..50).for_each(|id| model.put_drawn(id));
        model.settle();
        assert!((50 * 4096..50 * 4400 + (128 << 10)).contains(&model.index.bytes()), "{}", model.index.bytes());
        for id in (0..50).map(|position| position * 7 % 50) {
            let before = model.index.bytes();
            model.remove(id);
            assert!(model.index.bytes() + 4096 <= before);
        }
        assert_eq!(model.index.bytes(), 0);
    }
}
