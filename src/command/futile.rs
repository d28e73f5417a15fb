//! Writes that change nothing when they fail in the usual way: a lock that is taken, and a poll of an empty queue. Hot
//! path.
//!
//! Such a write is answered like a read, without the log. § Its reply is the one that its op would give, and the caller
//! treats it as a read in every way: under the lease, and not ahead of its connection's earlier writes.

use crate::command::families::sets_only_if_missing;
use crate::command::request::Target;
use crate::keyspace::{Keyspace, Lookup, Time};
use crate::protocol::{Args, Reply};

/// The state of its first key in which a write does nothing, and its reply then.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Futile {
    if_key_exists: bool,
    answer: fn(&mut Reply),
}

impl Futile {
    /// `None` for every other write, and for one with an error in its arguments.
    #[inline]
    pub fn of(target: Target, args: &Args<'_>, time: Time) -> Option<Self> {
        let is_end = |word: &[u8]| word.eq_ignore_ascii_case(b"left") || word.eq_ignore_ascii_case(b"right");
        let (if_key_exists, answer): (bool, fn(&mut Reply)) = match (target.row.name, args.len()) {
            ("set", 4..) if sets_only_if_missing(args, time.clock) => (true, Reply::null),
            ("setnx", _) => (true, |reply| reply.integer(0)),
            ("lpop" | "rpop" | "spop", 2) | ("rpoplpush", _) => (false, Reply::null),
            ("lmove", _) if is_end(&args[3]) && is_end(&args[4]) => (false, Reply::null),
            ("zpopmin" | "zpopmax", 2) => (false, |reply| reply.array(0)),
            (_, _) => return None,
        };
        Some(Self { if_key_exists, answer })
    }

    /// Appends the reply and returns true if the write would do nothing. § A key that is past due only by the clock is
    /// left to the log.
    pub fn answer(
        self,
        target: Target,
        key: &[u8],
        keyspace: &Keyspace,
        database: u8,
        time: Time,
        reply: &mut Reply,
    ) -> bool {
        let is_futile = keyspace.read_isolated(target.key_slot, database, |bucket| match bucket.peek(key, time) {
            Lookup::Hit(entry) if self.if_key_exists => {
                entry.note_read(time);
                true
            }
            Lookup::Miss => !self.if_key_exists,
            Lookup::Hit(_) | Lookup::Due => false,
        });
        if is_futile == Some(true) {
            (self.answer)(reply);
        }
        is_futile == Some(true)
    }
}
