//! Queries: exact scans, walks, filters, ties, options and the deadline.

use roaring::RoaringBitmap;

use super::super::graph::{EdgeList, Graph};
use super::super::query::{Goal, Query};
use super::super::walk::{Beam, Walk};
use super::super::{VectorError, VectorIndex};
use super::model::Model;

#[test]
fn a_scan_equals_brute_force_through_puts_and_removals() {
    // The long vectors spread over several chunks.
    for (dimensions, id_count) in [(3, 200), (1100, 24)] {
        let mut model = Model::new(&format!("FLAT TYPE FLOAT64 DIM {dimensions} DISTANCE_METRIC L2"), 3);
        for round in 0..6 {
            for _ in 0..id_count {
                let id = model.chance.below(id_count) as u32;
                if model.chance.below(4) < round % 4 { model.remove(id) } else { model.put_drawn(id) }
            }
            for spacing in [1, 3, 7] {
                let mut among: RoaringBitmap = (0..300).step_by(spacing).collect();
                among.remove(round as u32);
                let query = model.draw();
                let ranking = model.ranking(&query, &among);
                for k in [0, 5, usize::MAX] {
                    assert_eq!(model.nearest(&query, k, &among, 1), ranking[..k.min(ranking.len())]);
                }
                let Some(&(_, radius)) = ranking.get(ranking.len() / 2) else { continue };
                let hits = model.index.within(&query, radius, &among, None, &|| false).unwrap();
                assert_eq!(hits, ranking[..=ranking.len() / 2]);
            }
        }
    }
}

#[test]
fn ties_with_the_last_hit_are_included() {
    let mut model = Model::new("FLAT TYPE INT8 DIM 1 DISTANCE_METRIC L2", 1);
    for (id, number) in [3.0, 2.0, -2.0, 5.0, 2.0, 1.0, -2.0, 2.0].into_iter().enumerate() {
        model.put(id as u32, model.spec.of_numbers(&[number]).unwrap());
    }
    let hits = model.nearest(&model.spec.of_numbers(&[0.0]).unwrap(), 2, &model.ids(), 1);
    assert_eq!(hits, [(5, 1.0), (1, 4.0), (2, 4.0), (4, 4.0), (6, 4.0), (7, 4.0)]);
}

#[test]
fn a_walk_finds_the_nearest_with_every_metric_and_with_a_filter() {
    for metric in ["L2", "IP", "COSINE"] {
        let mut model = Model::linked(metric, 300);
        for among in [model.ids(), (0..300).filter(|id| id % 3 != 0).collect()] {
            let recall = model.recall(&among, 15);
            assert!(recall >= 0.9, "{metric}: {recall}");
        }
    }
}

#[test]
fn an_id_with_several_vectors_counts_once_at_its_nearest() {
    for algorithm in ["FLAT", "HNSW M 4 EF_CONSTRUCTION 20"] {
        let mut model = Model::new(&format!("{algorithm} TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2"), 5);
        for _ in 0..500 {
            let id = model.chance.below(150) as u32;
            let mut vectors = model.vectors.get(&id).cloned().unwrap_or_default();
            vectors.retain(|_| model.chance.below(3) > 0);
            vectors.extend((0..model.chance.below(6)).map(|_| model.draw_in(u64::from(id % 8))));
            if vectors.is_empty() {
                model.remove(id)
            } else {
                model.put_several(id, vectors)
            }
            model.step();
        }
        model.settle();
        let recall_min = if algorithm == "FLAT" { 1.0 } else { 0.9 };
        for among in [model.ids(), (0..150).filter(|id| id % 3 != 0).collect(), (0..150).step_by(7).collect()] {
            assert!(model.recall(&among, 10) >= recall_min);
            let query = model.draw();
            let ranking = model.ranking(&query, &among);
            assert_eq!(model.index.within(&query, ranking[4].1, &among, Some(0.5), &|| false).unwrap(), ranking[..5]);
        }
        if algorithm != "FLAT" {
            model.check_graph();
            let (&id, vectors) = model.vectors.first_key_value().unwrap();
            let longer = [vectors.clone(), vec![model.draw()]].concat();
            model.put_several(id, longer);
            assert_eq!(model.index.unlinked_count(), 1);
        }
    }
}

