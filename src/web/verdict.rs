//! The cluster's health, for the status page and for `kvorum cluster status` alike.
//!
//! § A state that `conf/prometheus/alerts.yaml` alerts on is a trouble here, of the same severity. The exceptions are
//! the rules that judge a rate or an age, which one status cannot show. The warnings about `evict-only` and about
//! Redis's dump have no alert.

use kvorum_protocol::slot::SLOT_COUNT;
use kvorum_topology::{
    ClusterStatus, FAR_PEER_ADVICE, Fullness, GroupStatus, LOST_FILE_ADVICE, LinkState, NodeCondition, NodeState,
    PairStatus, ReplicaStatus, RoleName, SPLIT_ADVICE,
};
use serde::Serialize;

/// As in the alert `KvorumReplicaLagging`.
const LAG_ENTRIES_MAX: u64 = 10_000;
/// As in the alert `KvorumStandbyLagging`.
const STANDBY_LAG_MS_MAX: u64 = 30_000;

#[derive(Debug, Serialize)]
pub struct Verdict {
    state: State,
    /// That of the worst trouble.
    severity: Option<Severity>,
    summary: String,
    /// The critical ones first.
    troubles: Vec<Trouble>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Healthy,
    /// Every slot has a leader, but something needs attention.
    Degraded,
    /// Some slots have no leader, or the nodes are split into several clusters.
    Unavailable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    Warning,
    Critical,
}

#[derive(Debug, Serialize)]
struct Trouble {
    /// A few words, for the first line of the table.
    label: String,
    /// A clause that names where the trouble is.
    text: String,
    advice: Option<&'static str>,
}

impl Verdict {
    pub fn of(status: &ClusterStatus) -> Self {
        let mut troubles = critical_troubles(status);
        let critical = troubles.first().map(|_| Severity::Critical);
        troubles.extend(node_warnings(status).into_iter().chain(group_warnings(status)));
        troubles.extend(evict_only_warning(status));
        troubles.extend(status.pair.as_ref().and_then(old_source_warning));
        troubles.extend(status.pair.as_ref().filter(|pair| pair.role != RoleName::Superseded).and_then(pair_warning));
        let led = status.groups.iter().filter(|group| group.leader.is_some());
        let unserved_count = SLOT_COUNT.saturating_sub(led.map(|group| group.slot_count as usize).sum());
        let (state, summary) = if status.conditions.iter().any(|own| own.split_from.is_some()) {
            (State::Unavailable, "The listed nodes are in separate clusters, with different data.".to_owned())
        } else if unserved_count > 0 {
            (State::Unavailable, format!("No leader serves {unserved_count} of the {SLOT_COUNT} slots."))
        } else if let Some(worst) = troubles.first() {
            (State::Degraded, format!("Every slot has a leader, but {}.", worst.text))
        } else {
            let nodes = match status.nodes.len() {
                1 => "The node is".to_owned(),
                2 => "Both nodes are".to_owned(),
                count => format!("All {count} nodes are"),
            };
            (State::Healthy, format!("{nodes} up and every slot is served."))
        };
        Self { state, severity: critical.or(troubles.first().map(|_| Severity::Warning)), summary, troubles }
    }

    /// "all well", or what to look at.
    pub(super) fn headline(&self) -> String {
        let labels: Vec<&str> = self.troubles.iter().map(|trouble| &*trouble.label).collect();
        if labels.is_empty() { "all well".to_owned() } else { labels.join(", ") }
    }

    /// One line for each trouble that has a known way out.
    pub(super) fn advice(&self) -> impl Iterator<Item = String> {
        self.troubles.iter().filter_map(|trouble| Some(format!("{}. {}", trouble.text, trouble.advice?)))
    }
}

impl Trouble {
    /// Counts the cases of one kind, and names the first. `None` if there is none.
    fn of(label: &str, cases: &mut dyn Iterator<Item = String>) -> Option<Self> {
        let first = cases.next()?;
        let more = cases.count();
        let text = if more == 0 { first } else { format!("{first} (and {more} more)") };
        Some(Self { label: format!("{} {label}", more + 1), text, advice: None })
    }

