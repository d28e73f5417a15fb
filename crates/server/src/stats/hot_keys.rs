//! This node's part in tracking hot keys. Hot path while tracking is on; otherwise it costs one load per batch.
//!
//! § A request and its bytes count at the node that the client is connected to, so a forwarded request counts once. The
//! leader adds only the time that it spends on it. `commands/info/key_surveys.rs` adds up the nodes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_command::Row;
use kvorum_command::acl::{DatabaseSet, Permissions};
use kvorum_keyspace::Dice;
use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::random;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::stats::heavy_keys::{HeavyKeys, KeyName, Load, Metric};
use crate::stats::process::UsageFigures;

/// Workers count in separate stripes, so that they seldom wait for each other.
const STRIPE_COUNT: usize = 8;
/// Further keys of one command get no share of its load.
const KEYS_PER_COMMAND_MAX: usize = 1024;
/// For each metric. This is twice the largest COUNT, because a key may rank lower on one node than in the cluster.
const REPORTED_KEYS_MAX: usize = 128;

/// The status page has a session of its own, so it does not disturb that of HOTKEYS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Owner {
    Command,
    StatusPage,
}

/// The options of a session, which are the same on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub started_ms: i64,
    /// Tells apart sessions that start in the same millisecond.
    nonce: u64,
    pub metrics: Vec<Metric>,
    pub key_count: usize,
    pub duration: Option<Duration>,
    /// The keys of one command in so many are counted.
    pub sample_ratio: usize,
    /// Ascending. Empty means all.
    pub key_slots: Vec<u16>,
}

/// The load of all commands with keys, of those in the selected slots, and of those that were sampled there.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Sums {
    pub all: Load,
    pub selected: Load,
    pub sampled: Load,
}

/// Time that has passed, and the processor time of the whole process.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Times {
    pub elapsed_ms: u64,
    pub user_ms: u64,
    pub system_ms: u64,
}

/// What one node has counted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub plan: Plan,
    pub is_active: bool,
    pub times: Times,
    pub sums: Sums,
    /// For each metric of the plan, the heaviest keys.
    pub keys: Vec<Vec<(KeyName, Load)>>,
}

#[derive(Debug, Default)]
pub(crate) struct HotKeys {
    is_on: AtomicBool,
    /// By [`Owner`].
    sessions: RwLock<[Option<Tracking>; 2]>,
}

/// One command that has run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ran<'a> {
    pub row: &'static Row,
    pub args: Args<'a>,
    pub load: Load,
}

#[derive(Debug)]
struct Tracking {
    plan: Plan,
    began: Times,
    due: Boottime,
    ended: Option<Times>,
    stripes: Box<[Mutex<Stripe>]>,
}

#[derive(Debug, Clone)]
struct Stripe {
    dice: Dice,
    sums: Sums,
    summaries: Vec<HeavyKeys>,
}

impl Plan {
    /// A session that begins now, with the defaults of HOTKEYS START.
    pub fn new(metrics: Vec<Metric>) -> Self {
        let started_ms = Timestamp::wall_now().as_ms();
        let nonce = random::draw_u64();
        Self { started_ms, nonce, metrics, key_count: 10, duration: None, sample_ratio: 1, key_slots: Vec::new() }
    }

    /// Later sessions have higher ids.
    pub fn id(&self) -> (i64, u64) {
        (self.started_ms, self.nonce)
    }
}

impl Sums {
    pub fn add(&mut self, other: Self) {
        self.all += other.all;
        self.selected += other.selected;
        self.sampled += other.sampled;
    }
}

impl Times {
    fn now() -> Self {
        let usage = UsageFigures::read();
        let ms = |seconds: f64| (seconds * 1000.0).round() as u64;
        let elapsed_ms = Boottime::now().0 / 1_000_000;
        Self { elapsed_ms, user_ms: ms(usage.cpu_user_seconds), system_ms: ms(usage.cpu_system_seconds) }
    }
}

impl<'a> Ran<'a> {
    /// A request of one of this node's clients.
    pub fn of_client(row: &'static Row, args: Args<'a>, took: Duration, reply_bytes: usize) -> Self {
        // A type byte, a decimal number and a line break.
        let header_bytes = |number: usize| 4 + number.checked_ilog10().unwrap_or(0) as usize;
        let word_bytes: usize = args.iter().map(|word| header_bytes(word.len()) + word.len() + 2).sum();
        let net_bytes = (header_bytes(args.len()) + word_bytes + reply_bytes) as u64;
        Self { row, args, load: Load { requests: 1, cpu_ns: took.as_nanos() as u64, net_bytes } }
    }

    /// A request that another node has forwarded, and counts itself.
    pub fn of_peer(row: &'static Row, args: Args<'a>, took: Duration) -> Self {
        Self { row, args, load: Load { cpu_ns: took.as_nanos() as u64, ..Load::default() } }
    }
}

