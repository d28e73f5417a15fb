//! A selector: commands, key patterns, channel patterns and databases that are allowed together.

use kvorum_config::PubsubDefault;
use kvorum_protocol::Args;

use super::commands::CommandRules;
use super::databases::{DatabaseRule, DatabaseSet};
use super::error::Mistake;
use crate::{DenialReason, KeyFlag, NodeCommand, PubsubCommand, Row, Run, SubscriptionKind, glob_matches};

/// The bits of a key pattern's access.
const READ: u8 = 1;
const WRITE: u8 = 2;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    pub(super) commands: CommandRules,
    pub(super) databases: DatabaseRule,
    keys: Vec<KeyPattern>,
    channels: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct KeyPattern {
    glob: Vec<u8>,
    access: u8,
}

/// What a command does to all keys of a search index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrefixAccess {
    Read,
    ReadWrite,
}

/// Why a selector refuses a request, and the index of the word at fault.
pub type Objection = (DenialReason, usize);

impl Selector {
    /// A selector without commands and keys.
    pub(super) fn new(channels: PubsubDefault) -> Self {
        match channels {
            PubsubDefault::Allchannels => Self { channels: vec![b"*".to_vec()], ..Self::default() },
            PubsubDefault::Resetchannels => Self::default(),
        }
    }

    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), Mistake> {
        // § Rules are printed with spaces between them, so a space inside a rule would come back as a further rule.
        if has_separator(rule) {
            return Err(Mistake::Syntax);
        }
        match rule.to_ascii_lowercase().as_slice() {
            b"allkeys" | b"~*" => self.allow_all_keys(),
            b"resetkeys" => self.keys.clear(),
            b"allchannels" | b"&*" => self.channels = vec![b"*".to_vec()],
            b"resetchannels" => self.channels.clear(),
            b"alldbs" => self.databases = DatabaseRule::All,
            b"resetdbs" => self.databases = DatabaseRule::NONE,
            [b'd', b'b', b'=', list @ ..] => self.databases = DatabaseRule::parse(list)?,
            b"allcommands" => self.commands.add(b"+@all")?,
            b"nocommands" => self.commands.add(b"-@all")?,
            lower @ [b'+' | b'-', ..] => self.commands.add(lower)?,
            [b'~' | b'%', ..] if self.has_all_keys(READ | WRITE) => return Err(Mistake::AfterAllKeys),
            [b'~' | b'%', ..] => self.add_keys(KeyPattern::parse(rule).ok_or(Mistake::Syntax)?),
            [b'&', ..] if self.has_all_channels() => return Err(Mistake::AfterAllChannels),
            [b'&', ..] if self.channels.iter().any(|known| *known == rule[1..]) => (),
            [b'&', ..] => self.channels.push(rule[1..].to_vec()),
            _ => return Err(Mistake::Syntax),
        }
        Ok(())
    }

    pub fn command_rules(&self) -> Vec<Vec<u8>> {
        self.commands.rules()
    }

    pub fn key_rules(&self) -> Vec<Vec<u8>> {
        let prefix = |access| match access {
            READ => "%R~",
            WRITE => "%W~",
            _ => "~",
        };
        self.keys.iter().map(|pattern| [prefix(pattern.access).as_bytes(), &pattern.glob].concat()).collect()
    }

    pub fn channel_rules(&self) -> Vec<Vec<u8>> {
        self.channels.iter().map(|glob| [b"&", &glob[..]].concat()).collect()
    }

    /// `None` for `alldbs`.
    pub fn database_rule(&self) -> Option<Vec<u8>> {
        self.databases.text()
    }

    /// The rules that build this selector, whatever `acl-pubsub-default` is.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let reset = if self.has_all_channels() { Vec::new() } else { vec![b"resetchannels".to_vec()] };
        let databases = Vec::from_iter(self.database_rule());
        [self.key_rules(), reset, self.channel_rules(), databases, self.command_rules()].concat()
    }

    pub(super) fn is_unrestricted(&self) -> bool {
        self.commands.allows_all()
            && self.has_all_keys(READ | WRITE)
            && self.has_all_channels()
            && self.databases.allows(DatabaseSet::ALL)
    }

    pub(super) fn reads_all_keys(&self) -> bool {
        self.has_all_keys(READ)
    }

    pub(super) fn reads_key(&self, key: &[u8], steps: &mut usize) -> bool {
        self.allows_key(key, READ, steps)
    }

    /// Whether the selector grants `access` to every key that starts with `prefix`.
    ///
    /// § A pattern that matches the prefix and ends in a wildcard matches all these keys. The last `*` may be a plain
    /// character behind a backslash or an opening bracket, so patterns with either do not count.
    pub(super) fn covers_prefix(&self, prefix: &[u8], access: PrefixAccess, steps: &mut usize) -> bool {
        let access = match access {
            PrefixAccess::Read => READ,
            PrefixAccess::ReadWrite => READ | WRITE,
        };
        let is_open = |glob: &[u8]| glob.ends_with(b"*") && !glob.ends_with(b"\\*") && !glob.contains(&b'[');
        let mut open = self.keys.iter().filter(|pattern| pattern.reservations(access) && is_open(&pattern.glob));
        open.any(|pattern| is_match(&pattern.glob, prefix, steps))
    }

    /// `steps` is what is left of the request's budget for pattern matching.
    pub(super) fn check(&self, row: &Row, args: &Args<'_>, database: u8, steps: &mut usize) -> Result<(), Objection> {
        self.databases.check(row, args, database)?;
        // § STANDBY hands out every key without naming one.
        let lacks_keys = matches!(row.run, Run::Node(NodeCommand::Standby)) && !self.reads_all_keys();
        if lacks_keys || !self.commands.allows(row, args) {
            return Err((DenialReason::Command, 0));
        }
        for spec in row.key_specs.iter().filter(|spec| !spec.flags.contains(&KeyFlag::NotKey)) {
            let access = spec.flags_for(args).iter().fold(0, |access, flag| access | access_for(*flag));
            // A malformed count of keys yields no positions. The command then fails before it touches a key.
            let mut positions = spec.positions(args).into_iter().flatten();
            if let Some(index) = positions.find(|index| !self.allows_key(&args[*index], access, steps)) {
                return Err((DenialReason::Key, index));
            }
        }
        let (kind, mut positions) = match row.run {
            Run::Node(NodeCommand::Publish(kind)) => (kind.into(), 1..2),
            Run::Node(NodeCommand::Pubsub(PubsubCommand::Subscribe(kind))) => (kind, 1..args.len()),
            Run::Node(_) | Run::Read(_) | Run::Write { .. } | Run::Logged { .. } | Run::Container => return Ok(()),
        };
        let refused = positions.find(|index| !self.allows_channel(kind, &args[*index], steps));
        refused.map_or(Ok(()), |index| Err((DenialReason::Channel, index)))
    }

    /// A pattern subscription must equal one of the selector's patterns.
    pub(super) fn allows_channel(&self, kind: SubscriptionKind, name: &[u8], steps: &mut usize) -> bool {
        self.channels.iter().any(|glob| match kind {
            SubscriptionKind::Pattern => glob == b"*" || glob == name,
            SubscriptionKind::Channel | SubscriptionKind::Shard => is_match(glob, name, steps),
        })
    }

    pub(super) fn allows_reading(&self, key: &[u8], steps: &mut usize) -> bool {
        self.allows_key(key, READ, steps)
    }

    fn allows_key(&self, key: &[u8], access: u8, steps: &mut usize) -> bool {
        self.keys.iter().any(|pattern| pattern.reservations(access) && is_match(&pattern.glob, key, steps))
    }

    fn has_all_keys(&self, access: u8) -> bool {
        self.keys.iter().any(|pattern| pattern.glob == b"*" && pattern.reservations(access))
    }

    fn has_all_channels(&self) -> bool {
        self.channels == [b"*"]
    }

    fn allow_all_keys(&mut self) {
        self.keys = vec![KeyPattern { glob: b"*".to_vec(), access: READ | WRITE }];
    }

    fn add_keys(&mut self, pattern: KeyPattern) {
        match self.keys.iter_mut().find(|known| known.glob == pattern.glob) {
            Some(known) => known.access |= pattern.access,
            None => self.keys.push(pattern),
        }
        // `%R~* %W~*` is printed as `~*`, which no other pattern may follow.
        if self.has_all_keys(READ | WRITE) {
            self.allow_all_keys();
        }
    }
}

