//! How many requests of a pipeline the next batch may take. Hot path.
//!
//! A batch can end early: at one of its bounds, or because only its first writes fitted in a log entry. The batch's
//! other requests are then routed, planned and bounded again in the next batch. If that happened to each full batch, a
//! pipeline would take time in the square of its length, so the window shrinks to about what gets answered.

use crate::execute::batch::STEP_COUNT_MAX;

const STEP_COUNT_MIN: usize = 8;

#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub step_count: usize,
}

impl Window {
    pub const FULL: Self = Self { step_count: STEP_COUNT_MAX };

    /// The window falls by half at most, so that one short batch does not cost a long pipeline further commits.
    pub fn narrowed(self, answered_count: usize) -> Self {
        Self { step_count: (self.step_count / 2).max(2 * answered_count).clamp(STEP_COUNT_MIN, STEP_COUNT_MAX) }
    }

    pub fn widened(self) -> Self {
        Self { step_count: (2 * self.step_count).min(STEP_COUNT_MAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_collected_a_few_times_however_early_the_batches_end() {
        const REQUEST_COUNT: usize = 10_000;
        for answered_max in [1, 3, 8, 100, 700, STEP_COUNT_MAX] {
            let mut window = Window::FULL;
            let mut left = REQUEST_COUNT;
            let mut collected_sum = 0;
            let mut batch_count = 0;
            while left > 0 {
                let collected = window.step_count.min(left);
                let answered = collected.min(answered_max);
                window = if answered < collected { window.narrowed(answered) } else { window.widened() };
                left -= answered;
                collected_sum += collected;
                batch_count += 1;
            }
            assert!(collected_sum <= 9 * REQUEST_COUNT, "{answered_max}: {collected_sum}");
            assert_eq!(batch_count, REQUEST_COUNT.div_ceil(answered_max), "the window adds no batch");
        }
    }
}
