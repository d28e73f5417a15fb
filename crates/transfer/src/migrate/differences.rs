//! Lists what applications would find changed after the cut-over, apart from the keys: settings, ACL users, cached
//! scripts and missing commands. It changes nothing, and gives the commands that carry a difference over.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_command::acl::{DEFAULT_USER, RuleError, User, split_words};
use kvorum_command::table;
use kvorum_config::{EVICT_ONLY, KeyspaceEvents, MAXMEMORY_POLICY, NO_LIST, PubsubDefault};
use kvorum_protocol::Frame;
use kvorum_runtime::collections::CollectTree;

use super::checks::{setting, setting_value};
use super::error::MigrateError;
use super::sides::{Info, Sides};
use crate::error::TransferError;
use crate::settings::replacing_rules;

/// The settings that applications notice, and that have an effect in Kvorum.
const SETTINGS: [(&str, Scope, Notable); 7] = [
    ("maxmemory", Scope::Cluster, Notable::OtherLimit),
    (MAXMEMORY_POLICY, Scope::Cluster, Notable::Other),
    ("notify-keyspace-events", Scope::Cluster, Notable::OtherEvents),
    ("timeout", Scope::Node, Notable::Other),
    ("maxclients", Scope::Node, Notable::Greater),
    ("proto-max-bulk-len", Scope::Node, Notable::Greater),
    ("client-query-buffer-limit", Scope::Node, Notable::Greater),
];
/// Replicas and migrations send these; applications do not.
const INTERNAL_COMMANDS: [&str; 2] = ["psync", "restore-asking"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Cluster,
    Node,
}

/// Which values of the source are worth listing.
#[derive(Clone, Copy)]
enum Notable {
    Other,
    /// Another value than the cluster's, except 0 for no limit.
    OtherLimit,
    /// Other classes of events, in whatever order their letters are.
    OtherEvents,
    Greater,
}

/// Each user by name, or why Kvorum refuses its rules.
type Users = BTreeMap<Vec<u8>, Result<User, RuleError>>;

#[derive(Default)]
struct Differences {
    findings: Vec<String>,
    /// The commands for any one node, in the order in which to send them.
    for_cluster: Vec<String>,
    for_each_node: Vec<String>,
}

/// Empty if nothing differs.
pub fn list_differences(sides: &mut Sides) -> Result<String, MigrateError> {
    let mut differences = Differences::default();
    let info = sides.info()?;
    differences.compare_settings(sides, &info)?;
    let theirs = sides.source.try_call(&[b"ACL", b"LIST"])?;
    match theirs.zip(try_cluster(sides, "ACL LIST", &[])?) {
        Some((theirs, ours)) => {
            let own_user = sides.cluster_user.as_deref().map_or(DEFAULT_USER, str::as_bytes);
            differences.compare_users(&users(theirs), &users(ours), own_user);
        }
        None => differences.findings.push("ACL users were not compared, because ACL LIST was refused.".to_owned()),
    }
    if info.number("number_of_cached_scripts").is_ok_and(|count| count > 0) {
        differences.findings.push("Cached scripts are not copied: EVALSHA gets NOSCRIPT until they are loaded.".into());
    }
    if let Some(Frame::Bulk(statistics)) = sides.source.try_call(&[b"INFO", b"commandstats"])? {
        differences.note_missing_commands(&String::from_utf8_lossy(&statistics));
    }
    Ok(differences.text())
}

impl Differences {
    fn compare_settings(&mut self, sides: &mut Sides, info: &Info) -> Result<(), MigrateError> {
        let mut unknown = Vec::new();
        let list = try_cluster(sides, "CONFIG GET", &[EVICT_ONLY])?.and_then(setting_value);
        let has_list = list.is_some_and(|list| list != NO_LIST);
        for (name, scope, notable) in SETTINGS {
            // The list replaces the source's policy, which the cluster would refuse.
            if has_list && name == MAXMEMORY_POLICY {
                continue;
            }
            // Hosted services hide CONFIG, but INFO has some of the values.
            let reported = || info.field(&name.replace('-', "_")).map(str::to_owned);
            let theirs = setting(&mut sides.source, name)?.or_else(reported);
            match theirs.zip(try_cluster(sides, "CONFIG GET", &[name])?.and_then(setting_value)) {
                Some((theirs, ours)) if notable.applies(&theirs, &ours) => {
                    self.add_setting(name, scope, [theirs, ours])
                }
                Some(_) => (),
                None => unknown.push(name),
            }
        }
        if !unknown.is_empty() {
            self.findings.push(format!("Not compared, because CONFIG GET was refused: {}.", unknown.join(", ")));
        }
        Ok(())
    }

    fn add_setting(&mut self, name: &str, scope: Scope, values: [String; 2]) {
        let [theirs, ours] = values.map(|value| quoted(value.as_bytes()));
        self.findings.push(format!("{name} is {theirs} at the source, and {ours} in the cluster."));
        let commands = if scope == Scope::Cluster { &mut self.for_cluster } else { &mut self.for_each_node };
        commands.push(format!("CONFIG SET {name} {theirs}"));
    }

