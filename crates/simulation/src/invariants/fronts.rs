//! Checks that each leader sends entries first to just enough followers for a quorum, and lets the others wait. A
//! leader that did not would only be slower, so no other check would notice.

use crate::invariants::Seen;

/// When all is at rest.
pub fn fronts_are_formed(seen: &Seen) -> Result<(), String> {
    for group in seen.groups.iter().filter(|group| group.leads()) {
        let membership = group.membership();
        let front = group.front();
        if !membership.joint && front.len() != membership.voters.len() / 2 {
            return Err(format!(
                "group {} has the front {front:?} of {:?} on node {}",
                group.id(),
                membership.voters,
                seen.node
            ));
        }
    }
    Ok(())
}
