//! Keeps a standby's clock at its source's.
//!
//! § A standby stores expiry times as its source has logged them, by the source's clock. That clock can differ from the
//! wall clock by any offset, so the standby's own wall clocks cannot tell when those times are due.

use std::convert::Infallible;
use std::time::Duration;

use kvorum_group::Group;
use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::clock::Timestamp;

use super::source::Source;
use crate::plane::{Call, GroupCall, Label};

const ASK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn follow_clock(group: &Group, mut source: Source) -> Infallible {
    loop {
        let asked_at = group.time().clock;
        // A link that has stopped keeps data that the source's clock no longer belongs to.
        if group.pair().halt.is_none()
            && let Some(at_source) = ask_clock(&mut source).await
        {
            group.take_time_of_source(asked_at, at_source).await;
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

/// The latest clock of the source's groups. `None` unless all of them answer; the link reports such trouble.
async fn ask_clock(source: &mut Source) -> Option<Timestamp> {
    let hello = source.call(Call::Hello).await.ok()?;
    let calls = hello.groups.iter().map(|group| (*group, GroupCall::Clock)).collect();
    let answer = source.call(Call::Groups { calls, slots: SlotSet::default(), bytes_max: 0 }).await.ok()?;
    let mut latest = None;
    for piece in answer.pieces {
        let Label::Clock(clock) = piece.ok()?.label else { return None };
        latest = latest.max(Some(clock));
    }
    latest
}
