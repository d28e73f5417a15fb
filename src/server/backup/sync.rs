//! REPLCONF and SYNC, as far as `redis-cli --rdb` and `kvorum backup` need them.
//!
//! ```text
//! reply to SYNC     "$EOF:" | mark of 40 random hex digits | CR LF | the file | the mark
//! ```
//! The connection is then closed. § A backup that fails ends without the mark, so no client takes it for complete.

use std::io;
use std::time::Duration;

use crate::command::{BackupError, WireError};
use crate::protocol::{Args, Reply};
use crate::random;
use crate::server::backup::whole::Backup;
use crate::server::client::{Flow, Output, Session};
use crate::server::state::{Shared, SyncOptions};
use crate::slot::SlotSet;

/// A client that reads nothing for so long is closed, because the images hold memory.
const STALL_MAX: Duration = Duration::from_secs(60);

pub fn replconf(args: &Args<'_>, session: &mut Session, reply: &mut Reply) {
    if args.len().is_multiple_of(2) {
        return WireError::Syntax.reply(reply);
    }
    let mut options = session.sync_options;
    for at in (1..args.len()).step_by(2) {
        let is = |offset: usize, word: &str| args[at + offset].eq_ignore_ascii_case(word.as_bytes());
        if is(0, "capa") {
            options.reads_to_mark |= is(1, "eof");
        } else if is(0, "rdb-only") && (is(1, "0") || is(1, "1")) {
            options.is_file_only = is(1, "1");
        } else if is(0, "rdb-filter-only") && is(1, "functions") {
            options.omits_keys = true;
        } else {
            return reply.error(&BackupError::Option(WireError::echo(&args[at])).to_string());
        }
    }
    session.sync_options = options;
    reply.ok();
}

/// Returns what becomes of the connection, and where an error reply begins in the output.
pub async fn sync(shared: &Shared, session: &Session, output: &mut Output<'_>) -> (Flow, usize) {
    let _blocked = session.client.postpone();
    let begun = async {
        // § A Redis replica would load the file and then serve it for ever, since no changes follow.
        let SyncOptions { reads_to_mark: true, is_file_only: true, omits_keys } = session.sync_options else {
            return Err(BackupError::NoReplicas);
        };
        let permit = shared.saves.admit_sync()?;
        Ok((permit, Backup::begin(if omits_keys { SlotSet::default() } else { SlotSet::ALL }, shared).await?))
    };
    match begun.await {
        Ok((_permit, backup)) => {
            match send(backup, shared, output).await {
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

async fn send(mut backup: Backup<'_>, shared: &Shared, output: &mut Output<'_>) -> io::Result<()> {
    let mark = random::draw::<20>().map(|byte| format!("{byte:02x}")).concat();
    output.reply.append_raw(format!("$EOF:{mark}\r\n").as_bytes());
    while let Some(piece) = backup.next_piece().await.map_err(io::Error::other)? {
        output.reply.append_raw(&piece);
        tokio::time::timeout(STALL_MAX, output.drain()).await??;
        shared.stats.count_write(piece.len() as u64);
    }
    output.reply.append_raw(mark.as_bytes());
    tokio::time::timeout(STALL_MAX, output.drain()).await?
}