    fn of_groups(status: &ClusterStatus, label: &str, verb: &str, has: &dyn Fn(&GroupStatus) -> bool) -> Option<Self> {
        let groups = status.groups.iter().filter(|group| has(group));
        Self::of(label, &mut groups.map(|group| format!("{} {verb}", group_name(group.id))))
    }

    /// `describe` gives the words that follow the address of an affected node.
    fn of_conditions(
        status: &ClusterStatus,
        label: &str,
        describe: fn(&NodeCondition) -> Option<String>,
        advice: &'static str,
    ) -> Option<Self> {
        let mut cases = status.conditions.iter().filter_map(|condition| {
            let node = status.nodes.iter().find(|node| node.id == condition.node);
            Some(format!("{} {}", node.map_or("this node", |node| &node.address), describe(condition)?))
        });
        Some(Self { advice: Some(advice), ..Self::of(label, &mut cases)? })
    }
}

pub(super) fn is_down(state: NodeState) -> bool {
    matches!(state, NodeState::Down | NodeState::Lost)
}

/// If the asked node knows no voter of the group, any replica may be one.
pub(super) fn may_vote(group: &GroupStatus, replica: &ReplicaStatus) -> bool {
    replica.voter || group.replicas.iter().all(|other| !other.voter)
}

/// One sentence for each replica that makes no progress, unless its node is down or waits for memory.
pub(super) fn stalls(status: &ClusterStatus) -> impl Iterator<Item = String> + '_ {
    let replicas = status.groups.iter().flat_map(|group| group.replicas.iter().map(|replica| (group.id, replica)));
    replicas.filter_map(|(group, replica)| {
        let seconds = replica.stalled_seconds?;
        let node = status.nodes.iter().find(|node| node.id == replica.node)?;
        let named = format!("the replica of {} on {}", group_name(group), node.address);
        let waits = status.conditions.iter().any(|own| own.node == node.id && own.needed_limit_bytes.is_some());
        if replica.lost_entries {
            Some(format!("{named} has lost entries that it acknowledged and has to be rebuilt: see that node's log"))
        } else {
            (!is_down(node.state) && !waits)
                .then(|| format!("{named} has made no progress for {seconds} s: check that node's disk"))
        }
    })
}

fn critical_troubles(status: &ClusterStatus) -> Vec<Trouble> {
    let lacks_quorum = |group: &GroupStatus| {
        let voters = || group.replicas.iter().filter(|replica| may_vote(group, replica));
        2 * voters().filter(|replica| is_away(status, replica)).count() >= voters().count().max(1)
    };
    let losses = || status.file_troubles.iter().filter_map(|own| Some((&own.node, own.lost.as_ref()?)));
    // A node with a lost file tells its peers that its disk takes no writes.
    let crammed = status.nodes.iter().filter(|node| node.state == NodeState::Full);
    let crammed = crammed.filter(|node| losses().all(|(address, _)| *address != node.address));
    let slot_count: usize = status.groups.iter().map(|group| group.slot_count as usize).sum();
    let troubles = [
        Trouble::of_conditions(
            status,
            "node(s) in a SPLIT CLUSTER",
            |own| Some(format!("belongs with {}, which is in another cluster", own.split_from.as_ref()?)),
            SPLIT_ADVICE,
        ),
        Trouble::of_groups(status, "group(s) WITHOUT QUORUM", "has no quorum", &lacks_quorum),
        Trouble::of_groups(status, "group(s) WITHOUT LEADER", "has no leader", &|group| group.leader.is_none()),
        status.pair.as_ref().filter(|pair| pair.role == RoleName::Sealed).map(|_| Trouble {
            label: "SEALED".to_owned(),
            text: "the cluster is sealed, and refuses writes".to_owned(),
            advice: Some(
                "Finish or cancel `kvorum cluster promote` at its standby. If that is lost, use --force here.",
            ),
        }),
        status.pair.as_ref().filter(|pair| pair.role == RoleName::Superseded).map(|_| Trouble {
            label: "SUPERSEDED".to_owned(),
            text: "the cluster's standby was promoted by force, so it refuses writes".to_owned(),
            advice: Some("Back up what you need. `kvorum cluster follow URL --discard` then makes it a standby."),
        }),
        (slot_count != SLOT_COUNT).then(|| Trouble {
            label: format!("{slot_count} of {SLOT_COUNT} slots assigned"),
            text: "some slots belong to no group".to_owned(),
            advice: None,
        }),
        Trouble::of("node(s) with a LOST FILE", &mut losses().map(|(node, lost)| format!("on {node}, {lost}")))
            .map(|trouble| Trouble { advice: Some(LOST_FILE_ADVICE), ..trouble }),
        Trouble::of(
            "node(s) with a FULL DISK",
            &mut crammed.map(|node| format!("{} is short of disk space", node.address)),
        ),
        Trouble::of_conditions(
            status,
            "node(s) WAITING FOR MEMORY",
            |own| Some(format!("waits for memory, and needs at least {} MiB", own.needed_limit_bytes? >> 20)),
            "Raise its memory limit.",
        ),
        Trouble::of_conditions(
            status,
            "node(s) with FULL MEMORY",
            |own| (own.fullness == Fullness::Full).then(|| "has no memory for more data".to_owned()),
            memory_advice(status),
        ),
    ];
    troubles.into_iter().flatten().collect()
}

