//! What becomes of a list of members with scores: a reply, or a new sorted set. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::zset::{Scored, SortedSet};
use kvorum_protocol::{Protocol, Reply};

use crate::errors::WireError;
use crate::spec::{Db, DbMut, check_reply_size};

/// Writing a member takes about as long as copying this many bytes, beside the member's own.
const MEMBER_WORK_BYTES: usize = 128;

/// How members and their scores lie in a reply's array.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Members,
    /// Each member is followed by its score.
    Flat,
    /// Each element is an array of a member and its score.
    Pairs,
}

impl Layout {
    /// The layout that WITHSCORES asks for.
    pub fn with_scores(reply: &Reply) -> Self {
        match reply.protocol() {
            Protocol::Resp2 => Self::Flat,
            Protocol::Resp3 => Self::Pairs,
        }
    }

    /// Writes a read's array.
    pub fn reply<'a>(
        self,
        members: impl ExactSizeIterator<Item = Scored<'a>>,
        db: &mut Db<'_>,
        reply: &mut Reply,
    ) -> Result<(), WireError> {
        self.begin(members.len(), reply);
        for (member, score) in members {
            db.work(MEMBER_WORK_BYTES + member.len())?;
            check_reply_size(reply, member.len())?;
            self.write((member, score), reply);
        }
        Ok(())
    }

    /// Writes the header of an array of `count` members.
    pub fn begin(self, count: usize, reply: &mut Reply) {
        reply.array(if self == Self::Flat { 2 * count } else { count });
    }

    pub fn write(self, (member, score): Scored<'_>, reply: &mut Reply) {
        if self == Self::Pairs {
            reply.array(2);
        }
        reply.bulk(member);
        if self != Self::Members {
            reply.double(score);
        }
    }
}

/// Makes the key a sorted set of `members`, or deletes it if there are none, and answers with their number.
pub fn store_members<'a>(
    key: &[u8],
    members: impl ExactSizeIterator<Item = Scored<'a>>,
    member_bytes: usize,
    event: Event,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) {
    let mut zset = db.empty::<SortedSet>();
    db.compute(zset.search_work_bytes(members.len()).saturating_add(member_bytes), || zset.fill(members));
    reply.integer(zset.len() as i64);
    db.store(key, zset, event);
}
