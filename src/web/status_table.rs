//! The cluster's status as text, for `kvorum cluster status` and for curl.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use comfy_table::{Table, presets};
use kvorum_config::{Storage, TimeSpan};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{
    ClusterStatus, EvictOnlyStatus, GroupCount, GroupCountStatus, GroupStatus, MoveProgress, NodeMemory, NodeState,
    PairStatus, PromotionStep, ReplicaStatus, RoleName, SettingDifference, SpreadStatus,
};

use crate::web::verdict::{Verdict, is_down, may_vote, stalls};

const SLOTS_EXPLAINED: &str =
    "each of the 1024 slots holds 16 of the 16384 key slots that MOVED names: see `kvorum cluster locate KEY`";
const PLAIN_SLOTS_EXPLAINED: &str = "`kvorum cluster locate KEY` names the slot and the group of a key";

/// First what is wrong, then the nodes, then the groups.
pub fn table(status: &ClusterStatus) -> String {
    let status = &sorted_by_address(status.clone());
    let names = short_names(status);
    let verdict = Verdict::of(status);
    let mut text = String::new();
    let mut line = |words: std::fmt::Arguments<'_>| {
        writeln!(text, "{words}").expect("writing into a String cannot fail");
    };
    let cluster = if status.cluster_id.is_empty() { "not formed yet" } else { status.cluster_id.as_str() };
    line(format_args!("cluster {cluster}   epoch {}   {}", status.epoch, verdict.headline()));
    verdict.advice().for_each(|advice| line(format_args!("{advice}")));
    status.pair.iter().for_each(|pair| line(format_args!("{}", pair_text(pair))));
    status.pair.iter().flat_map(differing_settings).for_each(|setting| line(format_args!("  {setting}")));
    status.following.iter().for_each(|following| line(format_args!("{following}")));
    status.streams.iter().filter(|_| status.streams.len() > 1).for_each(|stream| line(format_args!("  {stream}")));
    line(format_args!(""));

    line(format_args!("{}", node_table(status)));
    for [one, other] in &status.cuts {
        line(format_args!("{one} and {other} are not connected to each other: their logs say why"));
    }
    for node in status.nodes.iter().filter(|node| node.leaves) {
        if let Some(hindrance) = hindrance(status, &node.id) {
            line(format_args!("{} leaves; {hindrance}", node.address));
        }
    }
    line(format_args!(""));
    if let Some(list) = &status.evict_only {
        line(format_args!("{}\n", evict_only_text(list, &names)));
    }
    if !status.proxies.is_empty() {
        line(format_args!("{}\n", columns(&["PROXY", "STATE", "ID"], proxy_rows(status))));
    }

    let groups = status.groups.iter().map(|group| group_row(group, &names));
    let titles = ["GROUP", "LEADER", "TERM", "KEYS", "SLOTS", "REPLICAS (entries behind)"];
    line(format_args!("{}", columns(&titles, groups.collect())));
    if let Some(explanation) = slots_explained(status) {
        line(format_args!("{explanation}"));
    }
    line(format_args!("{}", group_count_text(status, &status.group_count)));
    status.spread.iter().for_each(|spread| line(format_args!("{}", spread_text(spread))));
    if status.nodes.len() == 1 && status.replicas > 1 {
        line(format_args!("only 1 of {} replicas, until more nodes join", status.replicas));
    }
    if status.storage == Storage::Memory {
        line(format_args!("storage is memory: a group that loses a majority of its replicas starts again empty"));
    }
    stalls(status).chain(zone_warnings(status)).for_each(|warning| line(format_args!("{warning}")));
    if !status.moves.is_empty() {
        line(format_args!(""));
        line(format_args!("{}", columns(&["SLOTS", "FROM", "TO", "MOVE"], move_rows(status))));
        troubles(status).for_each(|trouble| line(format_args!("{trouble}")));
    }
    if status.paused {
        line(format_args!(""));
        line(format_args!("{PAUSED}"));
    }
    if let Some(held) = held(status.held_slots, &status.held_empty) {
        line(format_args!(""));
        line(format_args!("{held}"));
    }
    text
}