fn node_warnings(status: &ClusterStatus) -> Vec<Trouble> {
    let down = status.nodes.iter().filter(|node| is_down(node.state));
    let mut cuts = status.cuts.iter().map(|[one, other]| format!("{one} cannot reach {other}"));
    let link = status.following.iter().filter_map(|following| following.link.trouble.as_ref());
    let mut dumps = status.file_troubles.iter().filter_map(|own| {
        Some(format!("{} cannot save, because {} is not a Kvorum backup", own.node, own.foreign_dump.as_ref()?))
    });
    let troubles = [
        Trouble::of("node(s) DOWN", &mut down.map(|node| format!("{} is down", node.address))),
        Trouble::of("pair(s) of nodes NOT CONNECTED", &mut cuts),
        Trouble::of("node(s) TOO FAR from a peer", &mut status.far_peers.iter().map(ToString::to_string))
            .map(|trouble| Trouble { advice: Some(FAR_PEER_ADVICE), ..trouble }),
        Trouble::of(
            "link to Redis HELD UP",
            &mut link.map(|why| format!("the link to Redis makes no progress: {why}")),
        ),
        Trouble::of_conditions(
            status,
            "node(s) with a SUSPENDED INDEX",
            |own| own.has_suspended_index.then(|| "has suspended a search index".to_owned()),
            "Its log names the index. Raise the memory limit, delete keys, or drop the index.",
        ),
        Trouble::of("node(s) beside an OLD DUMP", &mut dumps).map(|trouble| Trouble {
            advice: Some("That file lacks every write since Redis stopped. Move it away, or change dbfilename."),
            ..trouble
        }),
        Trouble::of_conditions(
            status,
            "node(s) NEARLY FULL",
            |own| (own.fullness == Fullness::NearlyFull).then(|| "has used 90% of its memory for data".to_owned()),
            memory_advice(status),
        ),
    ];
    troubles.into_iter().flatten().collect()
}

