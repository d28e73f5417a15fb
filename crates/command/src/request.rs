//! A request for keys, once it has been routed: how it is planned or read, in one bucket or in several. Hot path.

use kvorum_keyspace::{Keyspace, Time, WARMED_KEYS_MAX, Warmer};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Reply, WORKER_WORD_COUNT_MAX};
use kvorum_runtime::clock::Moment;

use crate::errors::WireError;
use crate::families::sort_lookup_option;
use crate::parse::Argv;
use crate::spec::{
    Db, Mark, OpCode, OpWriter, ReadOutcome, Row, Run, Wait, key_positions, key_slots_of, keys_of, plan_arguments,
};

/// A command and the place of its keys.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    pub row: &'static Row,
    /// The key slot by which the request is routed.
    pub key_slot: KeySlot,
    /// The request needs other key slots too, which is allowed while the cluster has a single group.
    pub is_joint: bool,
}

impl Target {
    /// The op code of a write, unless its plan chooses another.
    #[inline]
    pub fn code(&self) -> Option<OpCode> {
        self.row.run.plan().map(|(code, _)| code)
    }

    /// Writes the op of a write.
    #[inline]
    pub fn plan(&self, args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
        if !self.is_joint {
            let (_, plan) = self.row.run.plan().expect("only a write is planned");
            return plan(args, now, op);
        }
        op.name_key_slots(&key_slots_of(self.row, args)?);
        if let Some((code, _)) = self.row.joint {
            op.recode(code);
        }
        plan_arguments(args, now, op)
    }

    /// Adds the request's keys to `warmer`, as long as that takes more.
    #[inline]
    pub fn warm<'k>(&self, args: &Args<'_>, keyspace: &'k Keyspace, database: u8, warmer: &mut Warmer<'k>) {
        let count_max = WARMED_KEYS_MAX.saturating_sub(warmer.key_count());
        let add = |key: &[u8]| {
            warmer.add(keyspace, if self.is_joint { KeySlot::of_key(key) } else { self.key_slot }, database, key);
        };
        match self.row.check_keys {
            None => key_positions(self.row, args.len()).filter_map(|at| args.get(at)).take(count_max).for_each(add),
            Some(_) => keys_of(self.row, args).take(count_max).for_each(add),
        }
    }

    /// Answers a read from one database; `None` if a bucket is not owned.
    #[inline]
    pub fn read(
        &self,
        args: &Args<'_>,
        keyspace: &Keyspace,
        database: u8,
        time: Time,
        reply: &mut Reply,
    ) -> Option<ReadOutcome> {
        match self.row.run {
            Run::Read(read) if !self.is_joint && !self.reads_links(args) => {
                keyspace.read_isolated(self.key_slot, database, |bucket| read(args, bucket, time, reply))
            }
            _ => self.read_or_wait(args, keyspace, database, time, reply).map(|(outcome, _)| outcome),
        }
    }

    /// Like [`Self::read`], and also returns what a blocking read that has found nothing waits for.
    pub fn read_or_wait(
        &self,
        args: &Args<'_>,
        keyspace: &Keyspace,
        database: u8,
        time: Time,
        reply: &mut Reply,
    ) -> Option<(ReadOutcome, Option<Box<Wait>>)> {
        self.read_view(args, (keyspace, database), time, reply, |db| db)
    }

    /// Like [`Self::read`], but the outcome is also `Due` if the read would hold its locks for long.
    #[inline]
    pub fn read_on_worker(
        &self,
        args: &Args<'_>,
        keyspace: &Keyspace,
        database: u8,
        time: Time,
        reply: &mut Reply,
    ) -> Option<ReadOutcome> {
        if self.row.check_reach.is_none() {
            return self.read(args, keyspace, database, time, reply);
        }
        self.read_view(args, (keyspace, database), time, reply, |db| db.on_worker()).map(|(outcome, _)| outcome)
    }

    /// The keys that a read looks at; `None` if it may find further ones as it goes.
    pub fn read_keys<'a>(&self, args: &Args<'a>) -> Option<impl Iterator<Item = &'a [u8]>> {
        (self.row.check_reach.is_none() && !self.reads_links(args)).then(|| keys_of(self.row, args))
    }

    /// Whether the read has many keys, or finds further ones as it goes. It cannot work on clones then.
    #[inline]
    pub fn may_lock_for_long(&self, args: &Args<'_>) -> bool {
        self.has_many_keys(args) || (self.row.check_reach.is_some() && sort_lookup_option(args).is_some())
    }

    /// § Such a read is answered in log order. On whatever thread it held its locks otherwise, apply would wait for
    /// them on the worker that sends the group's heartbeats.
    #[inline]
    pub fn has_many_keys(&self, args: &Args<'_>) -> bool {
        args.len() > WORKER_WORD_COUNT_MAX && keys_of(self.row, args).nth(WORKER_WORD_COUNT_MAX).is_some()
    }

    fn read_view(
        &self,
        args: &Args<'_>,
        (keyspace, database): (&Keyspace, u8),
        time: Time,
        reply: &mut Reply,
        prepare: fn(Db<'_>) -> Db<'_>,
    ) -> Option<(ReadOutcome, Option<Box<Wait>>)> {
        let function = self.row.view.expect("a read that blocks or has several keys runs on the view");
        let mut answer = |db: Db<'_>| {
            let mut db = prepare(db);
            let outcome = db.answer(function, Argv::of_request(*args).behind_subcommand(self.row.name), reply);
            (outcome, db.take_wait())
        };
        if self.is_joint {
            let key_slots = key_slots_of(self.row, args).expect("routing has checked the keys");
            keyspace.read_together(&key_slots, database, |buckets| answer(Db::of_several(buckets, time)))
        } else if self.reads_links(args) {
            keyspace.read_linked(&args[1], database, |buckets| answer(Db::of_several(buckets, time)))
        } else {
            keyspace.read_isolated(self.key_slot, database, |bucket| answer(Db::new(bucket, time)))
        }
    }

    /// Whether the read looks at the other series of its key's compaction rules.
    #[inline]
    fn reads_links(&self, args: &Args<'_>) -> bool {
        self.row.follows_links
            && (self.row.is(Mark::ReadsLinks) || args.iter().any(|word| word.eq_ignore_ascii_case(b"latest")))
    }
}
