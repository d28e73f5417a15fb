//! What a connection's task knows about its client and nobody else changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::acl::{DEFAULT_USER, Permissions};
use kvorum_command::{AclError, Row};
use kvorum_control::bootstrap::Callee;
use kvorum_group::{CallTicket, Chunk};
use kvorum_keyspace::Marking;
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, Protocol, WORKER_WORD_COUNT_MAX};
use kvorum_raft::Channel;
use kvorum_runtime::clock::Boottime;
use kvorum_topology::{Address, GroupId, NodeId};
use tokio::sync::broadcast;

use crate::access::{Access, DenialContext, Users};
use crate::clients::{Client, Signal};
use crate::local_node::LocalNode;
use crate::pubsub::Messaging;
use crate::session::known_masters::KnownMasters;
use crate::session::own_fills::OwnFills;
use crate::session::tracking::SessionTracking;
use crate::session::transaction::{Transaction, Watched};
use crate::session::write_sampler::WriteSampler;

/// CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyMode {
    On,
    Off,
    /// The next command gets no reply.
    SkipNext,
    /// The one that runs gets none: only seen by barriers.
    SkipThis,
}

/// Whether the connection lives on after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a connection that has to be closed must not read on"]
pub enum Flow {
    Continue,
    /// What was answered is sent, then the connection is closed.
    Close,
}

/// What a client has announced with REPLCONF.
#[derive(Debug, Clone, Copy, Default)]
pub struct SyncOptions {
    /// It accepts a file whose length is not known in advance.
    pub reads_to_mark: bool,
    /// It expects no stream of changes after the file.
    pub is_file_only: bool,
    pub omits_keys: bool,
    /// It wants the ACL users and the cluster-wide settings in the file.
    pub wants_settings: bool,
}

#[derive(Debug)]
pub struct Session {
    pub client: Arc<Client>,
    /// Has given the password, or came while there was none.
    pub authenticated: bool,
    /// What the client's user may do, as of the last [`Self::refresh_permissions`]. Nothing before the first.
    pub permissions: Arc<Permissions>,
    /// The generation of the node's users that `permissions` is from, or 0.
    users_generation: u64,
    /// The version of the cluster's users that `permissions` is from.
    pub(crate) users_version: u64,
    /// In a remote session: the ticket of the call that is being answered.
    pub(crate) ticket: Option<CallTicket>,
    pub reply_mode: ReplyMode,
    pub protocol: Protocol,
    /// SELECT.
    pub database: u8,
    /// Groups that this connection has written to, for WAIT, and the entry that answered it last in each.
    pub written: Vec<(GroupId, Option<u64>)>,
    /// A flush writes to the groups of other leaders in cluster mode too, so WAIT has to ask those leaders.
    pub has_flushed: bool,
    pub(crate) fills: OwnFills,
    /// The channels to the nodes that this connection's requests were forwarded to; see `server/forward/`.
    pub channels: Vec<(NodeId, Channel)>,
    /// A time after the last forwarded request was answered; `None` until a replica read needs it.
    pub last_forwarded: Option<Boottime>,
    /// A request of the current pipeline was answered with MOVED.
    pub was_redirected: AtomicBool,
    /// Groups whose leaders, on other nodes, have published messages for this connection that may still be under way.
    pub publishers: Vec<GroupId>,
    /// Whether this node has published messages for this connection that may still be under way.
    pub has_published_here: bool,
    /// Whether the next replies have to wait for the receipts of such messages.
    pub(crate) awaits_receipts: bool,
    /// Whether the next replies have to wait until the peers know the client's subscriptions.
    pub(crate) has_untold_subscriptions: bool,
    /// From MULTI until EXEC or DISCARD.
    pub transaction: Option<Transaction>,
    pub watched: Option<Box<Watched>>,
    /// CLIENT MAINT_NOTIFICATIONS ON.
    pub notifications: Option<broadcast::Receiver<Bytes>>,
    /// CLIENT TRACKING ON.
    pub tracking: Option<SessionTracking>,
    /// CLUSTER MEET: this node joins the cluster there when the pipeline is over.
    pub meets: Option<Address>,
    /// REPLCONF.
    pub sync_options: SyncOptions,
    /// This node's slots in the last reply to CLUSTER NODES; see `backup/sync.rs`.
    pub shown_slots: Option<Box<SlotSet>>,
    pub(crate) known_masters: KnownMasters,
    /// CLUSTER PEER.
    pub callee: Callee,
    pub(crate) sampler: WriteSampler,
    /// The time that scripts and transactions without keys have taken since they last let other tasks run. § It
    /// outlives a run of requests, because any barrier ends a run without a wait.
    pub(crate) worked_without_keys: Duration,
    /// The time that this node has spent on parts of a command that is split by group.
    pub(crate) worked_on_parts: Duration,
}

