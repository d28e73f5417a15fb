//! REPLCONF and SYNC, as far as `redis-cli --rdb`, `redis-cli --cluster backup` and `kvorum backup` need them.
//!
//! ```text
//! reply to SYNC     "$EOF:" | mark of 40 random hex digits | CR LF | the file | the mark
//! ```
//! The connection is then closed. § A backup that fails ends without the mark, so no client takes it for complete.
//!
//! These options are Kvorum's own. As options of REPLCONF they need no permission that a backup's user lacks.
//!
//! | option | meaning |
//! |---|---|
//! | `rdb-settings 1` | adds users and settings to the file |
//! | `rdb-lag 1` | a standby replies with its lag in milliseconds, in place of OK |
//! | `rdb-stored 1` | a file has been verified and stored |
//! | `rdb-age MS` | with `rdb-stored`: the file lacks the writes of this long |

use std::io;
use std::time::Duration;

use kvorum_command::{BackupError, WireError, table};
use kvorum_control::files::settings_field;
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_protocol::{Args, OwnedArgs, Reply};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::random;
use kvorum_topology::MetaOp;

use crate::backup::saves::Backups;
use crate::backup::whole::Backup;
use crate::local_node::LocalNode;
use crate::session::{Flow, Output, Session, SyncOptions};

/// A client that reads nothing for so long is closed, because the images hold memory.
const STALL_MAX: Duration = Duration::from_secs(60);

pub async fn replconf(args: &Args<'_>, local: &LocalNode, session: &mut Session, reply: &mut Reply) {
    if args.len().is_multiple_of(2) {
        return WireError::Syntax.reply(reply);
    }
    let mut options = session.sync_options;
    let mut is_stored = false;
    let mut wants_lag = false;
    let mut age_ms = 0;
    for at in (1..args.len()).step_by(2) {
        let is = |offset: usize, word: &str| args[at + offset].eq_ignore_ascii_case(word.as_bytes());
        if is(0, "capa") {
            options.reads_to_mark |= is(1, "eof");
        } else if is(0, "rdb-only") && (is(1, "0") || is(1, "1")) {
            options.is_file_only = is(1, "1");
        } else if is(0, "rdb-filter-only") && is(1, "functions") {
            options.omits_keys = true;
        } else if is(0, "rdb-settings") && (is(1, "0") || is(1, "1")) {
            options.wants_settings = is(1, "1");
        } else if is(0, "rdb-stored") && is(1, "1") {
            is_stored = true;
        } else if is(0, "rdb-lag") && is(1, "1") {
            wants_lag = true;
        } else if let Some(ms) =
            str::from_utf8(&args[at + 1]).ok().and_then(|ms| ms.parse().ok()).filter(|_| is(0, "rdb-age"))
        {
            age_ms = ms;
        } else {
            return reply.error(&BackupError::Option(WireError::echo(&args[at])).to_string());
        }
    }
    if is_stored && let Err(error) = record_backup(local, age_ms).await {
        return reply.error(&error.to_string());
    }
    session.sync_options = options;
    match if wants_lag { standby_lag_ms(local).await } else { None } {
        Some(lag_ms) => reply.integer(lag_ms.try_into().unwrap_or(i64::MAX)),
        None => reply.ok(),
    }
}

/// Returns what becomes of the connection, and where an error reply begins in the output.
pub async fn sync(backups: &Backups<'_>, session: &Session, output: &mut Output<'_>) -> (Flow, usize) {
    let _blocked = session.client.postpone();
    let begun = async {
        let slots = wanted_slots(session).ok_or(BackupError::NoReplicas)?;
        let settings = wanted_settings(backups.local, session).await?;
        let permit = backups.saves.admit_sync()?;
        Ok::<_, BackupError>((permit, Backup::begin(slots, settings, backups.local).await?))
    };
    match begun.await {
        Ok((_permit, backup)) => {
            match send(backup, backups, output).await {
                Ok(()) => tracing::info!(client = %session.client.addr, "sent a backup"),
                Err(error) => tracing::warn!(client = %session.client.addr, %error, "could not send a backup"),
            }
            (Flow::Close, output.reply.len())
        }
        Err(error) => {
            let start = output.reply.len();
            output.reply.error(&error.to_string());
            (Flow::Continue, start)
        }
    }
}

