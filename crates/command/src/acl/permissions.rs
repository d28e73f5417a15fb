//! What a user may do, in the form that connections hold and check their requests against. Hot path.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kvorum_protocol::Args;
use kvorum_topology::UserRules;

use super::databases::{DatabaseSet, database_selected_by};
use super::selector::{PrefixAccess, Selector};
use super::user::User;
use crate::{AclError, Denial, DenialReason, Flag, GLOB_STEPS_MAX, Row, SubscriptionKind, sort_lookup_option};

#[derive(Debug, Default)]
pub struct Permissions {
    name: Vec<u8>,
    selectors: Vec<Selector>,
    is_unrestricted: bool,
    encoded: Bytes,
}

impl Permissions {
    pub fn new(name: &[u8], user: &User) -> Self {
        let rules = UserRules(user.selector_rules().collect());
        Self {
            name: name.to_vec(),
            selectors: user.selectors().to_vec(),
            is_unrestricted: user.selectors().iter().any(Selector::is_unrestricted),
            encoded: postcard::to_vec(&(name, rules)).expect("bytes encode").into(),
        }
    }

    /// For a session whose user is deleted or not looked up yet.
    pub fn none() -> Arc<Self> {
        static NONE: LazyLock<Arc<Permissions>> = LazyLock::new(Arc::default);
        NONE.clone()
    }

    /// The name and the rules, without passwords, for a leader that runs a forwarded script.
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// § Rules that cannot be read allow nothing.
    pub fn decode(encoded: &[u8]) -> Self {
        let Ok((name, rules)) = postcard::from_bytes::<(Vec<u8>, UserRules)>(encoded) else { return Self::default() };
        User::from_rules(&rules).map(|user| Self::new(&name, &user)).unwrap_or_default()
    }

    /// Whether every command, key, channel and database is allowed.
    pub fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Checks a request of a client in database 0.
    pub fn check(&self, row: &Row, args: &Args<'_>) -> Result<(), AclError> {
        self.check_in(0, row, args)
    }

    /// Checks a request that `table::resolve` has accepted. One selector has to allow all of it.
    #[inline]
    pub fn check_in(&self, database: u8, row: &Row, args: &Args<'_>) -> Result<(), AclError> {
        if self.is_unrestricted { Ok(()) } else { self.check_selectors(database, row, args) }
    }

    /// Checks a transaction that begins in `database`. Each SELECT holds for the commands behind it.
    pub fn check_sequence<'a>(
        &self,
        mut database: u8,
        requests: impl Iterator<Item = (&'static Row, Args<'a>)>,
    ) -> Result<(), AclError> {
        for (row, args) in requests {
            self.check_in(database, row, &args)?;
            database = database_selected_by(row, &args).unwrap_or(database);
        }
        Ok(())
    }

    /// Checks a request that reaches every key with one of these prefixes. § One selector has to allow the command and
    /// all the keys, because even a count of matches reveals something about each of them.
    pub fn check_prefixes(
        &self,
        (row, args): (&Row, &Args<'_>),
        prefixes: &[Bytes],
        access: PrefixAccess,
    ) -> Result<(), AclError> {
        let mut steps = GLOB_STEPS_MAX;
        let mut denied = (DenialReason::Command, row.name.as_bytes());
        for selector in self.selectors_for(DatabaseSet::INDEXED).filter(|selector| selector.commands.allows(row, args))
        {
            match prefixes.iter().find(|prefix| !selector.covers_prefix(prefix, access, &mut steps)) {
                Some(prefix) => denied = (DenialReason::Key, prefix),
                None => return Ok(()),
            }
        }
        Err(AclError::Denied(Denial::new(&self.name, denied.0, denied.1).into()))
    }

    /// Whether the command may read a key that it has found but does not name.
    pub fn allows_reading(&self, (row, args): (&Row, &Args<'_>), database: u8, key: &[u8]) -> bool {
        let mut steps = GLOB_STEPS_MAX;
        let mut selectors =
            self.selectors_for(DatabaseSet::of(database)).filter(|selector| selector.commands.allows(row, args));
        self.is_unrestricted || selectors.any(|selector| selector.allows_reading(key, &mut steps))
    }

    /// Ignores keys, channels and databases, so the request may have any number of words.
    pub fn allows_command(&self, row: &Row, args: &Args<'_>) -> bool {
        self.selectors.iter().any(|selector| selector.commands.allows(row, args))
    }

    /// Whether a key pattern grants read access to this key in all these databases, whatever the commands.
    pub fn reads_key(&self, databases: DatabaseSet, key: &[u8]) -> bool {
        let mut steps = GLOB_STEPS_MAX;
        self.selectors_for(databases).any(|selector| selector.reads_key(key, &mut steps))
    }

    /// Whether a key pattern grants read access to every key with this prefix.
    pub fn reads_prefix(&self, databases: DatabaseSet, prefix: &[u8]) -> bool {
        let mut steps = GLOB_STEPS_MAX;
        self.selectors_for(databases).any(|selector| selector.covers_prefix(prefix, PrefixAccess::Read, &mut steps))
    }

    pub fn allows_subscription(&self, kind: SubscriptionKind, name: &[u8]) -> bool {
        let mut steps = GLOB_STEPS_MAX;
        self.selectors.iter().any(|selector| selector.allows_channel(kind, name, &mut steps))
    }

    fn selectors_for(&self, databases: DatabaseSet) -> impl Iterator<Item = &Selector> {
        self.selectors.iter().filter(move |selector| selector.databases.allows(databases))
    }

    #[inline(never)]
    fn check_selectors(&self, database: u8, row: &Row, args: &Args<'_>) -> Result<(), AclError> {
        if row.has(Flag::NoAuth) {
            return Ok(());
        }
        // § SORT's patterns read keys that the request does not name, so they need read access to every key.
        let lookup = row.check_reach.and_then(|_| sort_lookup_option(args));
        let mut steps = GLOB_STEPS_MAX;
        let mut furthest = None;
        let mut denied_lookup = None;
        for selector in &self.selectors {
            match selector.check(row, args, database, &mut steps) {
                Ok(()) if lookup.is_none() || selector.reads_all_keys() => return Ok(()),
                Ok(()) => denied_lookup = lookup,
                // The selector that came closest to allowing the request explains the refusal.
                Err((reason, index)) => {
                    furthest = furthest.max(Some((reason != DenialReason::Database, reason, index)))
                }
            }
        }
        let (reason, index) = furthest.map_or((DenialReason::Command, 0), |(_, reason, index)| (reason, index));
        let object = if index == 0 { row.name.as_bytes() } else { &args[index] };
        let denied = || AclError::Denied(Denial::new(&self.name, reason, object).into());
        Err(denied_lookup.map_or_else(denied, AclError::SortLookup))
    }
}
