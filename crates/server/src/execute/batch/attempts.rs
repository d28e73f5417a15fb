//! What `RequestBatch::settle` decides around each attempt: whether to try again, and which time counts against its
//! deadlines. Hot path.

use tokio::time::Instant;

use crate::forward::{Backoff, Deadline};
use crate::local_node::LocalNode;

/// What one attempt has achieved.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttemptOutcome {
    /// A group that this node leads has answered a step from its log.
    pub has_local_answers: bool,
    pub has_remote_answers: bool,
    /// Some step is, or was, for another node.
    pub has_forwarded: bool,
    /// The first step that has not happened.
    pub first_pending: Option<usize>,
    /// No step from `first_pending` on has had an effect.
    pub can_repeat_rest: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Every step has its reply, or an unknown outcome.
    Finish,
    /// The batch ends ahead of this step, and the pipeline collects the rest again.
    CutAheadOf(usize),
    /// The pending steps are routed and run again, after a pause.
    Retry,
}

/// How long a batch may go on trying.
pub(super) struct Waits<'a> {
    /// The pipeline's deadline for finding leaders. It begins at the first wait, and progress resets it.
    pub leaders: &'a mut Deadline,
    /// The deadline of the next ReadIndex. It is apart, because groups are asked also when `leaders` has passed.
    pub read_index: Deadline,
    pub backoff: Backoff,
    /// `None` if `leaders` was not running when the attempt began.
    attempt_began: Option<Instant>,
}

/// A batch that has replies from a log, or has forwarded a step, is cut if it can be. Its replies are then sent,
/// instead of piling up while a leader answers large reads a few at a time. § A step that has had an effect is never
/// cut off, since it would run twice. A cut ahead of the first step would answer nothing.
pub(super) fn next_after(outcome: AttemptOutcome) -> Next {
    let may_cut = outcome.can_repeat_rest && (outcome.has_local_answers || outcome.has_forwarded);
    match outcome.first_pending {
        None => Next::Finish,
        Some(step @ 1..) if may_cut => Next::CutAheadOf(step),
        Some(_) => Next::Retry,
    }
}

impl<'a> Waits<'a> {
    pub fn new(leaders: &'a mut Deadline) -> Self {
        Self { read_index: leaders.rest_or_new(), leaders, backoff: Backoff::MIN, attempt_began: None }
    }

    /// The time that a successful ReadIndex took does not count against the next ReadIndex.
    pub fn note_confirmed_reads(&mut self) {
        self.read_index = self.leaders.rest_or_new();
    }

    /// The time that a refused ReadIndex took is the start of the wait for a leader.
    pub fn note_refused_read_index(&mut self) {
        if !self.leaders.has_begun() {
            *self.leaders = self.read_index;
        }
    }

    pub fn begin_attempt(&mut self) {
        self.attempt_began = self.leaders.pause();
    }

    /// Any answer shows that there is a leader, so the wait starts anew and the next attempt follows at once. Otherwise
    /// neither the attempt that ends the batch nor the longest attempt without an answer counts against the wait.
    pub fn end_attempt(&mut self, outcome: AttemptOutcome, next: Next) {
        if outcome.has_local_answers || outcome.has_remote_answers {
            *self.leaders = Deadline::default();
            self.backoff = Backoff::NONE;
        }
        let Some(began) = self.attempt_began else { return };
        match next {
            Next::Finish | Next::CutAheadOf(_) => self.leaders.exclude(began),
            Next::Retry => self.leaders.note_attempt(began),
        }
    }

    /// After new routes were found, a ReadIndex may take what is left of the wait for leaders.
    pub fn note_new_routes(&mut self, local: &LocalNode) {
        if !self.leaders.is_over(local) {
            self.read_index = *self.leaders;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const IN_VAIN: AttemptOutcome = AttemptOutcome {
        has_local_answers: false,
        has_remote_answers: false,
        has_forwarded: false,
        first_pending: Some(3),
        can_repeat_rest: true,
    };
    const ANSWERED: AttemptOutcome = AttemptOutcome { has_local_answers: true, ..IN_VAIN };
    const FINISHED: AttemptOutcome = AttemptOutcome { first_pending: None, ..IN_VAIN };

    fn has_time_left(deadline: Deadline) -> bool {
        deadline.rest_or_new().has_begun()
    }

    #[test]
    fn a_batch_is_cut_only_behind_an_answer_and_ahead_of_steps_without_effect() {
        for (outcome, expected) in [
            (FINISHED, Next::Finish),
            (IN_VAIN, Next::Retry),
            (ANSWERED, Next::CutAheadOf(3)),
            (AttemptOutcome { has_forwarded: true, ..IN_VAIN }, Next::CutAheadOf(3)),
            (AttemptOutcome { can_repeat_rest: false, ..ANSWERED }, Next::Retry),
            (AttemptOutcome { first_pending: Some(0), ..ANSWERED }, Next::Retry),
        ] {
            assert_eq!(next_after(outcome), expected, "{outcome:?}");
        }
    }

    /// The deadline is 10 s away, and each attempt takes 12 s.
    #[tokio::test(start_paused = true)]
    async fn only_repeated_attempts_in_vain_use_up_the_deadline() {
        let remote = AttemptOutcome { has_remote_answers: true, ..IN_VAIN };
        for (outcomes, has_begun, is_left) in [
            (&[IN_VAIN][..], true, true),
            (&[IN_VAIN, FINISHED], true, true),
            (&[IN_VAIN, IN_VAIN], true, false),
            (&[IN_VAIN, IN_VAIN, ANSWERED], false, false),
            (&[IN_VAIN, IN_VAIN, remote], false, false),
        ] {
            let mut deadline = Deadline::after(Duration::from_secs(10));
            let mut waits = Waits::new(&mut deadline);
            for outcome in outcomes {
                waits.begin_attempt();
                tokio::time::advance(Duration::from_secs(12)).await;
                waits.end_attempt(*outcome, next_after(*outcome));
            }
            assert_eq!((deadline.has_begun(), has_time_left(deadline)), (has_begun, is_left), "{outcomes:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_refused_read_index_starts_the_wait_for_a_leader() {
        let mut deadline = Deadline::default();
        let mut waits = Waits::new(&mut deadline);
        waits.read_index = Deadline::after(Duration::from_secs(10));
        waits.note_confirmed_reads();
        assert!(!waits.leaders.has_begun() && !waits.read_index.has_begun());

        waits.read_index = Deadline::after(Duration::from_secs(10));
        waits.note_refused_read_index();
        assert!(has_time_left(*waits.leaders));

        tokio::time::advance(Duration::from_secs(11)).await;
        assert!(!has_time_left(deadline));
        assert!(!Waits::new(&mut deadline).read_index.has_begun(), "a late batch still asks its groups");
    }
}
