//! The names by which a node's clients know its commands, after `rename-command`.
//!
//! § A name is translated once, where a request enters from a client or a script. Everything behind that, including the
//! log and other nodes, sees only the table's names.

use kvorum_config::Secret;
use kvorum_protocol::{Args, OwnedArgs};

use crate::spec::Row;
use crate::table;

const RENAME_COUNT_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct CommandNames {
    renamed: Vec<Renamed>,
}

#[derive(Debug)]
struct Renamed {
    /// In lower case.
    original: String,
    /// `None` if the command is disabled.
    current: Option<Secret>,
}

impl CommandNames {
    /// Applies the directives in order. `is_command` takes a name in lower case. No error shows a new name.
    pub fn new(directives: &[(Secret, Secret)], is_command: fn(&[u8]) -> bool) -> Result<Self, String> {
        if directives.len() > RENAME_COUNT_MAX {
            return Err(format!("rename-command: at most {RENAME_COUNT_MAX} of them"));
        }
        let mut names = Self::default();
        for (index, (old, new)) in directives.iter().enumerate() {
            let original_of = |name: &Secret| {
                let original = names.original(name.0.as_bytes())?.to_ascii_lowercase();
                String::from_utf8(original).ok().filter(|name| !name.contains('|') && is_command(name.as_bytes()))
            };
            let refused = |reason: &str| format!("rename-command number {}: {reason}", index + 1);
            let original = original_of(old).ok_or_else(|| refused("no such command, or it is renamed already"))?;
            if original_of(new).is_some_and(|other| other != original) {
                return Err(refused("another command has the new name"));
            }
            if new.0.len() > NAME_BYTES_MAX {
                return Err(refused(&format!("a name has at most {NAME_BYTES_MAX} bytes")));
            }
            names.renamed.retain(|renamed| renamed.original != original);
            names.renamed.push(Renamed { original, current: (!new.0.is_empty()).then(|| new.clone()) });
        }
        Ok(names)
    }

    #[inline]
    pub fn has_changes(&self) -> bool {
        !self.renamed.is_empty()
    }

    /// The word that has to replace a request's first word, if any.
    ///
    /// A name that was taken away gets a zero byte appended. No row has such a name, and an error reply ends a name at
    /// that byte, so the request is treated exactly like any unknown command.
    pub fn replacement(&self, args: &Args<'_>) -> Option<Vec<u8>> {
        let name = args.get(0)?;
        match self.original(name) {
            Some(original) => (original != name).then(|| original.to_vec()),
            // § Nodes find and join each other by this subcommand, which has its own authentication.
            None if name == b"CLUSTER" && args.get(1) == Some(b"PEER") => None,
            None => Some([name, b"\0"].concat()),
        }
    }

    /// A copy of the request with its [`Self::replacement`], if it has one.
    #[inline]
    pub fn translated(&self, args: &Args<'_>) -> Option<OwnedArgs> {
        let name = self.has_changes().then(|| self.replacement(args))??;
        Some(OwnedArgs::from_words(&std::iter::once(&name[..]).chain(args.iter().skip(1)).collect::<Vec<_>>()))
    }

    /// [`table::lookup`] by the clients' names.
    pub(crate) fn lookup(&self, name: &[u8]) -> Option<&'static Row> {
        table::lookup(self.original(name)?)
    }

    /// [`table::lookup_full`] by the clients' names.
    pub fn lookup_full(&self, name: &[u8]) -> Option<&'static Row> {
        let mut parts = name.splitn(2, |byte| *byte == b'|');
        let row = self.lookup(parts.next()?)?;
        parts.next().map_or(Some(row), |word| table::subcommand(row, word))
    }

    /// The commands that are not disabled. As in Redis, lists show original names, so a new name stays secret.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &'static Row> {
        table::rows()
            .filter(|row| !self.renamed.iter().any(|renamed| renamed.original == row.name && renamed.current.is_none()))
    }

    /// What a client means by `name`; `None` if that name was taken away.
    fn original<'a>(&'a self, name: &'a [u8]) -> Option<&'a [u8]> {
        let is_meant = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
        match self.renamed.iter().find(|renamed| renamed.current.as_ref().is_some_and(|current| is_meant(&current.0))) {
            Some(renamed) => Some(renamed.original.as_bytes()),
            None => self.renamed.iter().all(|renamed| !is_meant(&renamed.original)).then_some(name),
        }
    }
}