fn group_warnings(status: &ClusterStatus) -> Vec<Trouble> {
    let misses_replica = |group: &GroupStatus| {
        group.id != 0 && group.replicas.iter().any(|replica| !replica.leaving && is_away(status, replica))
    };
    // A move does not count, because the leaving replica still votes.
    let awaits_voter = |group: &GroupStatus| {
        let counted = group.replicas.iter().filter(|replica| may_vote(group, replica) || is_away(status, replica));
        group.id != 0 && counted.count() < group.replicas.iter().filter(|replica| !replica.leaving).count()
    };
    let lags = |group: &GroupStatus| {
        group.replicas.iter().any(|replica| replica.lag_entries > Some(LAG_ENTRIES_MAX) && !is_away(status, replica))
    };
    let is_held_up =
        |group: &GroupStatus| group.move_trouble.is_some() && status.moves.iter().any(|moved| moved.from == group.id);
    let fewest = status.groups.iter().filter(|group| group.id != 0).map(|group| group.replicas.len()).min();
    let troubles = [
        Trouble::of_groups(status, "group(s) with a REPLICA DOWN", "has a replica that is down", &misses_replica),
        Trouble::of("replica(s) STALLED", &mut stalls(status)),
        Trouble::of_groups(status, "group(s) with a REPLICA CATCHING UP", "waits for a new voter", &awaits_voter),
        Trouble::of_groups(status, "group(s) with a REPLICA LAGGING", "has a replica that is far behind", &lags),
        Trouble::of_groups(status, "group(s) with a MOVE HELD UP", "cannot move its slots yet", &is_held_up),
        // A single node is a set-up of its own, and both the page and the table note that it has no copy.
        fewest.filter(|fewest| status.nodes.len() > 1 && *fewest < status.replicas as usize).map(|fewest| {
            let label = format!("only {fewest} of {} replicas", status.replicas);
            Trouble { text: format!("a group has {label}"), label, advice: None }
        }),
    ];
    troubles.into_iter().flatten().collect()
}

fn evict_only_warning(status: &ClusterStatus) -> Option<Trouble> {
    let unmatched = status.evict_only.iter().flat_map(|list| &list.unmatched_entries);
    let names: Vec<String> = unmatched.map(|entry| format!("{entry:?}")).collect();
    let text = match &names[..] {
        [] => return None,
        [name] => format!("the entry {name} of evict-only has matched no key"),
        [others @ .., last] => {
            format!("the entries {} and {last} of evict-only have matched no key", others.join(", "))
        }
    };
    Some(Trouble {
        label: format!("{} evict-only entry(s) UNMATCHED", names.len()),
        text,
        advice: Some("Compare the list with the application's keys, and correct it."),
    })
}

/// Beside a list, an evicting `maxmemory-policy` is refused.
fn memory_advice(status: &ClusterStatus) -> &'static str {
    if status.evict_only.is_some() {
        "Raise maxmemory or the memory limit, delete keys, or let evict-only and its policy cover more keys."
    } else {
        "Raise maxmemory or the memory limit, delete keys, or choose an eviction policy."
    }
}

fn old_source_warning(pair: &PairStatus) -> Option<Trouble> {
    pair.old_sources.first().map(|old| Trouble {
        label: "OLD SOURCE NOT STOPPED".to_owned(),
        text: format!("the old source at {} may still take writes", old.source),
        advice: Some("This cluster keeps trying. If that source is gone for good, run `kvorum cluster forget-source`."),
    })
}

fn pair_warning(pair: &PairStatus) -> Option<Trouble> {
    if let Some(lag_ms) = pair.standby_lag_ms.filter(|lag_ms| *lag_ms > STANDBY_LAG_MS_MAX) {
        return Some(Trouble {
            label: "standby LAGGING OR GONE".to_owned(),
            text: format!("the standby may lack the writes of the last {} s", lag_ms / 1000),
            advice: Some("Run `kvorum cluster status` there. If it was removed, run `kvorum cluster forget-standby`."),
        });
    }
    let of_link = pair.link.as_ref().and_then(|link| match link.state {
        LinkState::Stopped => Some(("standby's LINK STOPPED", "the link to the source has stopped")),
        LinkState::Connecting => Some(("standby's LINK DOWN", "the link to the source is down")),
        LinkState::Sync => Some(("standby COPYING", "the standby is copying its source")),
        LinkState::Connected => {
            (link.lag_ms > STANDBY_LAG_MS_MAX).then_some(("standby LAGGING", "the standby is far behind"))
        }
    });
    let of_remote_task = pair.trouble.is_some().then_some(("pair HELD UP", "calls to the other cluster fail"));
    of_link.or(of_remote_task).map(|(label, text)| Trouble {
        label: label.to_owned(),
        text: text.to_owned(),
        advice: None,
    })
}

