//! Distances against plain arithmetic.

use fearless_simd::Level;
use kvorum_runtime::random::simulated::Chance;

use super::super::distance::{Metric, Space};
use super::super::element::Element;
use super::super::kernel::{self, Term};
use super::super::spec::DIMENSIONS_MAX;
use super::model::draw_unit;

fn draw_blob(element: Element, dimensions: usize, chance: &mut Chance) -> Vec<u8> {
    let mut blob = Vec::new();
    for _ in 0..dimensions {
        let number = match element {
            Element::Int8 => chance.below(256) as f64 - 128.0,
            Element::UInt8 | Element::Bits => chance.below(256) as f64,
            Element::Float16 | Element::BFloat16 | Element::Float32 | Element::Float64 => draw_unit(chance).powi(5),
        };
        element.append(number, &mut blob).expect("the number fits");
    }
    blob
}

fn distance(element: Element, metric: Metric, vectors: [&[f64]; 2]) -> f32 {
    let space = Space::new(element, vectors[0].len(), metric);
    let [a, b] = vectors.map(|numbers| space.of_numbers(numbers).expect("the numbers fit"));
    space.distance(a.point(), b.point())
}

#[test]
fn every_type_and_metric_agrees_with_plain_arithmetic() {
    let mut chance = Chance(1);
    for element in Element::ALL {
        for dimensions in [1, 3, 16, 33, 64, 65, 384] {
            let [a, b]: [Vec<f64>; 2] =
                [(); 2].map(|()| element.values(&draw_blob(element, dimensions, &mut chance)).collect());
            let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(x, y)| x * y).sum::<f64>();
            for (metric, expected) in [
                (Metric::L2, dot(&a, &a) + dot(&b, &b) - 2.0 * dot(&a, &b)),
                (Metric::InnerProduct, 1.0 - dot(&a, &b)),
                (Metric::Cosine, 1.0 - dot(&a, &b) / (dot(&a, &a) * dot(&b, &b)).sqrt()),
            ] {
                let error = (f64::from(distance(element, metric, [&a, &b])) - expected).abs();
                assert!(error <= 2e-6 * expected.abs().max(1.0), "{element:?} {metric:?} {dimensions}: {error}");
            }
            assert_eq!(distance(element, Metric::Cosine, [&a, &a]), 0.0);
        }
    }
}

#[test]
fn the_baseline_instructions_give_the_same_bits_as_the_widest() {
    let mut chance = Chance(2);
    for element in Element::ALL {
        let [a, b] = [(); 2].map(|()| draw_blob(element, 384, &mut chance));
        for term in [Term::Product, Term::SquaredDifference] {
            let sum = |level| kernel::sum(level, element, term, a.as_chunks().0, b.as_chunks().0).to_bits();
            assert_eq!(sum(Level::baseline()), sum(Level::new()), "{element:?} {term:?}");
        }
    }
}

#[test]
fn a_zero_vector_has_the_cosine_distance_1() {
    for element in Element::ALL {
        assert_eq!(distance(element, Metric::Cosine, [&[0.0, 0.0], &[1.0, 2.0]]), 1.0);
        assert_eq!(distance(element, Metric::Cosine, [&[0.0, 0.0], &[0.0, 0.0]]), 1.0);
    }
}

#[test]
fn extreme_components_give_finite_distances() {
    for element in [Element::BFloat16, Element::Float32, Element::Float64] {
        assert_eq!(distance(element, Metric::L2, [&[3e38, 0.0], &[-3e38, 0.0]]), f32::MAX);
        assert_eq!(distance(element, Metric::InnerProduct, [&[3e38, 3e38], &[3e38, -3e38]]), 1.0);
        assert_eq!(distance(element, Metric::InnerProduct, [&[3e38], &[3e38]]), f32::MIN);
        assert_eq!(distance(element, Metric::Cosine, [&[3e38], &[-3e38]]), 2.0);
        assert_eq!(distance(element, Metric::Cosine, [&[1e-30], &[2e-30]]), 0.0);
    }
    let low = vec![-128.0; DIMENSIONS_MAX];
    let high = vec![127.0; DIMENSIONS_MAX];
    assert_eq!(distance(Element::Int8, Metric::L2, [&low, &high]), (DIMENSIONS_MAX * 255 * 255) as f32);
}
