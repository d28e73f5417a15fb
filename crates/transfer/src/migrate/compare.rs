//! Compares each key of the source with the cluster's copy, while the source takes writes.
//!
//! Keys are read in pages from both sides. Those that differ are read again after the cluster has caught up. § A key is
//! reported only if WATCH proves that the source has not changed it meanwhile. Keys that only the cluster has are found
//! by the counts at the cut-over.

use std::collections::HashMap;
use std::fmt;

use indicatif::{HumanCount, ProgressBar};
use kvorum_protocol::{Frame, encode_command};
use kvorum_runtime::clock::Timestamp;

use super::digest::{digest, is_limiter_state};
use super::error::MigrateError;
use super::shards::Reached;
use super::sides::Sides;
use crate::client::{ClientError, progress};
use crate::error::{TransferError, keys};
use crate::scan::{measure, next_page, pipelines};
use crate::survey::databases;
use crate::target::{Batch, Outcome};

/// DUMP of a larger value would hold up the source's clients.
const VALUE_BYTES_MAX: u64 = 8 << 20;
/// The two sides' clocks may differ by so much.
const EXPIRY_MARGIN_MS: i64 = 5000;

/// Numbers of keys.
#[derive(Default)]
pub struct Compared {
    equal: u64,
    changing: u64,
    large: u64,
}

struct Comparison<'a> {
    sides: &'a mut Sides,
    database: u64,
    /// Redis 6.2 neither tells nor replicates exact expiry times, so only their presence is compared.
    has_exact_times: bool,
    tally: Compared,
}

/// A key's digest and its expiry time. `None` if the key is missing, about to expire, or a rate limiter.
type View = Option<(Option<u64>, Option<i64>)>;

/// Compares a Redis Cluster shard by shard. A shard that fails over or moves slots meanwhile is compared again.
pub fn compare(sides: &mut Sides) -> Result<Compared, MigrateError> {
    if sides.shards.is_none() {
        return compare_server(sides);
    }
    let mut done = Vec::<(u64, Compared)>::new();
    let mut failed = None;
    loop {
        let Reached { marks, streams, .. } = sides.reach_shards(&ProgressBar::hidden(), None)?;
        let histories: Vec<_> = streams.iter().map(|stream| (stream.id, stream.replication_id.clone())).collect();
        if let Some((error, _)) = failed.take().filter(|(_, before)| *before == histories) {
            return Err(error);
        }
        done.retain(|(id, _)| streams.iter().any(|stream| stream.id == *id));
        let Some(next) = streams.iter().position(|stream| done.iter().all(|(id, _)| *id != stream.id)) else {
            let sum = |part: fn(&Compared) -> u64| done.iter().map(|(_, tally)| part(tally)).sum();
            return Ok(Compared {
                equal: sum(|tally| tally.equal),
                changing: sum(|tally| tally.changing),
                large: sum(|tally| tally.large),
            });
        };
        match sides.turn_to(&marks.layout.nodes[next]).and_then(|()| compare_server(sides)) {
            Ok(tally) => done.push((streams[next].id, tally)),
            Err(error) => failed = Some((error, histories)),
        }
    }
}

fn compare_server(sides: &mut Sides) -> Result<Compared, MigrateError> {
    let bar = progress::bar(Some(sides.info()?.key_count())).with_message("comparing");
    let has_exact_times = match sides.source.call(&[b"PEXPIRETIME", b""]) {
        Err(ClientError::Refused { message, .. }) => message.starts_with("MOVED"),
        reply => reply.map(|_| true)?,
    };
    let mut comparison = Comparison { sides, database: 0, has_exact_times, tally: Compared::default() };
    for database in databases(&mut comparison.sides.source)? {
        comparison.database = database;
        comparison.sides.source.select(database)?;
        let mut cursor = b"0".to_vec();
        loop {
            let names = next_page(&mut comparison.sides.source, &mut cursor)?;
            bar.inc(names.len() as u64);
            comparison.compare_page(&names)?;
            if cursor == b"0" {
                break;
            }
        }
    }
    Ok(comparison.tally)
}