fn is_away(status: &ClusterStatus, replica: &ReplicaStatus) -> bool {
    status.nodes.iter().any(|node| node.id == replica.node && is_down(node.state))
}

fn group_name(id: u32) -> String {
    if id == 0 { "the meta group".to_owned() } else { format!("group {id}") }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::StandbyStatus;

    use super::Severity::{Critical, Warning};
    use super::*;

    fn standby(state: LinkState, lag_ms: u64) -> PairStatus {
        let link = Some(StandbyStatus {
            source: String::new(),
            state,
            lag_ms,
            is_whole: true,
            missing_slots: String::new(),
            copied_slots: 0,
            source_groups: 0,
            trouble: None,
        });
        let role = RoleName::Standby;
        PairStatus {
            role,
            era: 0,
            has_standby: false,
            is_settled: true,
            link,
            promotion: None,
            trouble: None,
            standby_lag_ms: None,
            emptied_slots: String::new(),
            differing_settings: Vec::new(),
            old_sources: Vec::new(),
        }
    }

    fn source(lag_ms: u64) -> PairStatus {
        PairStatus { role: RoleName::Primary, link: None, standby_lag_ms: Some(lag_ms), ..standby(LinkState::Sync, 0) }
    }

    fn check(change: fn(&mut ClusterStatus), severity: Option<Severity>, headline: &str) {
        let mut status = crate::web::example();
        (status.nodes[2].state, status.groups[2].leader) = (NodeState::Up, status.groups[1].leader.clone());
        status.groups.iter_mut().for_each(|group| (group.replicas[2].voter, group.move_trouble) = (true, None));
        status.conditions.push(NodeCondition::default());
        change(&mut status);
        let verdict = Verdict::of(&status);
        assert_eq!((verdict.severity, &*verdict.headline()), (severity, headline));
        assert_eq!(verdict.state == State::Healthy, severity.is_none());
    }

    #[test]
    fn the_page_and_the_table_know_the_same_troubles() {
        check(|_| (), None, "all well");
        let critical = |change, headline| check(change, Some(Critical), headline);
        critical(|status| status.groups[0].leader = None, "1 group(s) WITHOUT LEADER");
        critical(|status| status.nodes[0].state = NodeState::Full, "1 node(s) with a FULL DISK");
        critical(|status| status.conditions[0].needed_limit_bytes = Some(1), "1 node(s) WAITING FOR MEMORY");
        let warning = |change, headline| check(change, Some(Warning), headline);
        warning(|status| status.conditions[0].has_suspended_index = true, "1 node(s) with a SUSPENDED INDEX");
        warning(|status| status.groups[1].replicas[2].voter = false, "1 group(s) with a REPLICA CATCHING UP");
        warning(|status| status.groups[1].replicas[2].lag_entries = Some(10_001), "1 group(s) with a REPLICA LAGGING");
        warning(|status| status.groups[1].move_trouble = Some(String::new()), "1 group(s) with a MOVE HELD UP");
        warning(|status| status.groups[1].replicas.truncate(2), "only 2 of 3 replicas");
        check(|status| status.pair = Some(standby(LinkState::Connected, 100)), None, "all well");
        warning(|status| status.pair = Some(standby(LinkState::Connected, 30_001)), "standby LAGGING");
        warning(|status| status.pair = Some(standby(LinkState::Connecting, 0)), "standby's LINK DOWN");
        check(|status| status.pair = Some(source(30_000)), None, "all well");
        warning(|status| status.pair = Some(source(30_001)), "standby LAGGING OR GONE");
        critical(
            |status| {
                status.pair = Some(PairStatus { role: RoleName::Sealed, link: None, ..standby(LinkState::Sync, 0) })
            },
            "SEALED",
        );
    }
}