/// The cluster's part in a pair, in words that can follow "this cluster is".
pub(crate) fn pair_text(pair: &PairStatus) -> String {
    let era = pair.era;
    let link = pair.link.as_ref();
    let role = match link {
        Some(link) => {
            format!("a standby of {} in era {era}: {}, lag {} ms", link.source, link.state.name(), link.lag_ms)
        }
        None if pair.role == RoleName::Sealed => format!("sealed in era {era}, for the promotion of its standby"),
        None if pair.role == RoleName::Superseded => {
            format!("superseded in era {era}, because its standby was promoted by force")
        }
        None if pair.has_standby => {
            let lag = pair.standby_lag_ms.map(|ms| format!(": lag at most {ms} ms")).unwrap_or_default();
            format!("a primary in era {era}, with a standby{lag}")
        }
        None => format!("a primary in era {era}"),
    };
    let step = pair.promotion.map(|step| match step {
        PromotionStep::Sealing => "its promotion waits for the source's last writes",
        PromotionStep::Cancelling => "the source has yet to hear that the promotion is cancelled",
        PromotionStep::TurningSource => "the old source has yet to hear of the promotion",
    });
    let unsettled = (!pair.is_settled).then_some("not every group has confirmed that role");
    let trouble = link.and_then(|link| link.trouble.as_deref()).or(pair.trouble.as_deref()).or(unsettled);
    let missing = link
        .filter(|link| !link.missing_slots.is_empty())
        .map(|link| format!("slots {} are missing", link.missing_slots));
    let mut clauses: Vec<_> =
        [Some(role.as_str()), missing.as_deref(), step, trouble].into_iter().flatten().map(str::to_owned).collect();
    for old in &pair.old_sources {
        let reason = old.trouble.as_ref().map(|trouble| format!(" ({trouble})")).unwrap_or_default();
        clauses.push(format!("still trying to stop the writes of its old source at {}{reason}", old.source));
    }
    clauses.join("; ")
}

/// One clause for each setting that a promotion would change for the clients.
pub(crate) fn differing_settings(pair: &PairStatus) -> impl Iterator<Item = String> {
    let clause =
        |own: &SettingDifference| format!("{} is {:?} here, and {:?} at the source", own.name, own.here, own.at_source);
    pair.differing_settings.iter().map(clause)
}

/// A node lists the members by their random ids, and a reader looks for them by address.
fn sorted_by_address(mut status: ClusterStatus) -> ClusterStatus {
    status.nodes.sort_by_cached_key(|node| natural_order(&node.address));
    status.proxies.sort_by_cached_key(|proxy| natural_order(&proxy.address));
    let position = |id: &str| status.nodes.iter().position(|node| node.id == id);
    for group in &mut status.groups {
        group.replicas.sort_by_key(|replica| position(&replica.node));
    }
    if let Some(list) = &mut status.evict_only {
        list.nodes.sort_by_key(|sizes| position(&sizes.node));
    }
    status.group_count.plain_nodes.sort_by_cached_key(|address| natural_order(address));
    status
}

/// A sort key that compares runs of digits as numbers, so that `10.0.0.9` comes before `10.0.0.10`.
fn natural_order(address: &str) -> Vec<(usize, Vec<u8>)> {
    let runs = address.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    runs.map(|run| (run.iter().filter(|byte| byte.is_ascii_digit()).count(), run.to_vec())).collect()
}

/// In plain mode no client sees `MOVED`, and with one group there is no key to locate either.
fn slots_explained(status: &ClusterStatus) -> Option<&'static str> {
    let is_plain = status.group_count.plain_nodes.len() == status.nodes.len();
    if !is_plain {
        return Some(SLOTS_EXPLAINED);
    }
    let data_group_count = status.groups.iter().filter(|group| group.id != 0).count();
    (data_group_count > 1).then_some(PLAIN_SLOTS_EXPLAINED)
}

