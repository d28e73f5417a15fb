//! Merges the events of slot moves, so that the history tells each job once.
//!
//! The scheduler moves slots in batches, while redis-cli moves them, and a cancellation aborts them, one by one. Moves
//! to the same group for the same reason form a *job*. A job is recorded as one event, with the total number of slots
//! and the time and reason of its start. Its end is recorded once as well.
//!
//! § Events are stored as text, and nodes of all releases must merge them alike. [`JobStep`] is the only writer and the
//! only reader of the texts that are merged, so their wording is a stored format.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use super::{Event, GroupId};

/// The prefix of the reason when an operator names the slots to move; the slots follow it. Such moves always start a
/// job of their own.
pub const SLOTS_NAMED: &str = "an operator named slot(s) ";
/// The last word of the event that ends a group, and of the reasons for moves that empty one.
pub const DISSOLVED: &str = "dissolved";
/// Batches of moves that follow each other within this time belong to the same job.
const JOB_PAUSE_MS_MAX: i64 = 10_000;

/// What an event says about a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum JobStep {
    Begin { count: usize, from: BTreeSet<GroupId>, to: GroupId },
    GiveUp { count: usize, from: GroupId, to: GroupId },
    End { to: GroupId, slot_count: usize },
}

/// The words that follow each number in the text of a step.
const BEGIN_WORDS: [&str; 2] = [" slot(s) are to move from group ", " to group "];
const GIVE_UP_WORDS: [&str; 3] = [" slot(s) stay in group ", ": moving to group ", " is given up"];
const END_WORDS: [&str; 3] = ["group ", " has ", " slots, and no more are on the way to it"];

impl fmt::Display for JobStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begin { count, from, to } => {
                let [first, second] = BEGIN_WORDS;
                let from = Vec::from_iter(from.iter().map(GroupId::to_string));
                write!(f, "{count}{first}{}{second}{to}", from.join(", "))
            }
            Self::GiveUp { count, from, to } => {
                let [first, second, third] = GIVE_UP_WORDS;
                write!(f, "{count}{first}{from}{second}{to}{third}")
            }
            Self::End { to, slot_count } => {
                let [first, second, third] = END_WORDS;
                write!(f, "{first}{to}{second}{slot_count}{third}")
            }
        }
    }
}

impl JobStep {
    /// The inverse of `Display`. `None` for an event about anything else.
    fn of(event: &Event) -> Option<Self> {
        let group = |text: &str| text.parse().ok().map(GroupId);
        if let Some([count, from, to]) = split_at_words(&event.what, &BEGIN_WORDS) {
            let from = from.split(", ").map(group).collect::<Option<_>>()?;
            return Some(Self::Begin { count: count.parse().ok()?, from, to: group(to)? });
        }
        if let Some([count, from, to, ""]) = split_at_words(&event.what, &GIVE_UP_WORDS) {
            return Some(Self::GiveUp { count: count.parse().ok()?, from: group(from)?, to: group(to)? });
        }
        let ["", to, slot_count, ""] = split_at_words(&event.what, &END_WORDS)? else { return None };
        Some(Self::End { to: group(to)?, slot_count: slot_count.parse().ok()? })
    }
}

/// The `N` texts before, between and after `words`.
fn split_at_words<'a, const N: usize>(mut text: &'a str, words: &[&str]) -> Option<[&'a str; N]> {
    let mut pieces = Vec::new();
    for word in words {
        let (piece, rest) = text.split_once(word)?;
        pieces.push(piece);
        text = rest;
    }
    pieces.push(text);
    pieces.try_into().ok()
}

/// Appends `event`, or merges it into an earlier event of the same job.
pub(super) fn note(events: &mut VecDeque<Event>, event: Event) {
    let merged = match JobStep::of(&event) {
        Some(JobStep::Begin { count, from, to }) => merge_beginning(events, &event, count, from, to),
        Some(JobStep::GiveUp { count, from, to }) => merge_giving_up(events, &event, count, (from, to)),
        Some(JobStep::End { .. }) | None => None,
    };
    let Some((at, step)) = merged else { return events.push_back(event) };
    events[at].what = step.to_string();
    events[at].epoch = event.epoch;
    // The job goes on, so it has not ended after all.
    if let JobStep::Begin { to, .. } = step
        && let Some(end) = (at..events.len()).rfind(|end| events[*end].ends_moves_to() == Some(to))
    {
        events.remove(end);
    }
}

/// The index of the event that has just given up moves between the same groups, and its step with `more` slots.
fn merge_giving_up(
    events: &VecDeque<Event>,
    event: &Event,
    more: usize,
    groups: (GroupId, GroupId),
) -> Option<(usize, JobStep)> {
    for (at, other) in events.iter().enumerate().rev() {
        let JobStep::GiveUp { count, from, to } = JobStep::of(other)? else { return None };
        if (from, to) == groups && other.why == event.why {
            return Some((at, JobStep::GiveUp { count: count.saturating_add(more), from, to }));
        }
    }
    None
}

/// The index of the event that began the job which `event` continues, and its step with `more` slots from `sources`.
fn merge_beginning(
    events: &VecDeque<Event>,
    event: &Event,
    more: usize,
    sources: BTreeSet<GroupId>,
    target: GroupId,
) -> Option<(usize, JobStep)> {
    let last = events.iter().rfind(|other| JobStep::of(other).is_some())?;
    if is_pause(last, event) || event.why.starts_with(SLOTS_NAMED) {
        return None;
    }
    for (at, other) in events.iter().enumerate().rev().filter(|(_, other)| !is_beside_jobs(other)) {
        let JobStep::Begin { count, mut from, to } = JobStep::of(other)? else { return None };
        // If a group both receives and gives slots, the order of the moves matters and they are not merged.
        if from.contains(&target) || sources.contains(&to) || purpose(&other.why) != purpose(&event.why) {
            return None;
        }
        if to == target {
            // Events are not merged across an idle period.
            let rested =
                |next: usize| events[next - 1].ends_moves_to().is_some() && is_pause(&events[next - 1], &events[next]);
            from.extend(sources);
            let step = JobStep::Begin { count: count.saturating_add(more), from, to };
            return (!(at + 1..events.len()).any(rested)).then_some((at, step));
        }
    }
    None
}