impl Session {
    /// This node has published a message for the connection.
    pub(crate) fn note_published(&mut self) {
        self.has_published_here = true;
        self.awaits_receipts = true;
    }

    /// `password_needed`: clients must authenticate first.
    pub fn new(client: Arc<Client>, password_needed: bool) -> Self {
        Self {
            sampler: WriteSampler::new(client.id),
            client,
            authenticated: !password_needed,
            permissions: Permissions::none(),
            users_generation: 0,
            users_version: 0,
            ticket: None,
            reply_mode: ReplyMode::On,
            protocol: Protocol::Resp2,
            database: 0,
            written: Vec::new(),
            has_flushed: false,
            fills: OwnFills::default(),
            channels: Vec::new(),
            last_forwarded: Some(Boottime::default()),
            was_redirected: AtomicBool::new(false),
            publishers: Vec::new(),
            has_published_here: false,
            has_untold_subscriptions: false,
            awaits_receipts: false,
            transaction: None,
            watched: None,
            notifications: None,
            tracking: None,
            meets: None,
            sync_options: SyncOptions::default(),
            shown_slots: None,
            known_masters: KnownMasters::default(),
            callee: Callee::default(),
            worked_without_keys: Duration::ZERO,
            worked_on_parts: Duration::ZERO,
        }
    }

    /// How this connection's reads mark keys for eviction.
    pub fn marking(&self, local: &LocalNode) -> Marking {
        Marking {
            is_trial: false,
            untouched: self.client.switches.no_touch.load(Ordering::Relaxed),
            by_frequency: local.parameters.tunables().policy_in_force().counts_uses(),
        }
    }

    /// Whether the client must send AUTH first. As in Redis, this is checked at each request: a client that connected
    /// while there was a password is let in once the password is removed, unless protected mode keeps it out.
    #[inline]
    pub fn must_authenticate(&self, access: &Access<'_>) -> bool {
        !self.authenticated && !access.is_open_to(self.client.addr.ip())
    }

    /// § Comes before every batch of requests, so that a change of the rules holds for open connections too.
    #[inline]
    pub fn refresh_permissions(&mut self, users: &Users) {
        if self.users_generation != users.generation() {
            self.look_up_permissions(users);
        }
    }

    /// Checks a request that has just arrived. § In a transaction it runs in the database of the last queued SELECT.
    #[inline]
    pub(crate) fn check_next(&self, row: &Row, args: &Args<'_>) -> Result<(), AclError> {
        if self.permissions.is_unrestricted() {
            return Ok(());
        }
        let selected = self.transaction.as_ref().and_then(|open| open.selected);
        self.permissions.check_in(selected.unwrap_or(self.database), row, args)
    }

    /// § Comes before a command is forwarded again, since a leader takes no call that was checked against older users.
    pub(crate) fn check_again(&mut self, row: &Row, args: &Args<'_>, access: &Access<'_>) -> Result<(), AclError> {
        let before = self.permissions.clone();
        self.refresh_permissions(access.users);
        if Arc::ptr_eq(&before, &self.permissions) {
            return Ok(());
        }
        self.permissions.check_in(self.database, row, args).inspect_err(|error| self.note_refusal(error, access))
    }

    pub fn switch_user(&mut self, name: &[u8], users: &Users) {
        self.client.become_user(name);
        self.look_up_permissions(users);
    }

    #[cold]
    fn look_up_permissions(&mut self, users: &Users) {
        self.users_generation = users.generation();
        self.users_version = users.version();
        if let Some(account) = users.get(&self.client.user()) {
            self.permissions = account.permissions.clone();
        } else {
            self.permissions = Permissions::none();
            self.client.send(Signal::Kill);
        }
    }

    /// Records a request that the user's rules have refused.
    #[cold]
    pub fn note_refusal(&self, error: &AclError, access: &Access<'_>) {
        let context = if self.transaction.is_some() { DenialContext::Transaction } else { DenialContext::TopLevel };
        if let AclError::Denied(denial) = error {
            access.note_denial(denial, 1, context, &self.client);
        }
    }

