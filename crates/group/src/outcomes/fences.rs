//! The calls that a leader must no longer propose.
//!
//! § If only a link breaks, the origin asks the same leader that it sent the call to. The call may still wait in a
//! queue there, so the leader fences it off before it answers *not done*. A fence also covers the origin's earlier
//! calls. Those that used another link are refused needlessly, and are sent again.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::outcomes::ticket::{CallId, CallTicket};

/// With this many fenced origins, their fences are replaced by a single fence against all calls sent so far.
const ORIGIN_COUNT_MAX: usize = 4096;

#[derive(Debug, Default)]
pub struct Fences(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of the last fenced call of each origin.
    by_origin: BTreeMap<u64, u64>,
    floor_min: u64,
}

impl Fences {
    /// Fences off `call` and its origin's earlier calls. `applied_index` is the leader's, so no call that was sent to
    /// this leader has a higher floor.
    pub fn add(&self, call: CallId, applied_index: u64) {
        let mut state = self.0.lock();
        if state.by_origin.len() >= ORIGIN_COUNT_MAX {
            *state = State { by_origin: BTreeMap::new(), floor_min: applied_index + 1 };
        }
        let last = state.by_origin.entry(call.origin).or_default();
        *last = call.number.max(*last);
    }

    pub fn admits(&self, ticket: &CallTicket) -> bool {
        let state = self.0.lock();
        ticket.floor.index >= state.floor_min
            && state.by_origin.get(&ticket.id.origin).is_none_or(|last| ticket.id.number > *last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_call_stays_fenced_however_many_origins_follow() {
        let fences = Fences::default();
        let admits = |origin, number, floor| fences.admits(&CallTicket::example(origin, number, floor));
        fences.add(CallTicket::example(0, 5, 9).id, 9);
        fences.add(CallTicket::example(0, 3, 9).id, 9);
        assert_eq!([admits(0, 4, 9), admits(0, 5, 9), admits(0, 6, 9), admits(1, 5, 9)], [false, false, true, true]);
        (1..=ORIGIN_COUNT_MAX as u64).for_each(|origin| fences.add(CallTicket::example(origin, 1, 9).id, 9));
        assert_eq!([admits(0, 5, 9), admits(0, 6, 10)], [false, true]);
        assert_eq!(fences.0.lock().by_origin.len(), 1);
    }
}