/// The slots that a reply to CLUSTER NODES lists for the node that gave it.
pub fn own_slots_in(reply: &[u8]) -> Option<SlotSet> {
    let is_own = |line: &&str| line.split(' ').nth(2).is_some_and(|flags| flags.starts_with("myself"));
    let ranges = str::from_utf8(reply).ok()?.lines().find(is_own)?.split(' ').skip(8).filter_map(|range| {
        let (first, last) = range.split_once('-')?;
        Some(KeySlot::new(first.parse().ok()?)?.up_to(KeySlot::new(last.parse().ok()?)?))
    });
    Some(ranges.flatten().map(KeySlot::slot).collect())
}

async fn standby_lag_ms(local: &LocalNode) -> Option<u64> {
    Some(Box::pin(local.control.settings.pair_status()).await?.link?.lag_ms)
}

/// § A standby's backup counts from the time up to which it has its source's writes. Otherwise a standby that is cut
/// off would silence the alert about missing backups.
async fn record_backup(local: &LocalNode, age_ms: u64) -> Result<(), BackupError> {
    let age_ms = age_ms.max(standby_lag_ms(local).await.unwrap_or(0));
    let op = MetaOp::RecordBackup { at: Timestamp(Timestamp::wall_now().0.saturating_sub_unsigned(age_ms).max(0)) };
    local.control.meta.propose_anywhere(&op).await.map_err(|failure| BackupError::RecordUnknown(failure.into()))
}

/// § The permission for SYNC reveals keys, and must not reveal password hashes too.
async fn wanted_settings(local: &LocalNode, session: &Session) -> Result<Option<(&'static [u8], String)>, BackupError> {
    if !session.sync_options.wants_settings {
        return Ok(None);
    }
    let may_run = |words: &[&str]| {
        let request = OwnedArgs::from_words(words);
        table::resolve(&request.args()).is_ok_and(|row| session.permissions.allows_command(row, &request.args()))
    };
    if !may_run(&["ACL", "LIST"]) || !may_run(&["CONFIG", "GET", "*"]) {
        return Err(BackupError::SettingsDenied);
    }
    // Waits for a change that this node has heard of but not yet applied.
    local.control.settings.users().await;
    Ok(Some(settings_field(&local.control.replicas.newest_topology())))
}

/// `None` if the client must not get a file.
fn wanted_slots(session: &Session) -> Option<SlotSet> {
    let SyncOptions { reads_to_mark, is_file_only, omits_keys, wants_settings: _ } = session.sync_options;
    let slots = match (reads_to_mark, is_file_only) {
        (true, true) => SlotSet::ALL,
        // § A Redis replica would load the file and then serve it for ever, since no changes follow.
        (true, false) => return None,
        // `redis-cli --cluster backup` reads up to the end mark without announcing that it can. It asks every node for
        // CLUSTER NODES, checks that the slots add up, and then fetches one file after the other. § Each file has the
        // slots that the tool was shown, wherever they are by now, or a failover between two files would lose keys.
        (false, _) => *session.shown_slots.as_deref()?,
    };
    Some(if omits_keys { SlotSet::default() } else { slots })
}

async fn send(mut backup: Backup<'_>, backups: &Backups<'_>, output: &mut Output<'_>) -> io::Result<()> {
    let mark = const_hex::encode(random::draw::<20>());
    output.reply.append_raw(format!("$EOF:{mark}\r\n").as_bytes());
    while let Some(piece) = backup.next_piece().await.map_err(io::Error::other)? {
        output.reply.append_raw(&piece);
        tokio::time::timeout(STALL_MAX, output.drain()).await??;
        backups.stats.count_write(piece.len() as u64);
    }
    output.reply.append_raw(mark.as_bytes());
    tokio::time::timeout(STALL_MAX, output.drain()).await?
}
