//! Where a command's keys lie, and whether their group can take the command now. Hot path.

use kvorum_command::{Row, Target, WireError};
use kvorum_group::Group;
use kvorum_protocol::Args;
use kvorum_protocol::slot::Spread;

use crate::local_node::LocalNode;
use crate::session::KeyMix;

/// Errors: no keys, keys of several slots in a cluster of several groups, or a malformed count of keys.
#[inline(always)]
pub fn target_of(row: &'static Row, args: &Args<'_>, local: &LocalNode) -> Result<Target, WireError> {
    match (kvorum_command::key_slot_of(row, args), kvorum_command::check_reach(row, args)) {
        (Ok(Some(key_slot)), Ok(())) => Ok(Target { row, key_slot, is_joint: false }),
        // Every row that reads or writes names a key; `resolve` has counted the words.
        (Ok(None), Ok(())) => Err(WireError::WrongArity(row.name)),
        (Err(error @ WireError::CrossSlot), _) | (Ok(_), Err(error)) => joint_target_of(row, args, error, local),
        (Err(error), _) => Err(error),
    }
}

/// The target of a request that needs several key slots, or `refusal` if the cluster does not allow that.
#[inline(never)]
fn joint_target_of(
    row: &'static Row,
    args: &Args<'_>,
    refusal: WireError,
    local: &LocalNode,
) -> Result<Target, WireError> {
    if refusal == WireError::CrossSlot && Spread::is_on() {
        Err(two_keys_apart(row, args).error())
    } else if local.has_single_group() {
        Ok(Target { row, key_slot: kvorum_command::first_key_slot(row, args)?, is_joint: true })
    } else {
        Err(local.advise(refusal))
    }
}

#[cold]
fn two_keys_apart(row: &Row, args: &Args<'_>) -> KeyMix {
    let mut mix = KeyMix::default();
    let mut keys = kvorum_command::keys_of(row, args);
    while let Some(key) = keys.next().filter(|_| !mix.is_apart()) {
        mix.add(key);
    }
    mix
}

fn is_write(row: &Row) -> bool {
    row.run.plan().is_some()
}

#[inline]
pub fn argument_bytes(args: &Args<'_>) -> usize {
    args.iter().map(<[u8]>::len).sum()
}

/// Why the group that a request is routed to cannot take it now. § This is decided before anything is proposed, so a
/// refused write certainly does not happen.
#[inline(always)]
pub fn refusal_at(group: &Group, target: Target, args: &Args<'_>, local: &LocalNode) -> Option<WireError> {
    if let Some(error) = local.refusal_as_stranger() {
        Some(error)
    } else if target.is_joint && !local.has_single_group() {
        Some(local.advise(WireError::CrossSlot))
    } else if group.is_following() {
        if is_write(target.row) {
            Some(WireError::Following)
        } else {
            group.lacks_snapshot().then_some(WireError::Loading)
        }
    } else if is_write(target.row) {
        refusal_of_write(group, target.row, args, local)
    } else {
        None
    }
}

fn refusal_of_write(group: &Group, row: &Row, args: &Args<'_>, local: &LocalNode) -> Option<WireError> {
    if group.refuses_writes() || !local.control.replicas.space().fits(argument_bytes(args) as u64) {
        Some(local.disk_refusal())
    } else if lacks_replicas(group, local) {
        Some(WireError::TooFewReplicas)
    } else {
        group.lacks_memory(|| kvorum_command::needed_bytes(row, args)).then_some(WireError::OutOfMemory)
    }
}

/// [`refusal_at`] for FLUSHALL and FLUSHDB.
pub fn refusal_of_flush(group: &Group, local: &LocalNode) -> Option<WireError> {
    if let Some(error) = local.refusal_as_stranger() {
        Some(error)
    } else if group.is_following() {
        Some(WireError::Following)
    } else if group.refuses_writes() {
        Some(local.disk_refusal())
    } else {
        lacks_replicas(group, local).then_some(WireError::TooFewReplicas)
    }
}

/// Whether a write could be committed on fewer followers than `min-replicas-to-write`.
#[inline]
fn lacks_replicas(group: &Group, local: &LocalNode) -> bool {
    let wanted = local.config.min_replicas_to_write as usize;
    wanted > 0 && group.quorum_follower_count() < wanted
}
