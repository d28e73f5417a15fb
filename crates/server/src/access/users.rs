//! The ACL users that are in force on this node, and what a change of them does to its clients.
//!
//! A session keeps its user's permissions, and compares [`Users::generation`] once per batch of requests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use kvorum_command::acl::{DEFAULT_USER, Permissions, User};
use kvorum_command::{Denial, SubscriptionKind};
use kvorum_config::PubsubDefault;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{StoredUser, StoredUsers, UserEdits};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::access::acl_log::{AclLog, DenialContext};
use crate::clients::{Client, ClientFilter, Clients, Signal};
use crate::local_node::LocalNode;
use crate::pubsub::Subscriptions;
use crate::stats::Stats;

/// By name. Always has the default user.
type Accounts = BTreeMap<Vec<u8>, Arc<Account>>;

/// The service that decides who may connect and what each client may do.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    pub local: &'a LocalNode,
    pub users: &'a Users,
    pub(crate) acl_log: &'a AclLog,
    /// A change of the users can disconnect clients, and subscribers of channels that are no longer allowed.
    pub(crate) clients: &'a Clients,
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) stats: &'a Stats,
}

#[derive(Debug)]
pub struct Users {
    accounts: ArcSwap<Accounts>,
    generation: AtomicU64,
    version: AtomicU64,
    /// Locked for the whole of an update, so that older users never replace newer ones.
    sources: Mutex<Sources>,
    /// One permit: this node makes one change at a time.
    pub changing: Semaphore,
}

#[derive(Debug)]
pub struct Account {
    pub user: User,
    pub permissions: Arc<Permissions>,
    stored: Option<StoredUser>,
}

#[derive(Debug, Default)]
struct Sources {
    /// The version of the stored users that `accounts` was built from. `None` forces an update.
    version: Option<u64>,
    /// What this node's file changes. It is in force here already, until the meta group has logged it.
    unlogged: Option<UserEdits>,
}

impl Default for Users {
    fn default() -> Self {
        Self {
            accounts: ArcSwap::from_pointee(accounts_of(&StoredUsers::default(), &Accounts::new())),
            generation: AtomicU64::new(1),
            version: AtomicU64::new(0),
            sources: Mutex::default(),
            changing: Semaphore::new(1),
        }
    }
}

impl Users {
    /// Rises after every update, and is never 0.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The version of the stored users that are in force. Unlike the generation, it means the same on all nodes.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub fn get(&self, name: &[u8]) -> Option<Arc<Account>> {
        self.accounts.load().get(name).cloned()
    }

    pub fn all(&self) -> Arc<Accounts> {
        self.accounts.load_full()
    }

    /// Whether the default user is `on` and `nopass`, so that only `requirepass` guards it.
    pub fn is_default_open(&self) -> bool {
        self.accounts.load().get(DEFAULT_USER).is_some_and(|account| account.user.is_on && account.user.is_nopass)
    }

    /// Whether this `requirepass` logs clients in as a default user that may not do everything.
    pub fn is_default_restricted_with(&self, password: &[u8]) -> bool {
        self.get(DEFAULT_USER)
            .is_some_and(|account| account.user.accepts(password) && !account.permissions.is_unrestricted())
    }

    pub fn has_unlogged_edits(&self) -> bool {
        self.sources.lock().unlogged.is_some()
    }
}

impl Access<'_> {
    /// Whether the default user needs AUTH or is off, through `requirepass` or through its ACL rules.
    pub fn has_password(&self) -> bool {
        self.local.parameters.tunables().requirepass.is_some() || !self.users.is_default_open()
    }

    /// Whether a client from there is served without a password: none is set, and protected mode does not keep it out.
    pub(crate) fn is_open_to(&self, client: IpAddr) -> bool {
        let exposed = self.local.config.bind.iter().any(|host| !host.is_loopback());
        let keeps_out =
            self.local.parameters.tunables().protected_mode && exposed && !client.to_canonical().is_loopback();
        !keeps_out && !self.has_password()
    }

    /// Puts the newest stored users into force. Disconnects the clients of deleted users, and the subscribers of
    /// channels that are no longer allowed.
    pub fn update_users(&self) {
        let mut sources = self.users.sources.lock();
        let stored = self.local.control.replicas.newest_topology().users().clone();
        if sources.version.replace(stored.version()) == Some(stored.version()) {
            return;
        }
        let edited = sources.unlogged.as_ref().map(|edits| stored.edited(edits));
        let before = self.users.all();
        let after = Arc::new(accounts_of(edited.as_ref().unwrap_or(&stored), &before));
        self.users.accounts.store(after.clone());
        self.users.version.store(stored.version(), Ordering::Release);
        self.users.generation.fetch_add(1, Ordering::Release);
        let created = |account: &Account| account.stored.as_ref().map(|stored| stored.created);
        for client in self.clients.select(&ClientFilter::default()) {
            let name = client.user();
            let is_replaced = match (before.get(&name[..]), after.get(&name[..])) {
                (Some(old), Some(new)) if Arc::ptr_eq(old, new) => continue,
                (Some(old), Some(new)) => name != DEFAULT_USER && created(old) != created(new),
                (_, _) => false,
            };
            if client.switches.changes_users.load(Ordering::Relaxed) {
                continue;
            }
            if is_replaced || self.has_lost_access(&client) {
                client.send(Signal::Kill);
            } else {
                client.interrupt();
            }
        }
    }

    /// Sets the edits that are in force on top of the stored users.
    pub fn overlay_users(&self, unlogged: Option<UserEdits>) {
        *self.users.sources.lock() = Sources { version: None, unlogged };
        self.update_users();
    }

    /// Whether the client's user is deleted, or may no longer have one of the client's subscriptions.
    pub(crate) fn has_lost_access(&self, client: &Client) -> bool {
        let Some(account) = self.users.get(&client.user()) else { return true };
        let is_forbidden = |kind| {
            self.subscriptions
                .names_of(client, kind)
                .iter()
                .any(|name| !account.permissions.allows_subscription(kind, name))
        };
        client.is_subscriber() && SubscriptionKind::ALL.into_iter().any(is_forbidden)
    }

    /// Adds `count` equal denials to INFO's counters and to ACL LOG.
    #[cold]
    pub(crate) fn note_denial(&self, denial: &Denial, count: u64, context: DenialContext, client: &Client) {
        self.stats.denials(denial.reason).fetch_add(count, Ordering::Relaxed);
        let line = client.describe(self.stats.name(client.last_command()));
        self.acl_log.push(denial, count, context, line, self.local.parameters.tunables().acllog_max_len);
    }
}

/// Reuses the accounts of `before` that have not changed.
fn accounts_of(users: &StoredUsers, before: &Accounts) -> Accounts {
    let account = |name: &[u8]| {
        let stored = users.get(name);
        if let Some(unchanged) = before.get(name).filter(|account| account.stored.as_ref() == stored) {
            return unchanged.clone();
        }
        let user = stored.map_or_else(|| Ok(User::unrestricted()), |stored| User::from_rules(&stored.rules));
        let user = user.unwrap_or_else(|error| {
            tracing::error!(user = %name.escape_ascii(), %error, "this version cannot read a user's rules and turns it off");
            User::new(PubsubDefault::Resetchannels)
        });
        Arc::new(Account { permissions: Arc::new(Permissions::new(name, &user)), user, stored: stored.cloned() })
    };
    users.iter().map(|(name, _)| name).chain([DEFAULT_USER]).map(|name| (name.to_vec(), account(name))).collect_tree()
}
