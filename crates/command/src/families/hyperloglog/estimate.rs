//! The number of distinct elements, estimated from how many registers hold each value.
//!
//! This is the improved estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches",
//! which Redis uses too. Its standard error is 0.81 %.

use std::f64::consts::LN_2;

use crate::families::hyperloglog::registers::{REGISTER_COUNT, VALUE_MAX};

/// The number of registers with each value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Histogram(pub [u32; 64]);

impl Histogram {
    /// Counts values that come four at a time. Each of the four has counters of its own, because most values are equal,
    /// and increments of one counter would wait for each other.
    pub fn of_quads(quads: impl Iterator<Item = [u8; 4]>) -> Self {
        let mut counts = [[0; 64]; 4];
        for [a, b, c, d] in quads {
            counts[0][usize::from(a % 64)] += 1;
            counts[1][usize::from(b % 64)] += 1;
            counts[2][usize::from(c % 64)] += 1;
            counts[3][usize::from(d % 64)] += 1;
        }
        Self(std::array::from_fn(|value| counts.iter().map(|lane| lane[value]).sum()))
    }

    pub fn estimate(&self) -> i64 {
        let registers = REGISTER_COUNT as f64;
        let count = |value: usize| f64::from(self.0[value]);
        let saturated = registers * tau(1.0 - count(VALUE_MAX) / registers);
        let raised = (1..VALUE_MAX).rev().fold(saturated, |sum, value| (sum + count(value)) / 2.0);
        let sum = raised + registers * sigma(count(0) / registers);
        libm::round(0.5 / LN_2 * registers * registers / sum) as i64
    }
}

/// The correction for a share `x` of empty registers: x + Σ x^(2^k) · 2^(k-1), for k from 1.
fn sigma(x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let steps = std::iter::successors(Some((x * x, 1.0)), |(power, weight)| Some((power * power, weight * 2.0)));
    limit(x, steps.map(|(power, weight)| power * weight))
}

/// The correction for a share `1 - x` of saturated registers: (1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3, for k from 1.
fn tau(x: f64) -> f64 {
    if x == 0.0 {
        return 0.0;
    }
    let steps =
        std::iter::successors(Some((libm::sqrt(x), 0.5)), |(root, weight)| Some((libm::sqrt(*root), weight / 2.0)));
    limit(1.0 - x, steps.map(|(root, weight)| -(1.0 - root) * (1.0 - root) * weight)) / 3.0
}

/// Adds terms to `sum` until a term is too small to change it.
fn limit(mut sum: f64, terms: impl Iterator<Item = f64>) -> f64 {
    for term in terms {
        if sum + term == sum {
            break;
        }
        sum += term;
    }
    sum
}
