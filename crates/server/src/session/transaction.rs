//! What a connection has queued since MULTI, and the keys that it watches. `server/execute/pipeline/mixed_run.rs` runs
//! them.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvorum_command::acl::{Permissions, database_selected_by};
use kvorum_command::{AclError, Flag, Row, TransactionError, WireError};
use kvorum_group::Watch;
use kvorum_protocol::Args;
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_raft::ChannelSender;

use crate::clients::{Client, Registration};
use crate::session::key_mix::KeyMix;
use crate::session::queued::{OVERHEAD_BYTES, Queued, QueuedList};

/// The most that a transaction may queue, and that a transaction or script may write.
pub const TRANSACTION_BYTES_MAX: usize = 256 << 20;
const WATCHED_BYTES_MAX: usize = 64 << 20;
/// What a watched key takes beside its name, here and in its group.
const WATCHED_KEY_BYTES: usize = 320;

/// An open transaction.
#[derive(Debug)]
pub struct Transaction {
    commands: QueuedList,
    /// Those of the user at MULTI.
    permissions: Arc<Permissions>,
    /// A command was refused, so EXEC runs nothing.
    is_aborted: bool,
    /// It was aborted because the node had no memory to queue more. No command may have been told so.
    lacked_memory: bool,
    pub(super) has_write: bool,
    /// Empty without `--spread`.
    pub(crate) mix: KeyMix,
    /// The database of the last queued SELECT.
    pub(super) selected: Option<u8>,
    /// CLIENT LIST shows the number of commands.
    client: Arc<Client>,
}

#[derive(Debug, Default)]
pub struct Watched {
    /// Those on this node.
    pub watches: Vec<Arc<Watch>>,
    /// Those that other nodes hold, in remote sessions.
    remote: Vec<RemoteWatch>,
    /// The number of WATCH commands behind both.
    count: usize,
    /// The key slot of the first key, and whether others differ from it.
    pub key_slot: Option<KeySlot>,
    pub has_several_slots: bool,
    /// § A WATCH was refused for its size. The client may have sent on without looking, so EXEC runs nothing.
    pub(crate) is_incomplete: bool,
    /// Empty without `--spread`.
    pub(crate) mix: KeyMix,
    keys: HashSet<(u8, Bytes)>,
    bytes: usize,
}

/// The watches that one remote session holds. Dropping it ends them.
#[derive(Debug)]
pub struct RemoteWatch {
    channel: ChannelSender,
    /// The message that ends them.
    unwatch: Bytes,
}

impl RemoteWatch {
    pub fn new(channel: ChannelSender, unwatch: Bytes) -> Self {
        Self { channel, unwatch }
    }
}

impl Drop for RemoteWatch {
    fn drop(&mut self) {
        self.channel.send(std::mem::take(&mut self.unwatch));
    }
}

impl Transaction {
    pub fn open(client: Arc<Client>, permissions: Arc<Permissions>) -> Self {
        client.switches.queued.store(1, Ordering::Relaxed);
        Self {
            commands: QueuedList::default(),
            permissions,
            is_aborted: false,
            lacked_memory: false,
            has_write: false,
            mix: KeyMix::default(),
            selected: None,
            client,
        }
    }

    pub fn queue(&mut self, row: &'static Row, args: &Args<'_>) -> Result<(), WireError> {
        self.selected = database_selected_by(row, args).or(self.selected);
        if self.is_aborted {
            return Ok(());
        }
        if self.commands.bytes() + Queued::bytes_of(args) > TRANSACTION_BYTES_MAX {
            return Err(TransactionError::TooLarge.into());
        }
        self.has_write |= row.has(Flag::Write);
        self.commands.push(Queued::new(row, args));
        self.client.switches.queued.store(self.commands.len() + 1, Ordering::Relaxed);
        Ok(())
    }

    /// § To be called for every request that is refused while the transaction is open, so that the others do not run
    /// without it.
    pub fn abort(&mut self) {
        self.is_aborted = true;
        self.commands = QueuedList::default();
    }

