//! The ops that evict a key. A leader proposes them; no client's command does.
//!
//! ```text
//! key | count u8
//! ```
//! The count is that of the leader's access mark, for the followers' ghost tables.

use kvorum_keyspace::{Eviction, Exemption, Policy, Victim};
use kvorum_runtime::evict_only::EvictOnly;

use crate::spec::{Apply, DamagedBody, OpCode, OpReader, OpWriter};

/// The op for a victim in `database`.
///
/// § A write that is in flight can make the victim a key that must stay, so the op repeats what the leader has checked.
pub fn eviction_code(policy: Policy, list: &EvictOnly, database: u8) -> OpCode {
    if policy.is_volatile {
        OpCode::EVICT_VOLATILE
    } else if list.protects_persistent_sets(database) {
        OpCode::EVICT_UNLESS_PERSISTENT_SET
    } else {
        OpCode::EVICT
    }
}

/// Writes the body of any of the ops.
pub fn plan_eviction(victim: &Victim, op: &mut OpWriter<'_>) {
    op.bytes(&victim.key);
    op.u8(victim.count);
}

pub fn apply_evict(op: &mut OpReader<'_>, apply: &mut Apply<'_>, exemption: Exemption) -> Result<(), DamagedBody> {
    let eviction = Eviction { key: op.bytes()?, count: op.u8()?, exemption };
    apply.bucket.apply_eviction(eviction, apply.stamp);
    Ok(())
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::Ranking;

    use super::*;

    #[test]
    fn the_op_exempts_what_the_policy_protects() {
        for (list, is_volatile, database, expected) in [
            ("none", false, 0, OpCode::EVICT),
            ("c:,db=1", false, 0, OpCode::EVICT_UNLESS_PERSISTENT_SET),
            ("c:,db=1", false, 1, OpCode::EVICT),
            ("c:,db=1", true, 0, OpCode::EVICT_VOLATILE),
        ] {
            let policy = Policy { ranking: Ranking::Lru, is_volatile, samples: 5, is_cache_only: list != "none" };
            let code = eviction_code(policy, &list.parse().unwrap(), database);
            assert_eq!(code, expected, "{list}, database {database}");
        }
    }
}