fn spread_text(spread: &SpreadStatus) -> String {
    let size = |figures: Option<(u64, u64)>| match figures {
        Some((keys, used_bytes)) => format!("{keys} key(s), {}", memory_text(NodeMemory { used_bytes, max_bytes: 0 })),
        None => "?".to_owned(),
    };
    let home = size(spread.home_keys.zip(spread.home_bytes));
    let others = size(spread.spread_keys.zip(spread.spread_bytes));
    format!("at home in group {}: {home}\nspread by {:?}: {others}", spread.home_group, spread.prefixes.join(","))
}

fn evict_only_text(list: &EvictOnlyStatus, names: &SortedMap<&str, &str>) -> String {
    let size = |keys, used_bytes| format!("{keys} key(s), {}", memory_text(NodeMemory { used_bytes, max_bytes: 0 }));
    let rows = list.nodes.iter().map(|own| {
        let note = if own.is_recounting { " (still counting)" } else { "" };
        vec![
            names.get(own.node.as_str()).map_or_else(|| own.node.clone(), |name| (*name).to_owned()),
            size(own.evictable_keys, own.evictable_bytes),
            size(own.protected_keys, own.protected_bytes) + note,
        ]
    });
    let table = columns(&["NODE", "EVICTABLE", "PROTECTED"], rows.collect());
    format!("evict-only {:?}, with the policy {}\n{table}", list.entries.join(","), list.policy)
}

fn node_table(status: &ClusterStatus) -> String {
    let has_zones = status.nodes.iter().any(|node| node.zone.is_some());
    let has_history = status.nodes.iter().any(|node| node.history_seconds.is_some());
    let rows = status.nodes.iter().map(|node| {
        let data = status.groups.iter().filter(|group| group.id != 0);
        let leads = data.filter(|group| group.leader.as_ref() == Some(&node.id)).count();
        let asked = if node.id == status.asked { "*" } else { "" };
        let leaving = if node.leaves && node.state != NodeState::Leaving { ", leaving" } else { "" };
        let history = node.history_seconds.map(|seconds| TimeSpan(Duration::from_secs(seconds)).rounded());
        let mut row = vec![
            format!("{}{asked}", node.address),
            format!("{}{leaving}", word(node.state)),
            leads.to_string(),
            node.peer_address.clone(),
            node.id.chars().take(8).collect(),
            node.memory.map_or("?".to_owned(), memory_text),
        ];
        row.extend(has_zones.then(|| node.zone.clone().unwrap_or_default()));
        row.extend(history);
        row
    });
    let mut titles = vec!["NODE", "STATE", "LEADS", "PEER ADDRESS", "ID", "MEMORY"];
    titles.extend(has_zones.then_some("ZONE"));
    titles.extend(has_history.then_some("HISTORY"));
    columns(&titles, rows.collect())
}

fn proxy_rows(status: &ClusterStatus) -> Vec<Vec<String>> {
    let rows = status.proxies.iter().map(|proxy| {
        let asked = if proxy.id == status.asked { "*" } else { "" };
        let state = if proxy.connected { "up" } else { "away" };
        // The ids of all proxies begin alike.
        vec![format!("{}{asked}", proxy.address), state.to_owned(), proxy.id.chars().skip(32).collect()]
    });
    rows.collect()
}

/// How many groups there are and should be, and what a change of their number waits for.
pub fn group_count_text(status: &ClusterStatus, count: &GroupCountStatus) -> String {
    let data = || status.groups.iter().filter(|group| group.id != 0);
    let groups = data().count();
    let target = count.target;
    let mut text = match count.setting {
        GroupCount::Auto => format!("{groups} group(s), set to auto (one per node)"),
        GroupCount::Fixed(fixed) => format!("{groups} group(s), set to {fixed}"),
    };
    if groups > target {
        let slots: u32 = data().filter(|group| count.leaving.contains(&group.id)).map(|group| group.slot_count).sum();
        text += &format!("; {} to be dissolved, with {slots} slot(s) left to move", groups - target);
    } else if groups < target {
        text += &format!("; {} to be made", target - groups);
    } else if count.setting == GroupCount::Auto && !count.plain_nodes.is_empty() && status.spread.is_none() {
        text += &format!("; none is added, because --cluster-enabled is no on {}", count.plain_nodes.join(", "));
    }
    let down = status.nodes.iter().filter(|node| is_down(node.state)).map(|node| node.address.as_str());
    let down = down.collect::<Vec<_>>().join(", ");
    if groups != target && !down.is_empty() {
        text += &format!("; this may wait for {down} (not connected)");
    }
    text
}