impl HotKeys {
    /// Whether [`Self::note`] has to be called.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub fn note<'a>(&self, commands: impl Iterator<Item = Ran<'a>> + Clone) {
        static THREAD_COUNT: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREAD_COUNT.fetch_add(1, Ordering::Relaxed) % STRIPE_COUNT);
        let now = Boottime::now();
        for session in self.sessions.read().iter().flatten().filter(|session| session.is_active(now)) {
            let mut stripe = session.stripes[STRIPE.with(|stripe| *stripe)].lock();
            commands.clone().for_each(|command| stripe.note(&command, &session.plan));
        }
    }

    pub fn is_active(&self, owner: Owner) -> bool {
        self.sessions.read()[owner as usize].as_ref().is_some_and(|session| session.is_active(Boottime::now()))
    }

    /// § Of two sessions of HOTKEYS that start at once, every node keeps the same one. Visitors of the status page
    /// share one session, which lasts until the last of them has had its time.
    pub fn start(&self, owner: Owner, plan: Plan) {
        let new = Tracking::new(plan);
        self.change(owner, |session| match (session.as_mut().filter(|old| old.is_active(Boottime::now())), owner) {
            (Some(old), Owner::StatusPage) => old.due = new.due,
            (Some(old), Owner::Command) if old.plan.id() >= new.plan.id() => (),
            (Some(_), Owner::Command) | (None, _) => *session = Some(new),
        });
    }

    /// Ends the session of HOTKEYS and keeps its figures. Returns whether it was active.
    pub fn stop(&self) -> bool {
        let now = Times::now();
        self.change(Owner::Command, |session| {
            let Some(session) = session.as_mut().filter(|session| session.ended.is_none()) else { return false };
            let was_active = session.is_active(Boottime::now());
            session.ended = Some(now);
            was_active
        })
    }

    /// Frees the figures of HOTKEYS, unless a session has begun meanwhile.
    pub fn reset(&self) {
        self.change(Owner::Command, |session| session.take_if(|session| !session.is_active(Boottime::now())));
    }

    /// Called every second. A session counts nothing past its time, and this takes it off the request path.
    pub fn end_due(&self) {
        let is_due = |session: &Tracking| session.ended.is_none() && session.due <= Boottime::now();
        if self.is_on() && self.sessions.read().iter().flatten().any(is_due) {
            let now = Times::now();
            self.change(Owner::StatusPage, |session| session.take_if(|session| is_due(session)));
            self.change(Owner::Command, |session| {
                session.iter_mut().filter(|session| is_due(session)).for_each(|session| session.ended = Some(now));
            });
        }
    }

    /// The session's figures, with only the keys that `reader` may read. This is too much work for a worker.
    pub fn report(&self, owner: Owner, reader: &Permissions) -> Option<Report> {
        let now = Times::now();
        let (mut report, stripes) = {
            let sessions = self.sessions.read();
            let session = sessions[owner as usize].as_ref()?;
            let began = session.began;
            let ended = session.ended.unwrap_or(now);
            let times = Times {
                elapsed_ms: ended.elapsed_ms.min(session.due.0 / 1_000_000).saturating_sub(began.elapsed_ms),
                user_ms: ended.user_ms.saturating_sub(began.user_ms),
                system_ms: ended.system_ms.saturating_sub(began.system_ms),
            };
            let plan = session.plan.clone();
            let is_active = session.is_active(Boottime::now());
            let stripes: Vec<Stripe> = session.stripes.iter().map(|stripe| stripe.lock().clone()).collect();
            (Report { plan, is_active, times, sums: Sums::default(), keys: Vec::new() }, stripes)
        };
        stripes.iter().for_each(|stripe| report.sums.add(stripe.sums));
        for (index, metric) in report.plan.metrics.iter().enumerate() {
            let ranked = metric.rank(stripes.iter().flat_map(|stripe| stripe.summaries[index].loads()));
            // § The counters do not know the database of a key.
            let readable = ranked.into_iter().filter(|(name, _)| name.is_readable(reader, DatabaseSet::ALL));
            report.keys.push(readable.take(REPORTED_KEYS_MAX).collect());
        }
        Some(report)
    }

    fn change<T>(&self, owner: Owner, change: impl FnOnce(&mut Option<Tracking>) -> T) -> T {
        let mut sessions = self.sessions.write();
        let result = change(&mut sessions[owner as usize]);
        self.is_on.store(sessions.iter().flatten().any(|session| session.ended.is_none()), Ordering::Relaxed);
        result
    }
}

impl Tracking {
    fn new(plan: Plan) -> Self {
        let stripe = |_| {
            let summaries = plan.metrics.iter().copied().map(HeavyKeys::new).collect();
            Mutex::new(Stripe { dice: Dice::new(random::draw_u64()), sums: Sums::default(), summaries })
        };
        let stripes = (0..STRIPE_COUNT).map(stripe).collect();
        let began = Times::now();
        let due = Boottime(began.elapsed_ms * 1_000_000).saturating_add(plan.duration.unwrap_or(Duration::MAX));
        Self { plan, began, due, ended: None, stripes }
    }

    fn is_active(&self, now: Boottime) -> bool {
        self.ended.is_none() && now < self.due
    }
}

impl Stripe {
    /// As in Redis, a command's keys share its time and bytes equally.
    fn note(&mut self, &Ran { row, args, load }: &Ran<'_>, plan: &Plan) {
        let mut keys = kvorum_command::keys_of(row, &args).take(KEYS_PER_COMMAND_MAX).peekable();
        let Some(first) = keys.peek() else { return };
        self.sums.all += load;
        if !plan.key_slots.is_empty() && plan.key_slots.binary_search(&KeySlot::of_key(first).get()).is_err() {
            return;
        }
        self.sums.selected += load;
        if self.dice.below(plan.sample_ratio) > 0 {
            return;
        }
        self.sums.sampled += load;
        let keys: SmallVec<&[u8], 4> = keys.collect();
        let count = keys.len() as u64;
        let share = Load { cpu_ns: load.cpu_ns / count, net_bytes: load.net_bytes / count, ..load };
        for summary in &mut self.summaries {
            keys.iter().for_each(|key| summary.add(key, share));
        }
    }
}