impl Comparison<'_> {
    fn compare_page(&mut self, names: &[Vec<u8>]) -> Result<(), MigrateError> {
        let mut measured = measure(&mut self.sides.source, names)?;
        self.tally.large += measured.extract_if(.., |(_, bytes)| *bytes >= VALUE_BYTES_MAX).count() as u64;
        pipelines(measured).iter().try_for_each(|names| self.compare_keys(names))
    }

    fn compare_keys(&mut self, names: &[&[u8]]) -> Result<(), MigrateError> {
        let (suspects, first_views): (Vec<_>, Vec<_>) = self.differing(names)?.into_iter().unzip();
        if suspects.is_empty() {
            return Ok(());
        }
        self.sides.catch_up(&ProgressBar::hidden())?;
        for (name, view) in self.differing(&suspects)? {
            if suspects.iter().zip(&first_views).any(|first| first == (&name, &view)) {
                self.compare_watched(name)?;
            } else {
                self.tally.changing += 1;
            }
        }
        Ok(())
    }

    fn compare_watched(&mut self, name: &[u8]) -> Result<(), MigrateError> {
        self.sides.source.call(&[b"WATCH", name])?;
        // WATCH does not notice the changes of a consumer group.
        let before = self.ask_source(b"DUMP", &[name])?;
        self.sides.catch_up(&ProgressBar::hidden())?;
        let differs = !self.differing(&[name])?.is_empty();
        let after = self.ask_source(b"DUMP", &[name])?;
        self.sides.source.call(&[b"MULTI"])?;
        if self.sides.source.call(&[b"EXEC"])? != Frame::Null && before == after && differs {
            return Err(MigrateError::Differs { database: self.database, key: name.to_vec() });
        }
        self.tally.changing += u64::from(differs);
        Ok(())
    }

    /// Counts the equal keys, and returns the others as the source has them.
    fn differing<'n>(&mut self, names: &[&'n [u8]]) -> Result<Vec<(&'n [u8], View)>, MigrateError> {
        let expiry: &[u8] = if self.has_exact_times { b"PEXPIRETIME" } else { b"PTTL" };
        let ours = [self.ask_cluster(b"DUMP", names)?, self.ask_cluster(expiry, names)?];
        let theirs = [self.ask_source(b"DUMP", names)?, self.ask_source(expiry, names)?];
        let due_at = Timestamp(self.sides.cluster.time()?.as_ms().saturating_add(EXPIRY_MARGIN_MS));
        let mut differing = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let view = self.view([&theirs[0][index], &theirs[1][index]], due_at);
            if view.is_none() {
                self.tally.changing += 1;
            } else if view == self.view([&ours[0][*name], &ours[1][*name]], due_at) {
                self.tally.equal += 1;
            } else {
                differing.push((*name, view));
            }
        }
        Ok(differing)
    }

    fn view(&self, replies: [&Frame; 2], due_at: Timestamp) -> View {
        let [Frame::Bulk(payload), Frame::Integer(expiry)] = replies else { return None };
        let base_ms = if self.has_exact_times { 0 } else { due_at.as_ms() - EXPIRY_MARGIN_MS };
        if *expiry >= 0 && is_limiter_state(payload, Timestamp(expiry.saturating_add(base_ms))) {
            return None;
        }
        let expire_at = match *expiry {
            -1 => None,
            at if self.has_exact_times && at > due_at.as_ms() => Some(at),
            EXPIRY_MARGIN_MS.. if !self.has_exact_times => Some(0),
            _ => return None,
        };
        Some((digest(payload, due_at), expire_at)).filter(|(digest, _)| *digest != Some(0))
    }

    fn ask_source(&mut self, command: &[u8], names: &[&[u8]]) -> Result<Vec<Frame>, MigrateError> {
        let mut commands = Vec::new();
        names.iter().for_each(|name| encode_command(&[command, name], &mut commands));
        self.sides.source.send(&commands)?;
        Ok(names.iter().map(|_| self.sides.source.receive()).collect::<Result<_, _>>()?)
    }

    fn ask_cluster(&mut self, command: &[u8], names: &[&[u8]]) -> Result<HashMap<Vec<u8>, Frame>, TransferError> {
        let mut batch = Batch::default();
        names.iter().for_each(|name| batch.push(self.database, &[command, name]));
        let by_key = |Outcome { key, reply, .. }| match reply {
            Ok(frame) => Ok((key, frame)),
            Err(message) => Err(TransferError::KeyRefused { key, message }),
        };
        self.sides.cluster.run(&mut batch)?.into_iter().map(by_key).collect()
    }
}

impl fmt::Display for Compared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Compared {} and found no difference.", keys(self.equal))?;
        let passed_over = [(self.changing, "that were changing or expiring"), (self.large, "of over 8 MiB")];
        let mut passed_over = passed_over.into_iter().filter(|(count, _)| *count > 0);
        passed_over.try_for_each(|(count, reason)| write!(f, " Passed over {} {reason}.", HumanCount(count)))
    }
}