impl KeyPattern {
    fn parse(rule: &[u8]) -> Option<Self> {
        let tilde = rule.iter().position(|byte| *byte == b'~')?;
        let access = match rule[..tilde].to_ascii_uppercase().as_slice() {
            b"%R" => READ,
            b"%W" => WRITE,
            b"" | b"%RW" | b"%WR" => READ | WRITE,
            _ => return None,
        };
        Some(Self { glob: rule[tilde + 1..].to_vec(), access })
    }

    fn reservations(&self, access: u8) -> bool {
        self.access & access == access
    }
}

pub fn has_separator(word: &[u8]) -> bool {
    word.iter().any(|byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b))
}

/// § A request that has used up its steps matches nothing more, and so is refused.
fn is_match(glob: &[u8], name: &[u8], steps: &mut usize) -> bool {
    glob == b"*" || glob_matches(glob, name, steps).unwrap_or(false)
}

/// A command that neither reveals nor changes a value, such as STRLEN, may use a pattern of either kind.
fn access_for(flag: KeyFlag) -> u8 {
    match flag {
        KeyFlag::Access => READ,
        KeyFlag::Update | KeyFlag::Insert | KeyFlag::Delete => WRITE,
        KeyFlag::ReadOnly
        | KeyFlag::ReadWrite
        | KeyFlag::Overwrite
        | KeyFlag::Remove
        | KeyFlag::NotKey
        | KeyFlag::VariableFlags => 0,
    }
}
