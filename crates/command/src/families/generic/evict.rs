//! The ops that evict a key. A leader proposes them; no client's command does.
//!
//! ```text
//! key | count u8
//! ```
//! The count is that of the leader's access mark, for the followers' ghost tables.

use kvorum_keyspace::{Eviction, Policy, Victim};
use kvorum_protocol::Reply;

use crate::spec::{Apply, DamagedBody, OpCode, OpReader, OpWriter};

pub fn eviction_code(policy: Policy) -> OpCode {
    if policy.is_volatile { OpCode::EVICT_VOLATILE } else { OpCode::EVICT }
}

/// Writes the body of either op.
pub fn plan_eviction(victim: &Victim, op: &mut OpWriter<'_>) {
    op.bytes(&victim.key);
    op.u8(victim.count);
}

pub fn apply_evict<const IS_VOLATILE: bool>(
    op: &mut OpReader<'_>,
    apply: &mut Apply<'_>,
    _reply: &mut Reply,
) -> Result<(), DamagedBody> {
    let eviction = Eviction { key: op.bytes()?, count: op.u8()?, is_volatile: IS_VOLATILE };
    apply.bucket.apply_eviction(eviction, apply.stamp);
    Ok(())
}
