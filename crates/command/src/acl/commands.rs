//! The rules that allow and deny commands, such as `+@read -keys +config|get`. The last rule that matches decides.

use kvorum_protocol::Args;
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::{LATEST_LEVEL, UserEdits};

use super::error::{Mistake, RuleError};
use crate::{Category, ClusterCommand, NodeCommand, Row, Run, table};

/// Commands of Redis that rules may name even if Kvorum lacks them, so that an existing ACL file loads.
const REDIS_COMMANDS: &str = "bgrewriteaof bgsave failover lolwut module module|help module|list module|load \
    module|loadex module|unload pfselftest psync replconf replicaof restore-asking save slaveof sync";
/// The questions of CLUSTER KVORUM that only report. § Every other question is administrative, new ones included.
const REPORTS: [&str; 8] = ["info", "nodes", "slots", "myid", "status", "events", "plan", "size"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandRules {
    /// Whether a command that no rule matches is allowed: `+@all` or `-@all`.
    allows_rest: bool,
    rules: Vec<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    allows: bool,
    subject: Subject,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Subject {
    Category(Category),
    /// In lower case: `get`, `config`, `config|get`, or a command with its first argument, as in `select|0`.
    Name(Vec<u8>),
}

/// The category with this name, which has no `@`.
pub fn category_named(name: &[u8]) -> Option<Category> {
    Category::ALL.iter().copied().find(|category| category.text().as_bytes()[1..].eq_ignore_ascii_case(name))
}

impl CommandRules {
    /// Adds a rule that is in lower case and starts with `+` or `-`.
    pub fn add(&mut self, rule: &[u8]) -> Result<(), Mistake> {
        let allows = rule.starts_with(b"+");
        let subject = match &rule[1..] {
            b"@all" => {
                *self = Self { allows_rest: allows, rules: Vec::new() };
                return Ok(());
            }
            [b'@', name @ ..] => Subject::Category(category_named(name).ok_or(Mistake::UnknownCommand)?),
            name if is_command(name) => Subject::Name(name.to_vec()),
            name if allows => check_first_argument(name).map(|()| Subject::Name(name.to_vec()))?,
            _ => return Err(Mistake::UnknownCommand),
        };
        self.rules.retain(|earlier| match (&subject, &earlier.subject) {
            (Subject::Name(name), Subject::Name(earlier)) => !includes(name, earlier),
            (subject, earlier) => subject != earlier,
        });
        self.rules.push(Rule { allows, subject });
        Ok(())
    }

    pub fn allows_all(&self) -> bool {
        self.allows_rest && self.rules.iter().all(|rule| rule.allows)
    }

    pub fn allows(&self, row: &Row, args: &Args<'_>) -> bool {
        let is_allowed = self.decide(|rule| rule.subject.matches(row, args));
        if !matches!(row.run, Run::Node(NodeCommand::Cluster(ClusterCommand::Kvorum))) {
            return is_allowed;
        }
        let question = args.get(2).unwrap_or_default();
        let is_report = REPORTS.iter().any(|report| question.eq_ignore_ascii_case(report.as_bytes()));
        // § One row carries reports and changes. A rule that allows the row allows only the reports.
        let is_admin = self.decide(|rule| {
            matches!(rule.subject, Subject::Category(Category::Admin | Category::Dangerous))
                || (!rule.allows && rule.subject.matches(row, args))
        });
        is_admin || (is_report && is_allowed)
    }

    pub fn rules(&self) -> Vec<Vec<u8>> {
        let signed = |allows, name: &[u8]| [if allows { b"+" } else { b"-" }, name].concat();
        let rules = self.rules.iter().map(|rule| match &rule.subject {
            Subject::Category(category) => signed(rule.allows, category.text().as_bytes()),
            Subject::Name(name) => signed(rule.allows, name),
        });
        std::iter::once(signed(self.allows_rest, b"@all")).chain(rules).collect()
    }

    fn decide(&self, applies: impl Fn(&Rule) -> bool) -> bool {
        self.rules.iter().rfind(|rule| applies(rule)).map_or(self.allows_rest, |rule| rule.allows)
    }
}

impl Subject {
    fn matches(&self, row: &Row, args: &Args<'_>) -> bool {
        match self {
            Self::Category(category) => row.categories.contains(category),
            Self::Name(name) => match name.strip_prefix(row.name.as_bytes()) {
                Some([b'|', first @ ..]) => args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(first)),
                _ => includes(name, row.name.as_bytes()),
            },
        }
    }
}

/// Whether `name` is `command` or one of its subcommands.
fn includes(command: &[u8], name: &[u8]) -> bool {
    matches!(name.strip_prefix(command), Some([] | [b'|', ..]))
}

/// Whether Kvorum or Redis has a command of this name, which must be in lower case.
pub fn is_command(name: &[u8]) -> bool {
    table::lookup_full(name).is_some() || REDIS_COMMANDS.split(' ').any(|known| known.as_bytes() == name)
}

/// § A release cannot read a user with a later command, so that needs its feature level.
pub fn check_level(edits: UserEdits, level: u16) -> Result<UserEdits, RuleError> {
    let is_new = |word: &&[u8]| level_of_rule(word) > level;
    let rules = edits.values().flatten().flat_map(|rules| &rules.0).take_while(|_| level < LATEST_LEVEL);
    match rules.flat_map(|rule| rule.split(|byte| matches!(byte, b' ' | b')'))).find(is_new) {
        Some(word) => Err(RuleError::Level(String::from_utf8_lossy(word).into_owned())),
        None => Ok(edits),
    }
}

/// The feature level that this word of a rule needs.
pub(super) fn level_of_rule(word: &[u8]) -> u16 {
    let [b'+' | b'-', name @ ..] = word else { return FLOOR_LEVEL };
    table::rows_and_subcommands()
        .filter(|row| includes(row.name.as_bytes(), name))
        .filter(|row| !REDIS_COMMANDS.split(' ').any(|known| known == row.name))
        .fold(FLOOR_LEVEL, |level, row| level.max(row.docs.level()))
}

/// Checks the form `command|argument`, which is for commands without subcommands.
fn check_first_argument(name: &[u8]) -> Result<(), Mistake> {
    let bar = name.iter().rposition(|byte| *byte == b'|').ok_or(Mistake::UnknownCommand)?;
    match table::lookup_full(&name[..bar]) {
        Some(row) if row.name.contains('|') => Err(Mistake::ArgumentOfSubcommand),
        Some(_) if bar + 1 == name.len() => Err(Mistake::Syntax),
        Some(row) if !row.is_container() => Ok(()),
        Some(_) | None => Err(Mistake::UnknownCommand),
    }
}