    /// § To be called for every refused request: an open transaction must not run without it.
    pub fn abort_transaction(&mut self) {
        self.transaction.iter_mut().for_each(Transaction::abort);
    }

    /// Whether it has more watches and subscriptions than a worker may end in one step.
    #[inline]
    pub(crate) fn holds_many_names(&self) -> bool {
        let watched_count = self.watched.as_deref().map_or(0, Watched::key_count);
        watched_count + self.client.subscription_counts().iter().sum::<usize>() > WORKER_WORD_COUNT_MAX
    }

    /// The memory of the open transaction and the watched keys.
    pub fn transaction_bytes(&self) -> usize {
        self.queued_bytes() + self.watched.as_deref().map_or(0, Watched::bytes)
    }

    #[inline]
    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |transaction| transaction.commands().bytes())
    }

    pub fn has_queued_write(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.has_write)
    }

    /// Ends the client's watches. They stay in force at their leaders until the result is dropped.
    pub fn take_watched(&mut self) -> Option<Box<Watched>> {
        self.watched.take().inspect(|_| self.client.watched_keys.clear())
    }

    pub fn note_write(&mut self, group: GroupId) {
        self.last_answer(group);
    }

    pub fn note_answer(&mut self, group: GroupId, entry: u64) {
        *self.last_answer(group) = Some(entry);
    }

    pub fn answered_by(&self, group: GroupId) -> Option<u64> {
        self.written.iter().find(|(written, _)| *written == group)?.1
    }

    /// Gives a chunk for `group` what the proposer has to know of its connection.
    #[inline]
    pub(crate) fn describe_chunk(&self, chunk: &mut Chunk, group: GroupId) {
        chunk.follows = self.answered_by(group);
        chunk.trace = self.sampler.trace_chunk();
        chunk.memory_wait = Some(self.client.account.memory_wait.clone());
    }

    fn last_answer(&mut self, group: GroupId) -> &mut Option<u64> {
        let known = self.written.iter().position(|(written, _)| *written == group);
        let at = known.unwrap_or_else(|| {
            self.written.push((group, None));
            self.written.len() - 1
        });
        &mut self.written[at].1
    }

    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.client.mailbox.set_protocol(protocol);
        // RESP2 has no pushes.
        self.notifications = self.notifications.take().filter(|_| protocol == Protocol::Resp3);
        self.client.switches.resp3.store(protocol == Protocol::Resp3, Ordering::Relaxed);
    }

    /// Whether the client could not tell most replies from messages, and so may run only a few commands.
    pub fn is_in_subscriber_mode(&self) -> bool {
        self.protocol == Protocol::Resp2 && self.client.is_subscriber()
    }

    pub fn select(&mut self, database: u8) {
        self.database = database;
        self.client.switches.database.store(database, Ordering::Relaxed);
    }

    /// RESET: as if the client had just connected.
    pub fn reset(&mut self, access: &Access<'_>, messaging: &Messaging<'_>) {
        self.authenticated = access.is_open_to(self.client.addr.ip());
        self.switch_user(DEFAULT_USER, access.users);
        // A reply that is skipped stays so, this one's too.
        if self.reply_mode != ReplyMode::SkipThis {
            self.reply_mode = ReplyMode::On;
        }
        self.transaction = None;
        self.take_watched();
        self.set_protocol(Protocol::Resp2);
        messaging.subscriptions.forget(&self.client);
        messaging.monitors.remove(&self.client);
        self.stop_tracking(messaging.tracker);
        // § What has arrived while RESET ran would follow its reply, and be taken for the next reply.
        self.client.mailbox.clear();
        self.select(0);
        self.sync_options = SyncOptions::default();
        self.shown_slots = None;
        let switches = &self.client.switches;
        for switch in [&switches.no_evict, &switches.no_touch, &switches.readonly] {
            switch.store(false, Ordering::Relaxed);
        }
        self.set_name(b"");
    }

    /// A leader learns the name when a channel opens, so the channels are opened anew. § Those that hold watched keys
    /// must stay.
    pub fn set_name(&mut self, name: &[u8]) {
        if *self.client.names().name != *name {
            self.client.rename(|names| names.name = name.into());
            if self.watched.is_none() {
                self.channels.clear();
            }
        }
    }
}
