//! `kvorum cluster move-slots`: starts moves through any node, then shows how they go until they are over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kvorum_config::HostPort;
use kvorum_protocol::slot::{Slot, Slots};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{ClusterStatus, GroupStatus, MoveProgress};
use kvorum_transfer::client::{Access, Connection, progress};

use crate::web::troubles;

const REPLY_TIME_MAX: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// After this a node that does not know of the moves will not.
const SEEN_WAIT_MAX: Duration = Duration::from_secs(5);
/// Looks that may fail in a row: the node may be restarted meanwhile.
const FAILURES_MAX: usize = 20;
/// The position of a full progress bar.
const BAR_STEPS: u64 = 10_000;

/// What was sent between groups, over the whole cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Sent {
    keys: u64,
    bytes: u64,
}

type Counts = BTreeMap<(u32, String), Sent>;

#[derive(Debug)]
struct Journey {
    to: u32,
    /// Slots that had to move.
    slots: BTreeSet<u16>,
    /// What they held at first, if all their leaders said so.
    bytes: Option<u64>,
    /// The asked node knows of the moves.
    seen: bool,
    began: Instant,
    sent: Sent,
    last: Counts,
    /// A leader was lost with what it had counted since the last look, or its successor's first counts were.
    partial: bool,
}

pub fn move_slots(node: &HostPort, access: &Access, slots: &str, to: u32) -> Result<String, String> {
    let began = Instant::now();
    let before = look(node, access)?;
    let there = owned_by(&before, to);
    let going: BTreeSet<u16> = numbers(slots)?.into_iter().filter(|slot| !there.contains(slot)).collect_tree();
    let bytes = size_of(node, access, &going);
    request(node, access, &["CLUSTER", "KVORUM", "MOVE", slots, &to.to_string()])?;
    let mut journey = Journey {
        to,
        slots: going,
        bytes,
        seen: false,
        began,
        sent: Sent::default(),
        last: sent(&before),
        partial: false,
    };
    let bar = progress::bar(Some(BAR_STEPS));
    let mut failures = 0;
    loop {
        match look(node, access) {
            Ok(status) => {
                failures = 0;
                let Some((position, message)) = journey.advance(&status) else { return journey.end(&status) };
                bar.set_position(position);
                progress::report(&bar, &message);
            }
            Err(error) if failures == FAILURES_MAX => {
                return Err(format!("{error}; the moves go on, see kvorum cluster status"));
            }
            Err(_) => failures += 1,
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

pub fn cancel(node: &HostPort, access: &Access, slots: &str) -> Result<String, String> {
    let wanted = numbers(slots)?;
    let before = look(node, access)?;
    request(node, access, &["CLUSTER", "KVORUM", "MOVE", slots])?;
    let after = look(node, access);
    let after = after.map_err(|error| format!("cancelled, but how many slots stay cannot be told: {error}"))?;
    Ok(cancelled(&wanted, &before, &after))
}

/// What became of the moves of these slots that were under way before.
fn cancelled(slots: &BTreeSet<u16>, before: &ClusterStatus, after: &ClusterStatus) -> String {
    let own = before.moves.iter().filter(|slot_move| slots.contains(&slot_move.slot));
    let (came, stay): (Vec<_>, Vec<_>) = own
        .filter(|slot_move| is_open(slot_move.state))
        .partition(|slot_move| owned_by(after, slot_move.to).contains(&slot_move.slot));
    let came = match came.len() {
        0 => String::new(),
        count => format!("; {count} more had arrived before that"),
    };
    match stay.len() {
        0 if came.is_empty() => "none of these slots is on its way\n".to_owned(),
        count => format!("cancelled: {count} slot(s) stay where they are{came}\n"),
    }
}

fn is_open(state: MoveProgress) -> bool {
    matches!(state, MoveProgress::Waiting | MoveProgress::Repeating)
}

fn numbers(slots: &str) -> Result<BTreeSet<u16>, String> {
    let parsed = Slots::parse(slots).ok_or_else(|| format!("{slots} is not a list of slots such as 0-99,200"))?;
    Ok(parsed.0.into_iter().map(Slot::get).collect_tree())
}

fn request(node: &HostPort, access: &Access, words: &[&str]) -> Result<String, String> {
    let mut client = Connection::open(node, access, REPLY_TIME_MAX).map_err(|error| error.to_string())?;
    client.request(words).map_err(|error| error.to_string())
}

fn look(node: &HostPort, access: &Access) -> Result<ClusterStatus, String> {
    let reply = request(node, access, &["CLUSTER", "KVORUM", "STATUS"])?;
    serde_json::from_str(&reply).map_err(|error| format!("{node} is not a Kvorum of this version: {error}"))
}

/// Without it the time left is guessed from the slots that are there.
fn size_of(node: &HostPort, access: &Access, slots: &BTreeSet<u16>) -> Option<u64> {
    let listed = slots.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    let reply = request(node, access, &["CLUSTER", "KVORUM", "SIZE", &listed]).ok()?;
    serde_json::from_str(&reply).ok()?
}

fn owned_by(status: &ClusterStatus, group: u32) -> BTreeSet<u16> {
    let group = status.groups.iter().find(|known| known.id == group);
    group.into_iter().flat_map(|group| &group.slot_ranges).flat_map(|(first, last)| *first..=*last).collect_tree()
}

/// By group and leader, each of which counts for itself; those that did not answer are missing.
fn sent(status: &ClusterStatus) -> Counts {
    let counted = |group: &GroupStatus| {
        let sent = Sent { keys: group.moved_keys?, bytes: group.moved_bytes? };
        Some(((group.id, group.leader.clone()?), sent))
    };
    status.groups.iter().filter_map(counted).collect_tree()
}

impl Journey {
    /// Returns the progress bar's position and message, or `None` once the moves are over.
    fn advance(&mut self, status: &ClusterStatus) -> Option<(u64, String)> {
        // What a leader had counted when it was first seen is of other moves.
        for (counter, now) in sent(status) {
            let last = self.last.insert(counter, now);
            self.partial |= last.is_none_or(|last| last.bytes > now.bytes);
            let last = last.unwrap_or(now);
            self.sent.keys += now.keys.saturating_sub(last.keys);
            self.sent.bytes += now.bytes.saturating_sub(last.bytes);
        }
        let own = || status.moves.iter().filter(|slot_move| self.slots.contains(&slot_move.slot));
        let all_there = self.slots.is_subset(&owned_by(status, self.to));
        self.seen |= own().next().is_some() || all_there || self.began.elapsed() > SEEN_WAIT_MAX;
        let left =
            if self.seen { own().filter(|slot_move| is_open(slot_move.state)).count() } else { self.slots.len() };
        let done = self.slots.len() - left;
        let megabytes = self.sent.bytes as f64 / 1e6;
        let all = self.bytes.map_or(String::new(), |bytes| format!(" of about {:.1}", bytes as f64 / 1e6));
        let line = format!(
            "{done} of {} slots moved, {} keys, {megabytes:.1}{all} MB{}",
            self.slots.len(),
            self.sent.keys,
            troubles(status).map(|trouble| format!("; {trouble}")).collect::<String>()
        );
        (!self.seen || own().next().is_some()).then(|| (self.position(done), line))
    }

    /// Progress is measured in bytes. It is measured in slots if their size is unknown, or if writes during the move
    /// have made the groups send more than that size.
    fn position(&self, slots_done: usize) -> u64 {
        match self.bytes {
            Some(bytes) if self.sent.bytes < bytes && slots_done < self.slots.len() => {
                BAR_STEPS * self.sent.bytes / bytes
            }
            Some(_) | None => BAR_STEPS * slots_done as u64 / self.slots.len().max(1) as u64,
        }
    }

    fn end(&self, status: &ClusterStatus) -> Result<String, String> {
        let there = self.slots.intersection(&owned_by(status, self.to)).count();
        let Sent { keys, bytes } = self.sent;
        let megabytes = bytes as f64 / 1e6;
        let seconds = self.began.elapsed().as_secs_f64();
        let told = format!(
            "moved {there} of {} slots to group {}: {}{keys} keys, {megabytes:.1} MB in {seconds:.1} s",
            self.slots.len(),
            self.to,
            if self.partial { "at least " } else { "" }
        );
        if there == self.slots.len() {
            Ok(format!("{told}\n"))
        } else {
            Err(format!("{told}; the rest stays where it is: it was cancelled, or see `kvorum cluster events`"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::example;

    #[test]
    fn the_bar_advances_before_the_first_slot_is_there() {
        let mut status = example();
        let mut journey = Journey {
            to: 2,
            slots: [3, 4].into(),
            bytes: Some(40_000_000),
            seen: false,
            began: Instant::now() - Duration::from_secs(10),
            sent: Sent::default(),
            last: sent(&status),
            partial: false,
        };
        let told = |journey: &mut Journey, status: &ClusterStatus| journey.advance(status).unwrap();
        assert_eq!(told(&mut journey, &status).0, 0);
        status.groups[1].moved_bytes = Some(10_000_000);
        status.groups[1].moved_keys = Some(7);
        // A leader that counts since long ago is seen for the first time.
        let group = &mut status.groups[0];
        group.moved_bytes = None;
        group.moved_keys = None;
        told(&mut journey, &status);
        status.groups[0].moved_bytes = Some(90_000_000);
        status.groups[0].moved_keys = Some(90);
        status.groups[0].leader = Some("another".to_owned());
        let (position, line) = told(&mut journey, &status);
        assert_eq!(position, BAR_STEPS / 4);
        assert!(line.starts_with("0 of 2 slots moved, 7 keys, 10.0 of about 40.0 MB"), "{line}");
        assert!(journey.end(&status).unwrap_err().contains(": at least 7 keys"));
        // A slot that has much written to it.
        status.groups[1].moved_bytes = Some(50_000_000);
        status.moves[0].state = MoveProgress::Done;
        assert_eq!(told(&mut journey, &status).0, BAR_STEPS / 2);
        status.moves.clear();
        assert_eq!(journey.advance(&status), None);
    }

    #[test]
    fn what_is_cancelled_is_what_was_under_way() {
        let mut before = example();
        before.moves.truncate(1);
        let slot_move = &mut before.moves[0];
        slot_move.state = MoveProgress::Waiting;
        let slot = slot_move.slot;
        let to = slot_move.to;
        let slots = BTreeSet::from([slot, slot + 1]);
        let mut after = before.clone();
        let target = after.groups.iter_mut().find(|group| group.id == to).expect("a group");
        target.slot_ranges.retain(|(first, last)| !(*first..=*last).contains(&slot));
        let told = |after: &ClusterStatus| cancelled(&slots, &before, after);
        assert_eq!(told(&after), "cancelled: 1 slot(s) stay where they are\n");
        let target = after.groups.iter_mut().find(|group| group.id == to).expect("a group");
        target.slot_ranges.push((slot, slot));
        assert_eq!(told(&after), "cancelled: 0 slot(s) stay where they are; 1 more had arrived before that\n");
        assert_eq!(cancelled(&[slot + 1].into(), &before, &after), "none of these slots is on its way\n");
    }
}
