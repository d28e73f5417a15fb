//! What the HTTP port shows of the cluster without a login.
//!
//! § Anyone may read the port, so it shows no name of a key, a search index or a function library. The text of an error
//! can quote any of these, and may come from another server. So such texts are withheld as a whole, instead of being
//! searched for names.
//!
//! The port gets the status and the events only from this file, which `tests/tidy.rs` checks. The patterns below name
//! every field, so a new field does not compile until someone has decided here whether it is public.

use kvorum_server::Shared;
use kvorum_topology::{
    ClusterStatus, Event, FollowStatus, GroupStatus, LinkStatus, ON_CLIENTS_REQUEST, OldSourceStatus, PairStatus,
    StandbyStatus, StreamStatus, Topology,
};

const WITHHELD: &str = "`kvorum cluster status` gives the reason";
const DEFINITIONS_CHANGED: &str = "the search indexes or function libraries are changed";
const NAMES_WITHHELD: &str = "`kvorum cluster events` gives the names";

pub(super) async fn public_status(shared: &Shared) -> ClusterStatus {
    let mut status = shared.local.control.reports.status().await;
    // The ignored fields hold only addresses, figures, and settings that an operator has chosen.
    #[rustfmt::skip]
    let ClusterStatus {
        groups, following, streams, pair,
        cluster_id: _, epoch: _, asked: _, nodes: _, moves: _, held_slots: _, held_empty: _, paused: _, replicas: _,
        cuts: _, feature_level: _, group_count: _, storage: _, proxies: _, conditions: _, spread: _, far_peers: _,
        evict_only: _, file_troubles: _,
    } = &mut status;
    for group in groups {
        #[rustfmt::skip]
        let GroupStatus {
            move_trouble,
            id: _, leader: _, term: _, replicas: _, slot_count: _, slot_ranges: _, keys: _, moved_keys: _,
            moved_bytes: _,
        } = group;
        withhold(move_trouble);
    }
    if let Some(FollowStatus { link, host: _, port: _, replication_id: _, offset: _, key_count: _ }) = following {
        withhold_in_link(link);
    }
    for StreamStatus { link, id: _, primary: _, key_slots: _, replication_id: _, offset: _ } in streams {
        withhold_in_link(link);
    }
    if let Some(pair) = pair {
        withhold_in_pair(pair);
    }
    status
}

/// The topology's events, newest first.
pub(super) fn public_events(topology: &Topology) -> impl Iterator<Item = Event> {
    topology.events().iter().rev().map(|Event { at, epoch, what, why }| {
        let what = if why == ON_CLIENTS_REQUEST { DEFINITIONS_CHANGED.to_owned() } else { before_names(what) };
        Event { at: *at, epoch: *epoch, what, why: before_names(why) }
    })
}

/// An event's text up to its first key. `shown_key` puts every key in quotes, and the closing quote may be cut off.
fn before_names(text: &str) -> String {
    text.split_once('"').map_or_else(|| text.to_owned(), |(start, _)| format!("{start}{NAMES_WITHHELD}"))
}

fn withhold_in_link(LinkStatus { trouble, state: _, lag_bytes: _, silent_seconds: _ }: &mut LinkStatus) {
    withhold(trouble);
}

fn withhold_in_pair(pair: &mut PairStatus) {
    #[rustfmt::skip]
    let PairStatus {
        link, trouble, old_sources,
        role: _, era: _, has_standby: _, is_settled: _, promotion: _, standby_lag_ms: _, emptied_slots: _,
        differing_settings: _,
    } = pair;
    withhold(trouble);
    for OldSourceStatus { trouble, source: _ } in old_sources {
        withhold(trouble);
    }
    if let Some(link) = link {
        #[rustfmt::skip]
        let StandbyStatus {
            trouble,
            source: _, state: _, lag_ms: _, is_whole: _, missing_slots: _, copied_slots: _, source_groups: _,
        } = link;
        withhold(trouble);
    }
}

fn withhold(trouble: &mut Option<String>) {
    if let Some(text) = trouble {
        WITHHELD.clone_into(text);
    }
}
