//! Valkey's rules for databases (`db=1,2`, `alldbs` and `resetdbs`), and the databases that a request uses.

use std::num::IntErrorKind;

use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::Args;

use super::error::Mistake;
use crate::spec::WholeValue;
use crate::{
    Category, ClusterCommand, DenialReason, KeyFlag, NodeCommand, Row, Run, SlowlogCommand, database_argument,
};

/// One bit for each database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseSet(u16);

const _: () = assert!(DATABASE_COUNT == u16::BITS as usize);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum DatabaseRule {
    #[default]
    All,
    /// `numbers` is sorted and only kept to be printed. As in Valkey, it may name databases that do not exist.
    Only { numbers: Vec<i32>, allowed: DatabaseSet },
}

impl DatabaseSet {
    pub const ALL: Self = Self(u16::MAX);
    /// Search indexes cover database 0, whichever the client has selected.
    pub(super) const INDEXED: Self = Self(1);
    const NONE: Self = Self(0);

    pub fn of(database: u8) -> Self {
        1_u16.checked_shl(database.into()).map_or(Self::ALL, Self)
    }

    /// The databases that a command uses without naming them.
    fn implied_by(row: &Row, selected: u8) -> Self {
        use NodeCommand as C;
        let Run::Node(command) = row.run else {
            return if row.swaps_databases() { Self::NONE } else { Self::of(selected) };
        };
        // § These show or replace the contents of every database. Valkey restricts only FLUSHALL.
        if matches!(command, C::Flushall | C::Sync | C::Replicaof | C::Standby | C::Monitor | C::Debug)
            || matches!(command, C::Slowlog(SlowlogCommand::Get))
        {
            return Self::ALL;
        }
        if matches!(command, C::Search(_)) {
            return Self::INDEXED;
        }
        let uses_keys = matches!(command, C::Labels(_) | C::Clusterscan)
            || matches!(command, C::Cluster(ClusterCommand::Countkeysinslot | ClusterCommand::Getkeysinslot))
            || row.categories.iter().any(|kind| matches!(kind, Category::Keyspace | Category::Read | Category::Write))
            || row.key_specs.iter().any(|spec| !spec.flags.contains(&KeyFlag::NotKey));
        if uses_keys { Self::of(selected) } else { Self::NONE }
    }
}

impl DatabaseRule {
    pub(super) const NONE: Self = Self::Only { numbers: Vec::new(), allowed: DatabaseSet::NONE };

    /// Parses the list that follows `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Self, Mistake> {
        let number = |word: &str| match word.parse::<i32>().map_err(|error| *error.kind()) {
            Ok(number @ 0..) => Ok(number),
            Ok(_) | Err(IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => Err(Mistake::DatabaseOutOfRange),
            Err(_) => Err(Mistake::Syntax),
        };
        let mut numbers = String::from_utf8_lossy(list).split(',').map(number).collect::<Result<Vec<_>, _>>()?;
        numbers.sort_unstable();
        numbers.dedup();
        let allowed = DatabaseSet(numbers.iter().filter_map(|number| 1_u16.checked_shl(number.cast_unsigned())).sum());
        Ok(Self::Only { numbers, allowed })
    }

    /// § `alldbs` is never printed or stored, because Redis cannot read it.
    pub(super) fn text(&self) -> Option<Vec<u8>> {
        let Self::Only { numbers, .. } = self else { return None };
        let list = numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        Some(if list.is_empty() { b"resetdbs".to_vec() } else { format!("db={list}").into_bytes() })
    }

    pub(super) fn allows(&self, wanted: DatabaseSet) -> bool {
        match self {
            Self::All => true,
            Self::Only { allowed, .. } => allowed.0 & wanted.0 == wanted.0,
        }
    }

    /// A refusal has the index of the word that Valkey's ACL LOG shows.
    ///
    /// § MOVE and COPY need their source too, and every DB option of COPY counts. Valkey 9.1.0 checks neither.
    pub(super) fn check(&self, row: &Row, args: &Args<'_>, selected: u8) -> Result<(), (DenialReason, usize)> {
        if self.allows(DatabaseSet::ALL) {
            return Ok(());
        }
        // A word that is no database passes here. The command then fails before it touches a key.
        let is_denied =
            |index: &usize| database_argument(&args[*index]).is_ok_and(|named| !self.allows(DatabaseSet::of(named)));
        let denied = match row.facts.whole_value {
            Some(WholeValue::Swapped) => (1..args.len()).find(is_denied),
            Some(WholeValue::Moved) => Some(2).filter(is_denied),
            Some(WholeValue::Copied) => (4..args.len()).find(is_denied).map(|_| 0),
            None if row.node_command() == Some(NodeCommand::Select) => (1..args.len()).find(is_denied),
            Some(WholeValue::Renamed | WholeValue::Restored) | None => None,
        };
        let denied = denied.or_else(|| (!self.allows(DatabaseSet::implied_by(row, selected))).then_some(0));
        denied.map_or(Ok(()), |index| Err((DenialReason::Database, index)))
    }
}

/// The database that the request selects, if it is a valid SELECT.
#[inline]
pub fn database_selected_by(row: &Row, args: &Args<'_>) -> Option<u8> {
    if matches!(row.run, Run::Node(NodeCommand::Select)) { database_argument(&args[1]).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use kvorum_config::PubsubDefault::Resetchannels;

    use crate::acl::User;

    #[test]
    fn rules_on_databases_survive_being_stored() {
        let restricting = ["db=1", "DB=0,99", "resetdbs", "(db=1)", "(resetdbs)"];
        for rule in restricting.into_iter().chain(["alldbs", "(db=1 alldbs)", "~db=1"]) {
            let user = User::new(Resetchannels).with(&[rule], Resetchannels).unwrap();
            assert_eq!(User::from_rules(&user.rules()).as_ref(), Ok(&user));
            assert!(!String::from_utf8_lossy(&user.rules().0.concat()).contains("alldbs"), "{rule}");
        }
    }
}
