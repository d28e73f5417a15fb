//! Figures by key prefix, when an operator asks: keys and bytes from a scan, and hits, misses, evictions and expiries
//! from a sample of a few seconds. `stats/prefixes.rs` chooses the prefixes.
//!
//! § Only the keys that the asking user may read are counted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use kvorum_command::acl::{DatabaseSet, Permissions};
use kvorum_keyspace::{Activity, Entry, KeySample, KeySampler};
use kvorum_runtime::ledger::{Part, Reservation};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::commands::info::key_scan::{Coverage, Visitor, scan_led, take_turn};
use crate::commands::info::key_surveys::{LISTED_KEYS_MAX, MEASURED_TIME, Survey};
use crate::shared::Diagnostics;
use crate::stats::{Figure, KeyName, Prefixes, shown_text};

/// The commands that give the same information.
pub const PREFIX_COMMANDS: &[&str] = &["scan", "memory|usage"];
const SCAN_TIME_MAX: Duration = Duration::from_secs(1);
/// A listed prefix has at least this share of some figure.
const LISTED_SHARE_MIN: f64 = 0.01;
/// A server reports many more, since a prefix may stand out only in the sum. They must fit into a frame of 256 KiB.
const REPORTED_COUNT_MAX: usize = 1000;
const REPORTED_SHARE_MIN: f64 = 0.001;

/// The table of the status page, and of `kvorum cluster prefixes`.
#[derive(Debug, Serialize, Deserialize)]
pub struct PrefixTable {
    pub prefixes: Vec<PrefixRow>,
    pub keys_scanned: u64,
    pub keys_skipped: u64,
    pub groups_not_covered: Vec<u32>,
}

/// The keys with this prefix that are in no row with a longer one.
#[derive(Debug, Serialize, Deserialize)]
pub struct PrefixRow {
    pub prefix: String,
    pub keys: u64,
    pub memory_bytes: u64,
    pub hits_per_second: f64,
    pub misses_per_second: f64,
    pub evictions_per_second: f64,
    pub expiries_per_second: f64,
}

/// What one server has found. Its events are those of `MEASURED_TIME`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sampled {
    prefixes: Prefixes,
    coverage: Coverage,
}

struct Sizer {
    reader: Permissions,
    step: Vec<(KeyName, u64)>,
    part: Prefixes,
    all: Prefixes,
}

/// The turn to use the node's sampler, which stops when this is dropped.
struct Sampling<'a> {
    sampler: &'a Arc<KeySampler>,
    _turn: OwnedSemaphorePermit,
}

pub async fn key_prefixes(reader: &Permissions, diagnostics: &Diagnostics<'_>) -> PrefixTable {
    let mut prefixes = Prefixes::default();
    let mut coverage = Coverage::default();
    let survey = Survey::Prefixes { reader: reader.encoded().clone() };
    for sampled in survey.ask_everywhere::<Sampled>(diagnostics).await.into_values() {
        prefixes.merge(sampled.prefixes, 1.0);
        coverage.add(sampled.coverage);
    }
    prefixes.fold(LISTED_KEYS_MAX, LISTED_SHARE_MIN);
    let rows = prefixes.ranked().into_iter().map(|(prefix, sums)| {
        let rate =
            |activity| (sums.get(Figure::Events(activity)) as f64 * 10.0 / MEASURED_TIME.as_secs_f64()).round() / 10.0;
        PrefixRow {
            prefix: shown_text(&prefix),
            keys: sums.get(Figure::Keys),
            memory_bytes: sums.get(Figure::Bytes),
            hits_per_second: rate(Activity::Hit),
            misses_per_second: rate(Activity::Miss),
            evictions_per_second: rate(Activity::Eviction),
            expiries_per_second: rate(Activity::Expiry),
        }
    });
    PrefixTable {
        prefixes: rows.collect(),
        keys_scanned: coverage.scanned_count,
        keys_skipped: coverage.skipped_count,
        groups_not_covered: coverage.missing_groups(diagnostics.local),
    }
}

/// `None` on a proxy, and if this server has no time or no memory for it.
pub(super) async fn sample_here(diagnostics: &Diagnostics<'_>, reader: Bytes) -> Option<Sampled> {
    let replicas = &diagnostics.local.control.replicas;
    if replicas.is_proxy() {
        return None;
    }
    let sampling = Sampling { sampler: diagnostics.key_sampler, _turn: take_turn(diagnostics.sampling_keys).await? };
    // A full cache is when people ask, so this may use the reserve.
    let mut reservation = Reservation::new(replicas.ledger(), Part::Clients);
    reservation.try_resize_for_freeing((KeySampler::BYTES + 2 * Prefixes::BYTES_MAX) as u64).then_some(())?;
    replicas.groups().iter().for_each(|group| group.keyspace().attach_sampler(sampling.sampler));
    sampling.sampler.start();
    let began = Instant::now();
    let sample = async {
        tokio::time::sleep(MEASURED_TIME).await;
        (sampling.sampler.stop(), began.elapsed())
    };
    let (step, part, all) = Default::default();
    let sizer = Sizer { reader: Permissions::decode(&reader), step, part, all };
    let ((samples, elapsed), scanned) = join(sample, scan_led(diagnostics.local, sizer, SCAN_TIME_MAX)).await;
    let (Sizer { reader, all: mut prefixes, .. }, coverage) = scanned?;
    let finish = move || {
        prefixes.merge(events_of(&samples, &reader), MEASURED_TIME.div_duration_f64(elapsed));
        prefixes.fold(REPORTED_COUNT_MAX, REPORTED_SHARE_MIN);
        Sampled { prefixes, coverage }
    };
    kvorum_raft::blocking(finish).await.ok()
}

/// § A sample does not know the database of a key.
fn events_of(samples: &[KeySample], reader: &Permissions) -> Prefixes {
    let mut events = Prefixes::default();
    for KeySample { activity, keys, weight } in samples {
        for key in keys {
            let reads = if key.is_cut { Permissions::reads_prefix } else { Permissions::reads_key };
            if reads(reader, DatabaseSet::ALL, key.start()) {
                events.add(key.start(), &[(Figure::Events(*activity), *weight)]);
            }
        }
    }
    events
}

impl Visitor for Sizer {
    fn visit(&mut self, key: &[u8], entry: &Entry<'_>) {
        self.step.push((KeyName::new(key), entry.memory_bytes() as u64));
    }

    fn end_step(&mut self, database: u8) {
        for (name, bytes) in self.step.drain(..) {
            if name.is_readable(&self.reader, DatabaseSet::of(database)) {
                self.part.add(name.start(), &[(Figure::Keys, 1), (Figure::Bytes, bytes)]);
            }
        }
    }

    fn end_part(&mut self, factor: f64) {
        self.all.merge(std::mem::take(&mut self.part), factor);
    }
}

impl Drop for Sampling<'_> {
    fn drop(&mut self) {
        self.sampler.stop();
    }
}