fn is_pause(earlier: &Event, later: &Event) -> bool {
    later.at.as_ms().saturating_sub(earlier.at.as_ms()) > JOB_PAUSE_MS_MAX
}

impl Event {
    /// The group at which all slots have arrived, if that is what the event says. The event is removed if another batch
    /// follows.
    pub fn ends_moves_to(&self) -> Option<GroupId> {
        let JobStep::End { to, .. } = JobStep::of(self)? else { return None };
        Some(to)
    }
}

/// Replicas and leaderships move at the same time as slots, and proxies die at any time, so their events do not end a
/// job. Any other event does.
fn is_beside_jobs(event @ Event { what, .. }: &Event) -> bool {
    event.is_loss_of_proxies()
        || what.starts_with("a replica ")
        || what.starts_with("group") && !what.ends_with(DISSOLVED)
}

/// The part of a reason that identifies a job: the text before its first number. A reason that names a group to be
/// dissolved is kept whole, because each such group is a separate job.
fn purpose(why: &str) -> &str {
    if why.ends_with(DISSOLVED) {
        return why;
    }
    why.split(|letter: char| letter.is_ascii_digit()).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::Epoch;

    const END: &str = " slots, and no more are on the way to it";

    fn begun(count: usize, from: u32, to: u32) -> String {
        JobStep::Begin { count, from: [GroupId(from)].into(), to: GroupId(to) }.to_string()
    }

    #[test]
    fn steps_are_written_and_read_in_the_words_of_the_releases() {
        let from = GroupId(3);
        let to = GroupId(12);
        for (step, what) in [
            (
                JobStep::Begin { count: 7, from: [from, GroupId(4)].into(), to },
                "7 slot(s) are to move from group 3, 4 to group 12",
            ),
            (JobStep::GiveUp { count: 2, from, to }, "2 slot(s) stay in group 3: moving to group 12 is given up"),
            (JobStep::End { to, slot_count: 9 }, "group 12 has 9 slots, and no more are on the way to it"),
        ] {
            let event = Event { at: Timestamp(0), epoch: Epoch(0), what: step.to_string(), why: String::new() };
            assert_eq!((event.what.as_str(), JobStep::of(&event)), (what, Some(step)));
        }
    }

    #[test]
    fn batches_of_one_job_are_told_once_with_the_time_and_reason_of_the_first() {
        let mut events = VecDeque::new();
        let mut tell = |second: i64, what: String| {
            let why = if what.contains("are to move") { format!("it has {second} %") } else { String::new() };
            note(&mut events, Event { at: Timestamp(second * 1000), epoch: Epoch(0), what, why });
        };
        for (second, count, from, to) in [(0, 32, 3, 1), (2, 20, 3, 2), (4, 9, 4, 1), (60, 1, 3, 1), (62, 2, 3, 2)] {
            tell(second, begun(count, from, to));
            if second == 2 {
                tell(second, "group 3 has left a:1".to_owned());
            }
            tell(second + 1, format!("group {to} has {count}{END}"));
        }
        (0..2).for_each(|_| tell(64, "1 slot(s) stay in group 3: moving to group 1 is given up".to_owned()));
        tell(65, begun(5, 3, 1));
        let line = |event: &Event| format!("{} {} {}", event.at.0 / 1000, event.what.replace(END, ""), event.why);
        let story = [
            "0 41 slot(s) are to move from group 3, 4 to group 1 it has 0 %",
            "2 20 slot(s) are to move from group 3 to group 2 it has 2 %",
            "2 group 3 has left a:1 ",
            "3 group 2 has 20 ",
            "5 group 1 has 9 ",
            "60 1 slot(s) are to move from group 3 to group 1 it has 60 %",
            "61 group 1 has 1 ",
            "62 2 slot(s) are to move from group 3 to group 2 it has 62 %",
            "63 group 2 has 2 ",
            "64 2 slot(s) stay in group 3: moving to group 1 is given up ",
            "65 5 slot(s) are to move from group 3 to group 1 it has 65 %",
        ];
        assert_eq!(events.iter().map(line).collect::<Vec<_>>(), story);
    }

    #[test]
    fn moves_there_and_back_and_those_that_an_operator_named_are_told_each() {
        for (why, ways) in
            [("asked", [(1, 2), (2, 1), (1, 2)]), ("asked", [(2, 1), (2, 4), (4, 1)]), (SLOTS_NAMED, [(1, 2); 3])]
        {
            let mut events = VecDeque::new();
            for (from, to) in ways {
                let what = begun(1, from, to);
                note(&mut events, Event { at: Timestamp(0), epoch: Epoch(0), what, why: why.to_owned() });
            }
            assert_eq!(events.len(), 3, "{events:?}");
        }
    }

    #[test]
    fn slots_of_two_groups_that_are_dissolved_are_not_told_as_one_job() {
        let mut events = VecDeque::new();
        for from in [2, 2, 4] {
            let what = begun(1, from, 1);
            let why = format!("group {from} is to be dissolved");
            note(&mut events, Event { at: Timestamp(0), epoch: Epoch(0), what, why });
        }
        assert_eq!(events.len(), 2, "{events:?}");
    }
}
