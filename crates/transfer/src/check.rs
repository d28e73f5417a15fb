//! The first pass of an import. § It decodes every value and verifies every checksum, and writes nothing.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use kvorum_command::op::KEY_BYTES_MAX;
use kvorum_control::files::{INDEXES_FIELD, SETTINGS_FIELD, add_carried_indexes};
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_keyspace::rdb::file::{Record, StoredKey, shown_key};
use kvorum_protocol::Frame;
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX};

use super::dump::Dump;
use super::error::{TransferError, keys};
use super::indexes::FoundIndexes;
use super::target::{Batch, Outcome, Target};
use super::time_series::{LostRule, lost_rules};

/// How many kinds of unsupported keys, and how many modules, are named.
const NAMES_MAX: usize = 32;
/// How many compaction rules that cannot be kept are named.
const NAMED_RULES_MAX: usize = 100_000;

/// What to do with a key or a function library that the cluster has already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    Refuse,
    Keep,
    Replace,
}

#[derive(Debug, Default)]
pub struct Findings {
    /// Keys that were due at this time are left out.
    now: Timestamp,
    pub key_count: u64,
    pub expired_count: u64,
    /// An append-only file ended in the middle of a command.
    pub is_cut_off: bool,
    /// Each source once: all primaries of a Redis Cluster have the same libraries.
    pub libraries: BTreeSet<Vec<u8>>,
    pub indexes: FoundIndexes,
    pub modules_with_state: BTreeSet<String>,
    /// The field with users and settings, from the first source that has one.
    pub settings: Option<Vec<u8>>,
    /// For each reason, the number of keys and the first of them.
    unsupported: BTreeMap<String, (u64, String)>,
    /// The compaction rules that cannot be kept, and how many of them are not named.
    lost_rules: BTreeSet<String>,
    unnamed_rule_count: u64,
    rule_halves: HashSet<u64>,
}

/// `indexes` are those of the running sources.
pub fn check(
    dumps: &[Dump],
    indexes: FoundIndexes,
    existing: Existing,
    target: &mut Target,
) -> Result<Findings, TransferError> {
    let mut findings = Findings { now: target.time()?, indexes, ..Findings::default() };
    let mut probes = Batch::default();
    let needs_probes = existing == Existing::Refuse && !target.was_empty;
    for dump in dumps {
        findings.is_cut_off |= dump.is_cut_off;
        findings.indexes.note_unread(dump.unread_indexes.clone());
        dump.read("checking", |record| {
            match record {
                Record::Key(key) if findings.admits(&key) => {
                    key.check().map_err(|error| dump.damaged(&key, error))?;
                    findings.key_count += 1;
                    lost_rules(&key, target.rule_reach, &target.spread)
                        .into_iter()
                        .for_each(|rule| findings.note_lost_rule(rule));
                    if needs_probes {
                        probes.push(key.database, &[b"EXISTS", &key.name]);
                    }
                }
                Record::Key(key) => match obstacle(&key) {
                    Some(reason) => findings.note_unsupported(reason, &key.name),
                    None => findings.expired_count += 1,
                },
                Record::ForeignKey { name, type_name, .. } => {
                    findings.note_unsupported(format!("of the type {type_name}"), &name);
                }
                Record::Library(source) => findings.add_library(source)?,
                Record::ModuleState(name) if findings.modules_with_state.len() < NAMES_MAX => {
                    findings.modules_with_state.insert(name);
                }
                Record::SearchIndexes(found) => findings.indexes.note_unread(found),
                Record::Field { name, value } if name == b"aof-base" && value == b"1" => {
                    return Err(TransferError::AofPart(dump.name.clone()));
                }
                Record::Field { name, value } if name == SETTINGS_FIELD => {
                    findings.settings.get_or_insert(value);
                }
                Record::Field { name, value } if name == INDEXES_FIELD && dump.only_database.unwrap_or(0) == 0 => {
                    let added = add_carried_indexes(&value, &mut findings.indexes.definitions);
                    added.ok_or_else(|| TransferError::Indexes(dump.name.clone()))?;
                }
                Record::ModuleState(_) | Record::Field { .. } => (),
            }
            if probes.is_full() { require_absent(&mut probes, target) } else { Ok(()) }
        })?;
    }
    require_absent(&mut probes, target).map(|()| findings)
}

impl Findings {
    /// Whether the key is to be imported.
    pub fn admits(&self, key: &StoredKey) -> bool {
        obstacle(key).is_none() && key.expire_at.is_none_or(|at| at > self.now)
    }

    /// One line for each kind of key, and for each compaction rule, that Kvorum cannot store; `None` if there are none.
    pub fn unsupported(&self) -> Option<String> {
        let kinds = self.unsupported.iter();
        let lines = kinds.map(|(reason, (count, first))| format!("  {} {reason}, such as {first}", keys(*count)));
        let unnamed = (self.unnamed_rule_count > 0).then(|| format!("{} more such rules", self.unnamed_rule_count));
        let lines = lines.chain(self.lost_rules.iter().chain(&unnamed).map(|rule| format!("  {rule}")));
        Some(lines.collect::<Vec<_>>().join("\n")).filter(|text| !text.is_empty())
    }

    fn note_lost_rule(&mut self, rule: LostRule) {
        if rule.half.is_some_and(|half| self.rule_halves.insert(half)) {
            return;
        }
        if self.lost_rules.len() < NAMED_RULES_MAX {
            self.lost_rules.insert(rule.text);
        } else {
            self.unnamed_rule_count += 1;
        }
    }

    fn note_unsupported(&mut self, reason: String, key: &[u8]) {
        let is_named = self.unsupported.len() < NAMES_MAX || self.unsupported.contains_key(&reason);
        let reason = if is_named { reason } else { "of other kinds".to_owned() };
        self.unsupported.entry(reason).or_insert_with(|| (0, shown_key(key))).0 += 1;
    }

    fn add_library(&mut self, source: Vec<u8>) -> Result<(), TransferError> {
        self.libraries.insert(source);
        let bytes: usize = self.libraries.iter().map(Vec::len).sum();
        let fits = self.libraries.len() <= LIBRARY_COUNT_MAX && bytes <= LIBRARIES_BYTES_MAX;
        if fits { Ok(()) } else { Err(TransferError::TooManyLibraries) }
    }
}

/// Why Kvorum cannot store a key of a type that it has.
fn obstacle(key: &StoredKey) -> Option<String> {
    if key.database >= DATABASE_COUNT as u64 {
        return Some(format!("in databases above {}", DATABASE_COUNT - 1));
    }
    (key.name.len() > KEY_BYTES_MAX).then(|| format!("with a name of over {} MiB", KEY_BYTES_MAX >> 20))
}

fn require_absent(probes: &mut Batch, target: &mut Target) -> Result<(), TransferError> {
    target.run(probes)?.into_iter().try_for_each(|Outcome { database, key, reply, .. }| match reply {
        Ok(Frame::Integer(0)) => Ok(()),
        Ok(_) => Err(TransferError::KeyExists { database, key }),
        Err(message) => Err(TransferError::KeyRefused { key, message }),
    })
}