#[test]
fn a_beam_that_counts_ids_finds_as_many_as_it_is_wide() {
    let mut model = Model::linked("L2", 0);
    for id in 0..40 {
        let vectors = (0..8).map(|_| model.draw_in(u64::from(id))).collect();
        model.put_several(id, vectors);
    }
    model.settle();
    let query = model.vectors[&0][0].point();
    let slab = &model.index.slab;
    let mut never = |_| false;
    let (mut walk, _) = Walk::start(slab, model.graph(), query, &mut never).unwrap();
    let hits = walk.search(0, Beam { counts_ids: true, ..Beam::of_width(5) }, |_| true).unwrap();
    let ids: RoaringBitmap = hits.iter().filter_map(|hit| slab.id(hit.node)).collect();
    assert_eq!((hits.len(), ids.len()), (5, 5));
}

#[test]
fn a_walk_finds_a_range() {
    let mut model = Model::linked("L2", 300);
    let among: RoaringBitmap = (0..300).filter(|id| id % 5 != 0).collect();
    for rank in [0, 10, 100] {
        let query = model.draw();
        let ranking = model.ranking(&query, &among);
        let hits = model.index.within(&query, ranking[rank].1, &among, Some(0.2), &|| false).unwrap();
        assert_eq!(hits, ranking[..=rank]);
    }
}

#[test]
fn a_vector_is_found_before_it_is_linked_and_never_after_its_removal() {
    let mut model = Model::linked("L2", 200);
    for id in 190..210 {
        let old = model.vectors.get(&id).map(|vectors| vectors[0].clone());
        model.put_drawn(id);
        assert_eq!(model.nearest(&model.vectors[&id][0], 1, &model.ids(), 1), [(id, 0.0)]);
        if let Some(old) = old {
            assert!(model.nearest(&old, 1, &model.ids(), 10)[0].1 > 0.0);
        }
    }
    assert!(model.index.unlinked_count() >= 20);
}

#[test]
fn a_walk_that_finds_fewer_than_k_falls_back_to_the_scan() {
    let mut model = Model::new("FLAT TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2", 1);
    (0..20).for_each(|id| model.put_drawn(id));
    // Every node has an edge to it, but only from its partner, so that a walk sees two nodes.
    let mut graph = Graph::new(2, (0..20).collect());
    (0..20).for_each(|node| graph.admit(node, 0));
    (0..20).for_each(|node| graph.set_edges(&EdgeList { node, layer: 0, edges: vec![node ^ 1] }));
    let vector = model.draw();
    let among = model.ids();
    let slab = &model.index.slab;
    let point = vector.point();
    let goal = Goal::Nearest { k: 3 };
    let query = Query { slab, point, among: &among, match_count: 20, goal, is_over: &|| false };
    assert_eq!(query.walk(&graph, Beam::of_width(3)).unwrap(), model.ranking(&vector, &among)[..3]);
}

#[test]
fn few_matches_are_scanned_exactly_despite_a_poor_graph() {
    let mut model = Model::new("HNSW TYPE FLOAT32 DIM 16 DISTANCE_METRIC L2 M 2 EF_CONSTRUCTION 1", 1);
    model.index = VectorIndex::new(model.spec.clone());
    (0..200).for_each(|id| model.put_drawn(id));
    model.settle();
    assert_eq!(model.recall(&model.ids(), 5), 1.0);
}

#[test]
fn copies_of_one_vector_do_not_trap_a_walk() {
    let mut model = Model::linked("L2", 0);
    let copy = model.draw();
    for id in 0..300 {
        if id % 3 == 0 || id < 50 { model.put(id, copy.clone()) } else { model.put_drawn(id) }
    }
    model.settle();
    model.check_graph();
    let recall = model.recall(&model.ids(), 20);
    assert!(recall >= 0.9, "{recall}");
}

#[test]
fn bad_options_and_a_passed_deadline_are_errors() {
    let mut model = Model::linked("L2", 20);
    let query = model.draw();
    let among = model.ids();
    for ef in [0, 1_000_001] {
        let error = model.index.nearest(&query, 1, &among, Some(ef), &|| false).unwrap_err();
        assert!(matches!(error, VectorError::OutOfRange { attribute: "EF_RUNTIME", .. }));
    }
    for radius in [-1.0, f32::NAN] {
        assert_eq!(model.index.within(&query, radius, &among, None, &|| false), Err(VectorError::BadRadius));
    }
    let error = model.index.within(&query, 1.0, &among, Some(0.0), &|| false).unwrap_err();
    assert!(matches!(error, VectorError::BadValue { attribute: "EPSILON", .. }));
    assert_eq!(model.index.within(&query, 1.0, &among, None, &|| true), Err(VectorError::Timeout));
    assert_eq!(model.index.nearest(&query, 1, &among, Some(1), &|| true), Err(VectorError::Timeout));
}
