//! How imports and links to a Redis load time series, and which compaction rules they cannot keep.
//!
//! § Only RESTORE can set a rule's open bucket, and only under the key's own name. So a series with links is restored
//! whole, although it is large. A rule is lost if one of its series is too large even for that, or if its keys are in
//! different key slots of a cluster with several groups. That is never passed over in silence.

use kvorum_keyspace::rdb::file::{StoredKey, payload_of, shown_key};
use kvorum_keyspace::types::time_series::{Direction, Settings, TIME_MS_MAX, TimeSeries};
use kvorum_keyspace::{AnyValue, Collection, ValueType};
use kvorum_protocol::double_text;
use kvorum_protocol::slot::Spread;

use super::pieces::{PIECE_BYTES_MAX, Run};
use super::rebuild::RESTORE_BYTES_MAX;

/// The largest series that one RESTORE writes. It holds up its group for some seconds.
const WHOLE_BYTES_MAX: u64 = 128 << 20;
/// What a sample adds to TS.MADD beside the key.
const SAMPLE_TEXT_BYTES: usize = 64;

/// Where a cluster lets the destination of a rule lie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleReach {
    KeySlot,
    AllSlots,
}

impl RuleReach {
    pub fn of_cluster(group_count: usize) -> Self {
        if group_count == 1 { Self::AllSlots } else { Self::KeySlot }
    }
}

/// Whether the key, of any type, is to be built with several commands.
pub fn needs_pieces(key: &StoredKey) -> bool {
    key.expanded_bytes > RESTORE_BYTES_MAX && (key.expanded_bytes > WHOLE_BYTES_MAX || !needs_restore(key))
}

/// A rule that cannot be kept.
pub struct LostRule {
    pub text: String,
    /// A checksum of its database and keys, if the other series reports it too. It is no rule unless both do: a deleted
    /// series leaves its name behind in the other.
    pub half: Option<u64>,
}

pub fn lost_rules(key: &StoredKey, reach: RuleReach, spread: &Spread) -> Vec<LostRule> {
    let Some(series) = key.series_head() else { return Vec::new() };
    let own = &key.name[..];
    let is_too_large = key.expanded_bytes > WHOLE_BYTES_MAX;
    let incoming = series.source().map(|source| (source, own));
    let rules = series.rules().map(|(destination, _)| (own, destination)).chain(incoming);
    let describe = |(source, destination): (&[u8], &[u8])| {
        let is_apart = (reach == RuleReach::KeySlot || !spread.is_empty())
            && spread.key_slot_of(source) != spread.key_slot_of(destination);
        let reason = if is_apart && !spread.is_empty() {
            "whose keys the setting spread keeps apart".to_owned()
        } else if is_apart {
            "whose keys are in different key slots, which needs one group".to_owned()
        } else {
            is_too_large.then(|| format!("one of whose series has over {} MiB", WHOLE_BYTES_MAX >> 20))?
        };
        Some(LostRule {
            text: format!("the compaction rule from {} to {}, {reason}", shown_key(source), shown_key(destination)),
            half: is_apart.then(|| ahash::RandomState::with_seed(0).hash_one((key.database, source, destination))),
        })
    };
    rules.filter_map(describe).collect()
}

/// Builds the series under the name `key`, without links. § Only the first command can create the key, so the last one
/// fails if it was evicted. IGNORE is set last because it would drop samples, and the labels so that no query finds an
/// incomplete series.
pub fn send_series<E>(key: &[u8], collection: Collection, run: &mut Run<'_, E>) -> Result<(), E> {
    let mut empty = TimeSeries::from(Collection::new(ValueType::TimeSeries, collection.hasher()));
    let series = TimeSeries::from(collection);
    let settings = series.settings();
    empty.set_settings(Settings { ignored_ms: 0, ignored_difference: 0.0, ..settings });
    run(b"RESTORE", &[b"0".into(), payload_of(AnyValue::Collection(empty.into()))])?;
    let mut words = Vec::new();
    for sample in series.samples(series.retained_from_ms()..=TIME_MS_MAX, Direction::Forward) {
        let texts = [sample.time_ms.to_string().into_bytes(), double_text(sample.value).into_bytes()];
        // § This fails. In TS.MADD the error would be one of many replies, and could go unnoticed.
        if sample.value.is_infinite() {
            run(b"TS.ADD", &texts)?;
        }
        words.extend((!words.is_empty()).then(|| key.to_vec()).into_iter().chain(texts));
        if words.len() / 3 * (key.len() + SAMPLE_TEXT_BYTES) >= PIECE_BYTES_MAX {
            run(b"TS.MADD", &std::mem::take(&mut words))?;
        }
    }
    if !words.is_empty() {
        run(b"TS.MADD", &words)?;
    }
    // § An option counts wherever its keyword first occurs, so each is spelled out ahead of a label of that name.
    // TS.ALTER never changes the encoding.
    let options = format!(
        "RETENTION {} CHUNK_SIZE {} DUPLICATE_POLICY {} ENCODING compressed IGNORE {} {} LABELS",
        settings.retention_ms,
        settings.chunk_bytes,
        settings.duplicate_policy.name(),
        settings.ignored_ms,
        double_text(settings.ignored_difference),
    );
    let labels = series.labels().flat_map(<[_; 2]>::from);
    let options = options.split(' ').map(str::as_bytes).chain(labels).map(<[u8]>::to_vec);
    run(b"TS.ALTER", &options.collect::<Vec<_>>())
}

/// Whether the key is a series that commands cannot build: it has links, or a sum in it has overflowed.
fn needs_restore(key: &StoredKey) -> bool {
    let has_infinity = || match key.decode() {
        Ok(AnyValue::Collection(collection)) => TimeSeries::from(collection)
            .samples(0..=TIME_MS_MAX, Direction::Forward)
            .any(|each| each.value.is_infinite()),
        Ok(AnyValue::String(_)) | Err(_) => false,
    };
    key.series_head().is_some_and(|head| head.source().is_some() || head.rules().len() > 0 || has_infinity())
}
