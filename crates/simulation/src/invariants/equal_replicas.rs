//! Checks that replicas that have applied the same entries hold the same data, slots and time, whatever restarts and
//! snapshot installs they went through.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_group::Group;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, ReplicaId};

use crate::invariants::Seen;

/// The replicas that loaded their state from a snapshot. Each is compared with another replica as soon as both are at
/// the same entry.
#[derive(Default)]
pub struct EqualReplicas {
    loaded: BTreeSet<(usize, GroupId, ReplicaId)>,
    pub compared: u64,
}

impl EqualReplicas {
    /// § Checks that no bucket is ahead of the applied index. After an accepted loss, such a bucket would skip
    /// different entries at those indexes.
    pub fn note_loaded(&mut self, node: usize, group: &Group) -> Result<(), String> {
        let position = |key_slot| group.keyspace().export(key_slot).position().index;
        let id = group.id();
        let applied = group.applied_index();
        if let Some(ahead) = KeySlot::all().map(position).find(|index| *index > applied) {
            return Err(format!("group {id}: node {node} is at entry {applied}, with a bucket ahead of it at {ahead}"));
        }
        self.loaded.insert((node, id, group.replica()));
        Ok(())
    }

    pub fn look(&mut self, all: &[Seen]) -> Result<(), String> {
        let mut compared = Vec::new();
        for key @ (node, id, replica) in &self.loaded {
            let replicas =
                || all.iter().filter_map(|seen| Some((seen, seen.groups.iter().find(|group| group.id() == *id)?)));
            let own = replicas().find(|(seen, group)| seen.node == *node && group.replica() == *replica);
            let Some((_, own)) = own.filter(|(_, own)| !own.is_installing()) else { continue };
            let level = |(seen, group): &(&Seen, &Arc<Group>)| {
                seen.node != *node && group.applied_index() == own.applied_index() && !group.is_installing()
            };
            if let Some((other, group)) = replicas().find(level) {
                compare_group(*id, &[(other.node, &**group), (*node, &**own)])?;
                compared.push(*key);
            }
        }
        self.compared += compared.len() as u64;
        self.loaded.retain(|key| !compared.contains(key));
        Ok(())
    }
}

/// `None` while the replicas of a group, `replicas` of them, are not at the same entry.
pub fn compare(all: &[Seen], replicas: usize) -> Option<Result<(), String>> {
    let mut groups = SortedMap::<GroupId, Vec<(usize, &Group)>>::new();
    for seen in all {
        for group in &seen.groups {
            groups.entry(group.id()).or_default().push((seen.node, &**group));
        }
    }
    let level = |members: &Vec<(usize, &Group)>| {
        let index = members[0].1.applied_index();
        members.len() == replicas
            && members.iter().all(|(_, group)| group.applied_index() == index && !group.is_installing())
    };
    groups.values().all(level).then(|| groups.iter().try_for_each(|(id, members)| compare_group(*id, members)))
}

fn compare_group(id: GroupId, members: &[(usize, &Group)]) -> Result<(), String> {
    let state = |group: &Group| {
        let owned = group.slots();
        (group.keyspace().digest(), owned, group.time().stamp, group.keyspace().counters().keys)
    };
    let first = members[0].0;
    let expected = state(members[0].1);
    for (node, group) in members {
        let found = state(group);
        if found != expected {
            return Err(format!(
                "group {id}: at entry {} node {node} holds {found:?} and node {first} {expected:?} (digest, slots, time, keys)",
                group.applied_index()
            ));
        }
    }
    Ok(())
}
