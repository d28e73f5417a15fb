//! Tells the operator of an entry that the node keeps dying in, and how to save the data before it.
//! `raft/log/apply_marks.rs` finds such entries.
//!
//! § The node goes on to apply the entry again. Skipping it would make this replica differ from the others.

use std::collections::BTreeMap;
use std::path::{Path, absolute};

use kvorum_raft::{NodeLog, Suspect};
use kvorum_topology::GroupId;

pub fn report(log: &NodeLog, data_directory: &Path) {
    let mut first_indexes = BTreeMap::<GroupId, u64>::new();
    for found in log.apply_marks().into_iter().flat_map(|marks| marks.fatal_entries()) {
        let Suspect { key: (group, _), index, stamp, death_count, command } = found;
        let command = if command.is_empty() { "unknown" } else { command };
        tracing::error!(
            "this node has died {death_count} times while applying entry {index} of group {group}, written at {}. \
             The command was {command}. The node skips no entry and tries again; if it ran out of memory, give it more",
            stamp.to_rfc3339()
        );
        first_indexes.entry(*group).and_modify(|first| *first = (*first).min(*index)).or_insert(*index);
    }
    if first_indexes.is_empty() {
        return;
    }
    // § The line is pasted into a shell, so it has no text from a client. It names entries and not times, because
    // earlier writes may share an entry's millisecond, and other groups may have newer snapshots.
    let limits: Vec<_> = first_indexes.iter().map(|(group, index)| format!("--until entry:{group}:{index}")).collect();
    let directory = absolute(data_directory).unwrap_or_else(|_| data_directory.to_owned());
    tracing::error!(
        "to save all data before that entry, for `kvorum import` into a new cluster, run: \
         kvorum backup saved.rdb --data-dir {} {}",
        shell_word(&directory.to_string_lossy()),
        limits.join(" ")
    );
}

fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