/// Nothing that is planned, asked for or needed begins.
pub const PAUSED: &str = "REBALANCING IS PAUSED: no replica is rebuilt, no node is drained, no slot moves by itself, until `kvorum cluster resume-rebalance`";

/// That an operator's moves bind the scheduler, and what ends that. `None`: they do not.
pub fn held(slots: usize, empty: &[u32]) -> Option<String> {
    let placed = (slots > 0).then(|| format!("{slots} slot(s) stay where an operator has moved them"));
    let emptied = (!empty.is_empty()).then(|| {
        let names: Vec<String> = empty.iter().map(u32::to_string).collect();
        format!("group(s) {} get no slots, since an operator has moved them all away", names.join(", "))
    });
    let all: Vec<String> = placed.into_iter().chain(emptied).collect();
    (!all.is_empty()).then(|| format!("{}, until `kvorum cluster rebalance` is run", all.join("; ")))
}

fn memory_text(NodeMemory { used_bytes, max_bytes }: NodeMemory) -> String {
    let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let used = megabytes(used_bytes);
    let max = megabytes(max_bytes);
    match max_bytes {
        0 => format!("{used:.1} MB"),
        _ => format!("{used:.1} of {max:.1} MB ({:.0}%)", 100.0 * used / max),
    }
}

fn word(state: NodeState) -> &'static str {
    match state {
        NodeState::Up => "up",
        NodeState::Down => "DOWN",
        NodeState::Full => "DISK FULL",
        NodeState::Joining => "joining",
        NodeState::Leaving => "leaving",
        NodeState::Lost => "LOST",
        NodeState::Returned => "returned",
    }
}

/// What keeps a node that leaves from giving its replicas to others. `None`: nothing that is seen here.
pub fn hindrance(status: &ClusterStatus, leaving: &str) -> Option<String> {
    let is_held = |group: &&GroupStatus| group.replicas.iter().any(|replica| replica.node == leaving);
    // A group whose slots are on their way out may be dissolved, and needs no other home.
    let is_emptied = |group: &&GroupStatus| status.moves.iter().any(|slot_move| slot_move.from == group.id);
    let mut nodes = BTreeSet::new();
    let mut waits = Vec::new();
    // Its vote in the meta group goes last.
    let has_data = status.groups.iter().any(|group| group.id != 0 && is_held(&group));
    let votes = |group: &GroupStatus| group.replicas.iter().any(|replica| replica.node == leaving && replica.voter);
    let counts = |group: &&GroupStatus| group.id != 0 || !has_data && votes(group);
    for group in status.groups.iter().filter(|group| counts(group) && is_held(group) && !is_emptied(group)) {
        if group.leader.is_none() {
            waits.push(format!("for a leader of group {}", group.id));
        } else {
            nodes.extend(hindering(status, leaving, group));
        }
    }
    let named = status.nodes.iter().filter(|node| nodes.contains(node.id.as_str()));
    let named = named.map(|node| format!("for {} ({})", node.address, word(node.state)));
    let all: Vec<String> = named.chain(waits).collect();
    (!all.is_empty()).then(|| format!("it waits {}", all.join(", ")))
}