    fn compare_users(&mut self, theirs: &Users, ours: &Users, own_user: &[u8]) {
        let mut theirs: Vec<_> = theirs.iter().collect();
        // § The operator's own user comes last, since its new rules may forbid the other commands.
        theirs.sort_by_key(|(name, _)| name.as_slice() == own_user);
        for (name, user) in theirs {
            let shown = quoted(name);
            let known = ours.get(name).and_then(|known| known.as_ref().ok());
            let user = match user {
                Ok(user) => user,
                Err(error) => {
                    self.findings.push(format!("The user {shown} has a rule that Kvorum lacks: {error}"));
                    continue;
                }
            };
            if name == DEFAULT_USER && user.is_on && user.is_nopass && known.is_some_and(|known| !known.accepts(b"")) {
                self.findings.push("Clients need not log in at the source, but must in the cluster.".to_owned());
            }
            let rules = replacing_rules(name, user);
            if known.is_some_and(|known| known.clone().with(&rules, PubsubDefault::Resetchannels).as_ref() == Ok(known))
            {
                continue;
            }
            let state = if known.is_some() { "has other passwords or permissions" } else { "is missing" };
            let warning = if name == own_user { " You log in as this user." } else { "" };
            self.findings.push(format!("The user {shown} {state} in the cluster.{warning}"));
            let rules: Vec<_> = rules.iter().map(|rule| quoted(rule)).collect();
            self.for_cluster.push(format!("ACL SETUSER {shown} {}", rules.join(" ")));
        }
    }

    /// `statistics` is the reply to INFO COMMANDSTATS.
    fn note_missing_commands(&mut self, statistics: &str) {
        let names = statistics.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split([':', '|']).next());
        let missing =
            names.filter(|name| table::lookup(name.as_bytes()).is_none() && !INTERNAL_COMMANDS.contains(name));
        let missing: BTreeSet<_> = missing.map(|name| quoted(name.to_uppercase().as_bytes())).collect_tree();
        if !missing.is_empty() {
            let names = Vec::from_iter(missing).join(", ");
            self.findings.push(format!("The source has been sent commands that Kvorum lacks: {names}."));
        }
    }

    fn text(&self) -> String {
        let sections = [
            ("Apart from the keys, the cluster differs from the source:", &self.findings),
            ("Send these to every node, and add the settings to its config:", &self.for_each_node),
            ("To carry settings and users over, type these into redis-cli at any node:", &self.for_cluster),
        ];
        let sections = sections.into_iter().filter(|(_, lines)| !lines.is_empty());
        sections.map(|(heading, lines)| format!("{heading}\n  {}", lines.join("\n  "))).collect::<Vec<_>>().join("\n")
    }
}

impl Notable {
    fn applies(self, theirs: &str, ours: &str) -> bool {
        let events = |text: &str| text.parse::<KeyspaceEvents>().ok();
        match self {
            Self::Other => theirs != ours,
            Self::OtherLimit => theirs != ours && theirs != "0",
            Self::OtherEvents => events(theirs) != events(ours),
            Self::Greater => theirs.parse::<u64>().ok() > ours.parse().ok(),
        }
    }
}

/// Parses the reply to ACL LIST.
fn users(reply: Frame) -> Users {
    let Frame::Array(lines) = reply else { return Users::new() };
    let parse = |line: Frame| {
        let Frame::Bulk(line) = line else { return None };
        let mut words = split_words(&line).skip(1);
        let name = words.next()?.to_vec();
        let rules: Vec<_> = words.collect();
        Some((name, User::new(PubsubDefault::Resetchannels).with(&rules, PubsubDefault::Resetchannels)))
    };
    lines.into_iter().filter_map(parse).collect_tree()
}

/// `None` if the cluster refuses the command.
fn try_cluster(sides: &mut Sides, command: &'static str, arguments: &[&str]) -> Result<Option<Frame>, MigrateError> {
    match sides.ask_cluster(command, arguments) {
        Err(MigrateError::Transfer(TransferError::CommandRefused { .. })) => Ok(None),
        reply => reply.map(Some),
    }
}

/// A word as redis-cli's prompt reads it, without bytes that a terminal would interpret.
fn quoted(word: &[u8]) -> String {
    let escaped = word.escape_ascii().to_string();
    if word.is_empty() || word.contains(&b' ') || escaped.len() > word.len() {
        format!("\"{escaped}\"")
    } else {
        escaped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(theirs: &[&str], ours: &[&str]) -> Differences {
        let list = |lines: &[&str]| users(Frame::Array(lines.iter().map(|line| Frame::Bulk((*line).into())).collect()));
        let mut differences = Differences::default();
        differences.compare_users(&list(theirs), &list(ours), DEFAULT_USER);
        differences
    }

    #[test]
    fn no_listed_command_opens_a_cluster_that_has_a_password() {
        let guarded = format!("user default on #{} ~* &* +@all", "a".repeat(64));
        let differences = compared(&["user default on nopass ~* &* alldbs +@all"], &[&guarded]);
        assert!(differences.findings[0].contains("must in the cluster") && differences.for_cluster.is_empty());
        let differences = compared(&["user default on nopass ~* &* +@read"], &[&guarded]);
        assert!(differences.for_cluster[0].ends_with("+@read") && !differences.for_cluster[0].contains("nopass"));
    }

    #[test]
    fn the_operators_own_user_comes_last_and_a_foreign_rule_is_named() {
        let theirs = ["user default off", "user z on nopass +@all (~a\"b +get)", "user one on +commandlog"];
        let differences = compared(&theirs, &["user default on nopass ~* &* +@all"]);
        assert!(differences.findings[0].starts_with("The user one has a rule that Kvorum lacks"));
        let [first, last] = &differences.for_cluster[..] else { panic!("{}", differences.text()) };
        assert!(first.starts_with("ACL SETUSER z reset on") && first.contains(" \"(~a\\\"b "), "{first}");
        assert!(last.starts_with("ACL SETUSER default reset off"), "{last}");
    }
}
