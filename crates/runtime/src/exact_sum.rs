//! Sums of doubles that are rounded only once, at the end.
//!
//! § A query's groups each add up their own values. The total must not depend on where the values lie or in which order
//! they come, and an exact sum does not. It is kept as a few doubles whose bits do not overlap, as in Shewchuk's
//! "Adaptive Precision Floating-Point Arithmetic" (1997).

use serde::{Deserialize, Serialize};

/// 2^960. Fewer than 2^63 smaller terms cannot overflow.
const HUGE_MIN: f64 = f64::from_bits((1023 + 960) << 52);
/// 2^128.
const SCALE: f64 = f64::from_bits((1023 + 128) << 52);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ExactSum {
    parts: Parts,
    huge: Option<Box<Huge>>,
}

/// The terms that could make the other parts overflow.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Huge {
    /// Divided by `SCALE`.
    scaled: Parts,
    /// The sum of the infinite terms and NaNs.
    not_finite: f64,
}

/// By rising magnitude, without zeros.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Parts(Vec<f64>);

impl ExactSum {
    pub fn add(&mut self, term: f64) {
        if term.abs() < HUGE_MIN {
            self.parts.add(term);
        } else if term.is_finite() {
            self.huge.get_or_insert_default().scaled.add(term / SCALE);
        } else {
            self.huge.get_or_insert_default().not_finite += term;
        }
    }

    /// Adds the product with its rounding error.
    pub fn add_product(&mut self, left: f64, right: f64) {
        let product = left * right;
        self.add(product);
        if product.is_finite() {
            self.add(left.mul_add(right, -product));
        }
    }

    pub fn merge(&mut self, other: &Self) {
        other.parts.0.iter().for_each(|part| self.parts.add(*part));
        if let Some(other) = &other.huge {
            let own = self.huge.get_or_insert_default();
            other.scaled.0.iter().for_each(|part| own.scaled.add(*part));
            own.not_finite += other.not_finite;
        }
    }

    /// Doubles whose exact sum this is.
    pub fn terms(&self) -> impl Iterator<Item = f64> + Clone {
        let huge = self.huge.iter().map(|huge| huge.scaled.rounded() * SCALE + huge.not_finite);
        self.parts.0.iter().copied().chain(huge)
    }

    pub fn total(&self) -> f64 {
        self.divided_by(1.0)
    }

    /// A mean is finite even if the total is not.
    pub fn divided_by(&self, count: f64) -> f64 {
        let quotient = self.parts.rounded() / count;
        match self.huge.as_deref() {
            None => quotient,
            Some(Huge { scaled, not_finite }) if *not_finite == 0.0 => quotient + scaled.rounded() / count * SCALE,
            Some(Huge { not_finite, .. }) => *not_finite,
        }
    }

    /// Its memory beside its own size.
    pub fn heap_bytes(&self) -> usize {
        let huge = self.huge.as_ref().map_or(0, |huge| size_of::<Huge>() + huge.scaled.0.capacity() * size_of::<f64>());
        self.parts.0.capacity() * size_of::<f64>() + huge
    }
}

impl Parts {
    fn add(&mut self, mut carried: f64) {
        self.0.retain_mut(|part| {
            (carried, *part) = sum_and_error(carried, *part);
            *part != 0.0
        });
        if carried != 0.0 {
            self.0.push(carried);
        }
    }

    /// The nearest double.
    fn rounded(&self) -> f64 {
        let mut sum = 0.0;
        let mut rest = &self.0[..];
        while let Some((part, lower)) = rest.split_last() {
            let error;
            ((sum, error), rest) = (sum_and_error(sum, *part), lower);
            if error != 0.0 {
                // An error of half a unit was a tie, which a lower part with the error's sign decides the other way.
                let other = sum + 2.0 * error;
                let is_beyond = rest.last().is_some_and(|next| (*next < 0.0) == (error < 0.0));
                return if is_beyond && other - sum == 2.0 * error { other } else { sum };
            }
        }
        sum
    }
}

fn sum_and_error(one: f64, other: f64) -> (f64, f64) {
    let (larger, smaller) = if one.abs() >= other.abs() { (one, other) } else { (other, one) };
    let sum = larger + smaller;
    (sum, smaller - (sum - larger))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum_of(terms: &[f64]) -> ExactSum {
        let mut sum = ExactSum::default();
        terms.iter().for_each(|term| sum.add(*term));
        sum
    }

    #[test]
    fn a_sum_is_the_nearest_double_in_any_order_and_however_it_is_divided() {
        let mut state = 7_u64;
        let mut draw = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state >> 40
        };
        for _ in 0..5000 {
            // Few bits make ties common.
            let mut term = || i128::from(draw() % 7).wrapping_sub(3) << (draw() % 110);
            let terms: Vec<i128> = (0..9).map(|_| term()).collect();
            let expected = terms.iter().sum::<i128>() as f64;
            let terms = terms.iter().map(|term| *term as f64);
            let terms: Vec<f64> = terms.collect();
            let (first, second) = terms.split_at(draw() as usize % terms.len());
            let mut merged = sum_of(second);
            merged.merge(&sum_of(first));
            assert_eq!([sum_of(&terms).total(), merged.total()], [expected; 2], "{terms:?}");
        }
    }

    #[test]
    fn huge_and_infinite_terms_give_what_their_exact_sum_does() {
        assert_eq!(sum_of(&[f64::MAX, f64::MAX, 1.5, -f64::MAX, -f64::MAX]).total(), 1.5);
        assert_eq!(sum_of(&[f64::MAX, f64::MAX]).total(), f64::INFINITY);
        assert_eq!(sum_of(&[f64::MAX, f64::MAX]).divided_by(2.0), f64::MAX);
        assert_eq!(sum_of(&[f64::MAX, f64::MAX, f64::NEG_INFINITY]).total(), f64::NEG_INFINITY);
        assert!(sum_of(&[f64::INFINITY, f64::NEG_INFINITY]).total().is_nan() && sum_of(&[]).divided_by(0.0).is_nan());
    }
}