    pub fn abort_for_memory(&mut self) {
        self.lacked_memory |= !self.is_aborted;
        self.abort();
    }

    pub fn commands(&self) -> &QueuedList {
        &self.commands
    }

    /// § The user may have lost a permission since a command was checked and queued.
    pub fn check_again(&self, permissions: &Arc<Permissions>, database: u8) -> Result<(), AclError> {
        if Arc::ptr_eq(permissions, &self.permissions) {
            return Ok(());
        }
        permissions.check_sequence(database, self.commands.iter().map(|Queued { row, args }| (*row, args.args())))
    }

    /// The commands to run.
    pub fn close(mut self) -> Result<QueuedList, WireError> {
        match (self.is_aborted, self.lacked_memory) {
            (false, _) => Ok(std::mem::take(&mut self.commands)),
            (true, false) => Err(TransactionError::Aborted.into()),
            (true, true) => Err(TransactionError::AbortedBy(Box::new(WireError::NoMemoryLeft)).into()),
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.client.switches.queued.store(0, Ordering::Relaxed);
    }
}

impl Watched {
    pub(crate) fn registration(&self, keys: &Args<'_>) -> Registration {
        let count = keys.len();
        let held_count = self.keys.len();
        let table_bytes = if held_count + count > self.keys.capacity() { held_count * OVERHEAD_BYTES } else { 0 };
        Registration {
            count,
            name_bytes: keys.span(),
            entry_bytes: WATCHED_KEY_BYTES,
            held_count,
            table_bytes,
            is_wait: false,
        }
    }

    /// Those of the keys that are not watched yet. An error if they are too many.
    pub fn new_keys<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, database: u8) -> Result<Vec<Bytes>, WireError> {
        let count_max = keys.size_hint().0.min(WATCHED_BYTES_MAX / OVERHEAD_BYTES);
        let mut new = Vec::with_capacity(count_max);
        let mut bytes = self.bytes;
        for key in keys.map(|key| (database, Bytes::copy_from_slice(key))).filter(|key| !self.keys.contains(key)) {
            bytes += OVERHEAD_BYTES + key.1.len();
            if bytes > WATCHED_BYTES_MAX {
                return Err(TransactionError::TooManyWatched.into());
            }
            new.push(key.1);
        }
        Ok(new)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The watches of a remote session, for one attempt at its EXEC.
    pub fn share(&self) -> Self {
        let Self { count, key_slot, has_several_slots, .. } = *self;
        Self { watches: self.watches.clone(), count, key_slot, has_several_slots, ..Self::default() }
    }

    /// Whether all watches are on this node.
    pub fn is_local(&self) -> bool {
        self.remote.is_empty()
    }

    /// Whether all watches are in the remote session at the other end of `channel`.
    pub fn is_kept_by(&self, channel: &ChannelSender) -> bool {
        self.watches.is_empty() && self.remote.iter().all(|remote| remote.channel == *channel)
    }

    pub fn add(&mut self, watch: Watch, keys: &[Bytes], database: u8) {
        self.watches.push(Arc::new(watch));
        self.add_keys(keys, database);
    }

    /// `remote` is called for the first watch in that remote session.
    pub fn add_remote(
        &mut self,
        channel: &ChannelSender,
        remote: impl FnOnce() -> RemoteWatch,
        keys: &[Bytes],
        database: u8,
    ) {
        if !self.remote.iter().any(|known| known.channel == *channel) {
            self.remote.push(remote());
        }
        self.add_keys(keys, database);
    }

    fn add_keys(&mut self, keys: &[Bytes], database: u8) {
        self.count += 1;
        self.keys.reserve(keys.len());
        for key in keys {
            if Spread::is_on() {
                self.mix.add(key);
            }
            let key_slot = KeySlot::of_key(key);
            self.has_several_slots |= *self.key_slot.get_or_insert(key_slot) != key_slot;
            self.bytes += OVERHEAD_BYTES + key.len();
            self.keys.insert((database, key.clone()));
        }
    }
}
