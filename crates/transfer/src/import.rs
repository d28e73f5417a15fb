//! `kvorum import`: gets the dumps, checks them all, loads them, and reports the result.

use std::path::{Path, PathBuf};

use clap::Args;
use kvorum_config::{HostPort, SourceUrl};
use kvorum_control::files::CarriedSettings;

use super::check::{Existing, Findings, check};
use super::dump::Dump;
use super::error::{TransferError, keys};
use super::evictions::Evictions;
use super::indexes::FoundIndexes;
use super::load::{Tally, load_keys, load_libraries};
use super::prefixes::list_prefixes;
use super::settings::{restore_list, restore_settings};
use super::source::{SourceFlags, fetch_dumps};
use super::target::Target;
use crate::client::{Access, AccessFlags};

#[derive(Debug, Args)]
pub struct ImportFlags {
    #[arg(value_name = "SOURCE", required = true)]
    #[arg(
        help = "An RDB file, an append-only file or directory, - for standard input, or a running server or cluster: \
                  redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]"
    )]
    sources: Vec<String>,
    /// Client address of any node of the cluster to write to.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    /// Overwrite the keys, function libraries and search indexes that exist already.
    #[arg(long, conflicts_with = "keep_existing")]
    replace: bool,
    /// Leave the keys and function libraries that exist already, and import the others.
    #[arg(long)]
    keep_existing: bool,
    /// Leave out the keys that Kvorum cannot store, such as those of modules.
    #[arg(long)]
    skip_unsupported: bool,
    /// Also restore the ACL users and cluster-wide settings of a backup, in place of those with the same names.
    #[arg(long)]
    with_settings: bool,
    /// Check the source and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Only list the source's largest key prefixes, to choose a value for --spread. Needs no cluster.
    #[arg(long)]
    list_prefixes: bool,
    /// Where to keep the copy of a running source or a pipe during the import [default: TMPDIR, else /tmp].
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    pub access: AccessFlags,
}

/// Returns the text to print.
pub fn import(flags: &ImportFlags, access: &Access) -> Result<String, String> {
    if flags.list_prefixes {
        return open_sources(flags).and_then(|(dumps, _)| list_prefixes(&dumps)).map_err(|error| error.to_string());
    }
    let untouched = |error: TransferError| format!("{error}\nNo keys were imported.");
    let (mut target, dumps, mut findings) = prepare(flags, access).map_err(untouched)?;
    let mut settings = flags.with_settings.then(|| take_settings(&mut findings)).transpose().map_err(untouched)?;
    if flags.dry_run {
        let tally = Tally { written: findings.key_count, kept: 0 };
        let mut text = report("Nothing was written. Ready to import", &tally, findings.libraries.len(), &findings);
        text += &findings.indexes.announce();
        text.extend(settings.map(|settings| report_settings("Ready to restore", &settings)));
        return Ok(text);
    }
    let left_policy = match &mut settings {
        Some(settings) => restore_list(settings, &mut target).map_err(untouched)?,
        None => None,
    };
    let library_count = load_libraries(&findings, flags.existing(), &mut target).map_err(untouched)?;
    let flag = if flags.replace { "--replace" } else { "--keep-existing" };
    let advice = format!("Remove the cause, then run it again with {flag}.");
    let mut tally = Tally::default();
    let evictions = Evictions::ask(&mut target);
    for dump in &dumps {
        load_keys(dump, &findings, flags.existing(), &mut target, &mut tally)
            .map_err(|error| format!("{error}\nThe import stopped after {}. {advice}", keys(tally.written)))?;
    }
    let mut text = report("Imported", &tally, library_count, &findings);
    if tally.kept > 0 && flags.existing() == Existing::Refuse {
        text += "The kept keys came twice, or were written during the import. Each has its first value.\n";
    }
    text += &findings
        .indexes
        .create(flags.existing(), &mut target)
        .map_err(|error| format!("{error}\n{text}The import may have left out some search indexes. {advice}"))?;
    // After the indexes, which take memory too, and before the users, which may end this user's access.
    text += &Evictions::report_since(evictions, &mut target);
    if let Some(settings) = settings {
        restore_settings(&settings, access, &mut target)
            .map_err(|error| format!("{error}\n{text}The import may have left out some users or settings. {advice}"))?;
        text += &report_settings("Restored", &settings);
    }
    if let Some(policy) = left_policy {
        text += &format!("Left out the backup's maxmemory-policy {policy}, because the cluster has evict-only.\n");
    }
    Ok(text)
}

impl ImportFlags {
    fn existing(&self) -> Existing {
        match (self.replace, self.keep_existing) {
            (true, _) => Existing::Replace,
            (false, true) => Existing::Keep,
            (false, false) => Existing::Refuse,
        }
    }
}

/// Everything that comes before the first write.
fn prepare(flags: &ImportFlags, access: &Access) -> Result<(Target, Vec<Dump>, Findings), TransferError> {
    let mut target = Target::connect(&flags.node, access)?;
    let (dumps, indexes) = open_sources(flags)?;
    let findings = check(&dumps, indexes, flags.existing(), &mut target)?;
    match findings.unsupported().filter(|_| !flags.skip_unsupported) {
        Some(kinds) => Err(TransferError::Unsupported(kinds)),
        None => Ok((target, dumps, findings)),
    }
}

fn open_sources(flags: &ImportFlags) -> Result<(Vec<Dump>, FoundIndexes), TransferError> {
    let mut dumps = Vec::new();
    let temp_dir = flags.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let mut indexes = FoundIndexes::default();
    for source in &flags.sources {
        if source.contains("://") {
            let url = SourceUrl::parse(source).ok_or(TransferError::Url)?;
            dumps.extend(fetch_dumps(&url, &flags.source, &temp_dir, &mut indexes)?);
        } else {
            dumps.push(Dump::open(Path::new(source), &temp_dir)?);
        }
    }
    Ok((dumps, indexes))
}

fn take_settings(findings: &mut Findings) -> Result<CarriedSettings, TransferError> {
    Ok(CarriedSettings::decode(&findings.settings.take().ok_or(TransferError::NoSettings)?)?)
}

fn report_settings(opening: &str, settings: &CarriedSettings) -> String {
    let counted = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let users = counted(settings.users.len(), "ACL user");
    let values = counted(settings.values.len(), "setting");
    format!("{opening} {users} and {values}.\n")
}

pub(super) fn report(opening: &str, tally: &Tally, library_count: usize, findings: &Findings) -> String {
    let libraries = match library_count {
        0 => String::new(),
        1 => " and 1 function library".to_owned(),
        count => format!(" and {count} function libraries"),
    };
    let mut text = format!("{opening} {}{libraries}.\n", keys(tally.written));
    if tally.kept > 0 {
        text += &format!("Kept {} that existed already.\n", keys(tally.kept));
    }
    if findings.is_cut_off {
        text += "Left out the last command or transaction of the append-only file, which was cut off.\n";
    }
    if findings.expired_count > 0 {
        text += &format!("Left out {} that had expired.\n", keys(findings.expired_count));
    }
    if let Some(kinds) = findings.unsupported() {
        text += &format!("Left out what Kvorum cannot store:\n{kinds}\n");
    }
    if findings.settings.is_some() {
        text += "Left out the backup's ACL users and settings; `kvorum import --with-settings` restores them.\n";
    }
    for module in &findings.modules_with_state {
        text += &format!("Left out the state of the module {module}.\n");
    }
    text
}