/// Nodes that are to catch up with the group, or that alone could take a replica of it, and cannot.
fn hindering<'a>(status: &'a ClusterStatus, leaving: &str, group: &GroupStatus) -> Vec<&'a str> {
    let is_able = |state| matches!(state, NodeState::Up | NodeState::Joining);
    let replica_on = |id: &str| group.replicas.iter().find(|replica| replica.node == id);
    let of = |takes: &dyn Fn(&str) -> bool| {
        let others = status.nodes.iter().filter(|node| node.id != leaving && !node.leaves);
        let taking = others.filter(|node| takes(&node.id));
        taking.partition::<Vec<_>, _>(|node| is_able(node.state))
    };
    let is_awaited = |replica: &ReplicaStatus| group.id == 0 || !replica.voter && !replica.leaving;
    let (_, late) = of(&|id| replica_on(id).is_some_and(is_awaited));
    let (able, unable) = of(&|id| replica_on(id).is_none());
    let has_heir = replica_on(leaving).is_some_and(|replica| replica.leaving);
    let alone = if able.is_empty() && !has_heir { unable } else { Vec::new() };
    late.into_iter().chain(alone).map(|node| node.id.as_str()).collect()
}

fn group_row(group: &GroupStatus, names: &SortedMap<&str, &str>) -> Vec<String> {
    let name = |id: &str| names.get(id).map_or_else(|| id.chars().take(8).collect(), |name| (*name).to_string());
    let replicas = group.replicas.iter().map(|replica| {
        let learner = match (replica.leaving, may_vote(group, replica)) {
            (true, _) => " leaving",
            (false, true) => "",
            (false, false) => " learner",
        };
        let lag = replica.lag_entries.map_or_else(|| "?".to_string(), |lag| lag.to_string());
        let is_leader = group.leader.as_ref() == Some(&replica.node);
        if is_leader { name(&replica.node) } else { format!("{}{learner} ({lag})", name(&replica.node)) }
    });
    let ranges = group
        .slot_ranges
        .iter()
        .map(|(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") });
    let ranges: Vec<_> = ranges.collect();
    let slots = match (group.slot_count, ranges.as_slice()) {
        (0, _) => "-".to_string(),
        (count, [first, second, third, _, ..]) => {
            format!("{count}: {first} {second} {third} and {} more", ranges.len() - 3)
        }
        (count, few) => format!("{count}: {}", few.join(" ")),
    };
    vec![
        if group.id == 0 { "meta".to_string() } else { group.id.to_string() },
        group.leader.as_deref().map_or_else(|| "NONE".to_string(), name),
        group.term.to_string(),
        match group.keys {
            Some(keys) => keys.to_string(),
            None => if group.id == 0 { "-" } else { "?" }.to_string(),
        },
        slots,
        replicas.collect::<Vec<_>>().join(", "),
    ]
}

/// The groups that the loss of each zone would stop, and the nodes that name no zone. Empty in a cluster without zones.
pub(super) fn zone_warnings(status: &ClusterStatus) -> Vec<String> {
    let zones: BTreeMap<_, _> =
        status.nodes.iter().filter_map(|node| Some((&node.id, node.zone.as_ref()?))).collect_tree();
    let mut stopped = BTreeMap::<&String, Vec<String>>::new();
    for group in &status.groups {
        let voters = || group.replicas.iter().filter(|replica| may_vote(group, replica));
        let mut counts = BTreeMap::<&String, usize>::new();
        voters().filter_map(|voter| zones.get(&voter.node)).for_each(|zone| *counts.entry(zone).or_default() += 1);
        for (zone, _) in counts.into_iter().filter(|(_, count)| 2 * count >= voters().count()) {
            stopped.entry(zone).or_default().push(if group.id == 0 { "meta".to_owned() } else { group.id.to_string() });
        }
    }
    let risk =
        |(zone, groups): (_, Vec<_>)| format!("the loss of zone {zone} would stop group(s) {}", groups.join(", "));
    let mut warnings: Vec<String> = stopped.into_iter().map(risk).collect();
    let unnamed: Vec<&str> =
        status.nodes.iter().filter(|node| node.zone.is_none()).map(|node| &*node.address).collect();
    if !zones.is_empty() && !unnamed.is_empty() {
        // A node that has just started may have the setting, and not have logged it yet.
        warnings.push(format!("waiting for an availability-zone from {}, to spread replicas", unnamed.join(", ")));
    }
    warnings
}

/// Why slots that are to move do not.
pub fn troubles(status: &ClusterStatus) -> impl Iterator<Item = String> + '_ {
    let is_source = |id| {
        let is_open = |state| matches!(state, MoveProgress::Waiting | MoveProgress::Repeating);
        status.moves.iter().any(|slot_move| slot_move.from == id && is_open(slot_move.state))
    };
    let groups = status.groups.iter().filter(move |group| is_source(group.id));
    groups.filter_map(|group| {
        Some(format!("a move from group {} is tried again: {}", group.id, group.move_trouble.as_ref()?))
    })
}

/// Moves with the same groups and state in one row.
fn move_rows(status: &ClusterStatus) -> Vec<Vec<String>> {
    let mut rows = BTreeMap::<(u32, u32, &str), usize>::new();
    for slot_move in &status.moves {
        let state = match slot_move.state {
            MoveProgress::Waiting => "waiting or under way",
            MoveProgress::Done => "done, being cleaned up",
            MoveProgress::Repeating => "to be done again",
            MoveProgress::Cancelled => "cancelled, being cleaned up",
        };
        *rows.entry((slot_move.from, slot_move.to, state)).or_default() += 1;
    }
    let row = |((from, to, state), count): ((u32, u32, &str), usize)| {
        vec![count.to_string(), from.to_string(), to.to_string(), state.to_owned()]
    };
    rows.into_iter().map(row).collect()
}

fn short_names(status: &ClusterStatus) -> SortedMap<&str, &str> {
    status.nodes.iter().map(|node| (node.id.as_str(), node.address.as_str())).collect()
}

/// Left-aligned columns, two blanks apart.
pub(crate) fn columns(titles: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(titles).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

#[cfg(test)]
pub fn example() -> ClusterStatus {
    use kvorum_topology::{MoveStatus, NodeStatus, ReplicaStatus};
    let id = |number: u32| format!("{number:040x}");
    let node = |number: u32, state| NodeStatus {
        id: id(number),
        address: format!("10.0.0.{number}:7001"),
        peer_address: format!("10.0.0.{number}:17001"),
        state,
        zone: None,
        history_seconds: None,
        leaves: state == NodeState::Leaving,
        memory: (number < 3).then(|| NodeMemory { used_bytes: 3 << 19, max_bytes: u64::from(number - 1) << 21 }),
    };
    let replica = |number: u32, lag| ReplicaStatus {
        id: number.into(),
        node: id(number),
        voter: number != 3,
        leaving: false,
        lag_entries: lag,
        stalled_seconds: None,
        lost_entries: false,
        evicted_keys: None,
        evicting: false,
        applied_index: None,
    };
    let group = |number, leader: Option<u32>, slot_count, slot_ranges| GroupStatus {
        id: number,
        leader: leader.map(id),
        term: 4,
        replicas: vec![replica(1, Some(0)), replica(2, Some(12)), replica(3, None)],
        slot_count,
        slot_ranges,
        keys: (number > 0).then_some(1000),
        moved_keys: Some(0),
        moved_bytes: Some(0),
        move_trouble: (number > 0).then(|| "group 2 has no leader now".to_owned()),
    };
    ClusterStatus {
        following: None,
        streams: Vec::new(),
        pair: None,
        spread: None,
        conditions: Vec::new(),
        file_troubles: Vec::new(),
        proxies: Vec::new(),
        storage: Storage::Disk,
        cluster_id: "c0ffee".to_string(),
        epoch: 9,
        asked: id(1),
        nodes: vec![node(1, NodeState::Up), node(2, NodeState::Up), node(3, NodeState::Down)],
        groups: vec![
            group(0, Some(1), 0, vec![]),
            group(1, Some(1), 512, vec![(0, 511)]),
            group(2, None, 512, vec![(512, 600), (602, 700), (702, 800), (802, 1026)]),
        ],
        moves: (3..5)
            .map(|slot| MoveStatus { id: slot.into(), slot, from: 1, to: 2, state: MoveProgress::Waiting })
            .collect(),
        held_slots: 7,
        held_empty: vec![],
        paused: false,
        replicas: 3,
        cuts: vec![],
        far_peers: vec![],
        evict_only: None,
        feature_level: 2,
        group_count: GroupCountStatus { setting: GroupCount::Auto, target: 2, leaving: vec![], plain_nodes: vec![] },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_says_first_what_is_wrong() {
        let expected = "\
cluster c0ffee   epoch 9   1 group(s) WITHOUT LEADER, 1 node(s) DOWN, 2 group(s) with a REPLICA DOWN, 1 group(s) with a MOVE HELD UP

NODE            STATE  LEADS  PEER ADDRESS    ID        MEMORY
10.0.0.1:7001*  up     1      10.0.0.1:17001  00000000  1.5 MB
10.0.0.2:7001   up     0      10.0.0.2:17001  00000000  1.5 of 2.0 MB (75%)
10.0.0.3:7001   DOWN   0      10.0.0.3:17001  00000000  ?

GROUP  LEADER         TERM  KEYS  SLOTS                                     REPLICAS (entries behind)
meta   10.0.0.1:7001  4     -     -                                         10.0.0.1:7001, 10.0.0.2:7001 (12), 10.0.0.3:7001 learner (?)
1      10.0.0.1:7001  4     1000  512: 0-511                                10.0.0.1:7001, 10.0.0.2:7001 (12), 10.0.0.3:7001 learner (?)
2      NONE           4     1000  512: 512-600 602-700 702-800 and 1 more   10.0.0.1:7001 (0), 10.0.0.2:7001 (12), 10.0.0.3:7001 learner (?)
each of the 1024 slots holds 16 of the 16384 key slots that MOVED names: see `kvorum cluster locate KEY`
2 group(s), set to auto (one per node)

SLOTS  FROM  TO  MOVE
2      1     2   waiting or under way
a move from group 1 is tried again: group 2 has no leader now

7 slot(s) stay where an operator has moved them, until `kvorum cluster rebalance` is run
";
        let shown = table(&example());
        let squeezed = |text: &str| {
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
        };
        assert_eq!(squeezed(&shown), squeezed(expected), "\n{shown}");
    }

    #[test]
    fn a_group_that_has_lost_its_quorum_is_told_of_also_by_a_node_that_knows_no_voters() {
        let mut status = example();
        status.groups[1].replicas.remove(1);
        status.groups[1].replicas.iter_mut().for_each(|replica| replica.voter = false);
        let headline = Verdict::of(&status).headline();
        assert!(headline.starts_with("1 group(s) WITHOUT QUORUM"), "{headline}");
        let row = group_row(&status.groups[1], &short_names(&status));
        assert_eq!(row.last().unwrap(), "10.0.0.1:7001, 10.0.0.3:7001 (?)");
    }

    #[test]
    fn a_number_of_keys_that_nobody_knows_is_not_shown_as_one() {
        let mut status = example();
        status.groups[2].keys = None;
        let shown = table(&status);
        let row = shown.lines().find(|row| row.contains("NONE")).unwrap();
        assert_eq!(row.split_whitespace().nth(3), Some("?"), "{shown}");
    }

    #[test]
    fn a_group_that_is_held_empty_is_told_of_also_when_no_slot_is_held() {
        let status = ClusterStatus { held_slots: 0, held_empty: vec![1, 3], ..example() };
        let last = "group(s) 1, 3 get no slots, since an operator has moved them all away, until `kvorum cluster rebalance` is run";
        assert_eq!(table(&status).lines().last(), Some(last));
        assert_eq!(held(0, &[]), None);
    }

    #[test]
    fn what_a_node_that_leaves_waits_for_is_named() {
        let mut status = example();
        status.moves.clear();
        status.groups.truncate(2);
        let id = status.nodes[0].id.clone();
        let late = "it waits for 10.0.0.3:7001 (DOWN)";
        assert_eq!(hindrance(&status, &id).as_deref(), Some(late), "it is to catch up");
        status.groups[1].replicas.pop();
        assert_eq!(hindrance(&status, &id).as_deref(), Some(late), "nobody else has a place");
        status.nodes[0].state = NodeState::Leaving;
        status.nodes[0].leaves = true;
        assert!(table(&status).contains(&format!("10.0.0.1:7001 leaves; {late}\n")), "{}", table(&status));
        status.nodes[0].state = NodeState::Lost;
        let shown = table(&status);
        assert!(
            shown.contains("LOST, leaving") && shown.contains(&format!("10.0.0.1:7001 leaves; {late}\n")),
            "{shown}"
        );
        status.groups[1].replicas[0].leaving = true;
        assert_eq!(hindrance(&status, &id), None, "another is about to take its place");
        status.groups[1].replicas[0].leaving = false;
        status.nodes[2].state = NodeState::Returned;
        assert_eq!(hindrance(&status, &id).as_deref(), Some("it waits for 10.0.0.3:7001 (returned)"));
        status.nodes[2].state = NodeState::Up;
        assert_eq!(hindrance(&status, &id), None);
        status.groups[1].leader = None;
        assert_eq!(hindrance(&status, &id).as_deref(), Some("it waits for a leader of group 1"));
        status.groups.truncate(1);
        status.nodes[2].state = NodeState::Down;
        assert_eq!(hindrance(&status, &id).as_deref(), Some(late), "it is to take the vote in the meta group");
        status.groups[0].replicas[0].voter = false;
        assert_eq!(hindrance(&status, &id), None);
    }

    #[test]
    fn with_spread_both_kinds_of_key_are_shown_and_plain_nodes_hold_back_no_group() {
        let spread = r#"{"prefixes": [":1:", "cache:"], "home_group": 1, "home_keys": 7, "home_bytes": 1572864}"#;
        let plain_nodes = vec!["10.0.0.1:7001".to_owned()];
        let group_count = GroupCountStatus { plain_nodes, ..example().group_count };
        let shown = table(&ClusterStatus { spread: serde_json::from_str(spread).unwrap(), group_count, ..example() });
        let expected = "(one per node)\nat home in group 1: 7 key(s), 1.5 MB\nspread by \":1:,cache:\": ?\n";
        assert!(shown.contains(expected), "{shown}");
    }

    #[test]
    fn nodes_and_replicas_are_listed_by_address_with_numbers_in_their_order() {
        let mut status = example();
        for (node, address) in status.nodes.iter_mut().zip(["10.0.0.10:7001", "10.0.0.9:10001", "10.0.0.9:7001"]) {
            node.address = address.to_owned();
        }
        let shown = table(&status);
        let rows = shown.lines().skip_while(|row| !row.starts_with("NODE")).skip(1).take(3);
        let addresses: Vec<_> = rows.filter_map(|row| row.split(' ').next()).collect();
        assert_eq!(addresses, ["10.0.0.9:7001", "10.0.0.9:10001", "10.0.0.10:7001*"], "{shown}");
        assert!(shown.contains("10.0.0.9:7001 learner (?), 10.0.0.9:10001 (12), 10.0.0.10:7001\n"), "{shown}");
    }

    #[test]
    fn moved_is_explained_only_if_a_node_sends_it() {
        for (plain_count, data_group_count, expected) in
            [(2, 1, Some(SLOTS_EXPLAINED)), (3, 2, Some(PLAIN_SLOTS_EXPLAINED)), (3, 1, None)]
        {
            let mut status = example();
            status.groups.truncate(1 + data_group_count);
            let plain_nodes = status.nodes.iter().take(plain_count).map(|node| node.address.clone()).collect();
            status.group_count =
                GroupCountStatus { setting: GroupCount::Auto, target: 1, leaving: vec![], plain_nodes };
            assert_eq!(table(&status).lines().find(|line| line.contains("locate")), expected);
        }
    }

    #[test]
    fn a_status_survives_its_json_form() {
        let json = serde_json::to_string(&example()).unwrap();
        assert_eq!(serde_json::from_str::<ClusterStatus>(&json).unwrap(), example());
    }
}
