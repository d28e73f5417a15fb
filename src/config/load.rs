//! Where settings come from: flags over environment over file over defaults.
//!
//! The file's keys and the environment's variables become flags put in front of those the person typed; in clap the
//! last occurrence wins, so one definition of each setting and one parser serve all three sources. File and environment
//! are checked one setting at a time first, so that a message names the place that has to be changed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{CommandFactory, Parser};
use toml_edit::{DocumentMut, TomlError, Value};

use super::environment::{Environment, is_of_others, setting_in, setting_of, variable_of};
use super::options::Config;

/// Settings that only make sense as flags.
const FLAG_ONLY: [&str; 4] = ["config", "exit-with-parent", "help", "version"];
/// Settings whose value is free text, so that `0x10` and `16` are different values.
const FREE_TEXT: [&str; 5] = ["requirepass", "data-dir", "announce-host", "unixsocket", "unixsocketperm"];
/// A key further than this from what was written is no likely typing error.
const EDITS_MAX: usize = 3;

/// Reads the file that --config names.
pub type ConfigFile<'a> = dyn Fn(&Path) -> io::Result<String> + 'a;

/// A node's settings and the file to which CONFIG REWRITE writes.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    pub config: Config,
    pub file: Option<PathBuf>,
    /// The names of the settings that any source gave.
    pub given: BTreeSet<String>,
    /// Those of them that the command line or the environment gave, which override the file.
    pub overriding: BTreeSet<String>,
    /// Whether `config.bind` was given, by any source.
    pub names_bind: bool,
    /// The command line has `--requirepass ""`. An empty value from another source may be an accident.
    pub removes_password: bool,
    /// What was given and means nothing, to be logged.
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// Wrong flags, or a request for help; clap prints it and knows the exit status.
    #[error(transparent)]
    Flags(#[from] clap::Error),
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}: {message}", path.display())]
    File { path: PathBuf, message: String },
    #[error("environment variable {variable}: {message}")]
    Environment { variable: String, message: String },
    /// The sources are sound, their combination is not.
    #[error("{0}")]
    Combination(String),
}

/// The words after `kvorum server`.
#[derive(Debug, Parser)]
#[command(name = "kvorum server", version, about = "Run one node", long_about = None, term_width = 100)]
#[command(after_help = "\
Every setting is a flag (--data-dir), an environment variable (KVORUM_DATA_DIR) and a key of the
--config file (data-dir). Flags override the environment, which overrides the file.
Empty variables count as unset. A SIZE is a number of bytes, optionally followed by kb, mb or gb.")]
struct ServerFlags {
    #[command(flatten)]
    config: Config,
}

/// Resolves a node's settings. `flags` are the words after `kvorum server`.
pub fn load(
    flags: &[String],
    environment: &Environment<'_>,
    read_file: &ConfigFile<'_>,
) -> Result<LoadedConfig, ConfigError> {
    let loaded = load_unchecked(flags, environment, read_file)?;
    loaded.config.check().map_err(ConfigError::Combination)?;
    Ok(loaded)
}

/// Like [`load`], but does not check that the settings fit together. For a caller that does not know all the flags.
pub(crate) fn load_unchecked(
    flags: &[String],
    environment: &Environment<'_>,
    read_file: &ConfigFile<'_>,
) -> Result<LoadedConfig, ConfigError> {
    let typed = ServerFlags::try_parse_from(words(&[], flags))?.config;
    let file = typed.config.or_else(|| setting_in(environment, "config").map(PathBuf::from));
    let mut layered = match &file {
        Some(path) => file_flags(path, read_file)?,
        None => Vec::new(),
    };
    let from_environment = environment_flags(environment)?;
    let overriding = given_in(&from_environment, flags)?;
    layered.extend(from_environment);
    let given = given_in(&layered, flags)?;
    // Several of --bind add up, so those of weaker sources must go.
    let is_bind = |flag: &String| flag == "--bind" || flag.starts_with("--bind=");
    let names_bind = given.contains("bind");
    let strongest = layered.extract_if(.., |flag| is_bind(flag)).last();
    layered.extend(strongest.filter(|_| !flags.iter().any(is_bind)));
    let mut config = ServerFlags::try_parse_from(words(&layered, flags))?.config;
    config.announce_host.take_if(|host| host.is_empty());
    config.unixsocket.take_if(|path| path.as_os_str().is_empty());
    // An empty flag beside a password from elsewhere is more likely an unset variable in a script than a decision.
    let is_password = |flag: &String| flag.strip_prefix("--requirepass=").is_some_and(|password| !password.is_empty());
    let removes_password = given_in(&[], flags)?.contains("requirepass")
        && config.requirepass.0.is_empty()
        && !layered.iter().any(is_password);
    Ok(LoadedConfig { config, file, given, overriding, names_bind, removes_password, warnings: Vec::new() })
}

/// The names of the settings that these flags give.
fn given_in(layered: &[String], flags: &[String]) -> Result<BTreeSet<String>, clap::Error> {
    let matches = ServerFlags::command().try_get_matches_from(words(layered, flags))?;
    let given = matches.ids().filter(|id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine));
    Ok(given.map(|id| id.as_str().replace('_', "-")).collect())
}

/// Names of the settings that file and environment may give.
pub(super) fn setting_names() -> Vec<String> {
    let command = ServerFlags::command();
    let names = command.get_arguments().filter_map(|argument| argument.get_long());
    names.filter(|name| !FLAG_ONLY.contains(name)).map(str::to_string).collect()
}

/// True if [`load`] reads this environment variable.
pub(crate) fn is_setting_variable(variable: &str) -> bool {
    setting_names().iter().map(String::as_str).chain(["config"]).any(|name| variable_of(name) == variable)
}

/// What to say of variables whose names look like settings and are none, of all that are set.
pub fn unknown_variables(set: impl Iterator<Item = String>) -> Vec<String> {
    let known = setting_names();
    let unknown = set.filter_map(|variable| {
        let key = setting_of(&variable)?;
        let is_known = known.contains(&key) || key == "config";
        let nearest = nearest(&key, &known);
        (!is_known && (nearest.is_some() || !is_of_others(&key))).then(|| match nearest {
            Some(name) => format!("unknown environment variable {variable}; did you mean {}?", variable_of(name)),
            None => format!("unknown environment variable {variable}; `kvorum server --help` lists the settings"),
        })
    });
    unknown.collect()
}

fn words(layered: &[String], flags: &[String]) -> Vec<String> {
    let program = std::iter::once("kvorum server".to_string());
    program.chain(layered.iter().cloned()).chain(flags.iter().cloned()).collect()
}

fn file_flags(path: &Path, read_file: &ConfigFile<'_>) -> Result<Vec<String>, ConfigError> {
    let text = read_file(path).map_err(|source| ConfigError::Unreadable { path: path.to_path_buf(), source })?;
    text_flags(&text).map_err(|message| ConfigError::File { path: path.to_path_buf(), message })
}

/// The flags that a file's text comes to, or why it does not load.
pub(super) fn text_flags(text: &str) -> Result<Vec<String>, String> {
    let names = setting_names();
    let document: DocumentMut = text.parse().map_err(|error: TomlError| error.to_string().trim().to_string())?;
    let mut flags = Vec::new();
    for (key, item) in document.iter() {
        if !names.iter().any(|name| name == key) {
            return Err(unknown_key(key, &names));
        }
        let value = item.as_value().and_then(scalar).ok_or_else(|| format!("{key}: a table is not a value"))?;
        if FREE_TEXT.contains(&key) && !item.as_value().is_some_and(|written| is_verbatim(written, &value)) {
            return Err(format!("{key}: put the value in quotes, or TOML would change it"));
        }
        flags.push(checked_flag(key, &value)?);
    }
    Ok(flags)
}

/// True if `text` is what the file says. TOML reads an unquoted `1_000` as 1000 and `1.50` as 1.5.
fn is_verbatim(written: &Value, text: &str) -> bool {
    written.is_str() || written.clone().decorated("", "").to_string() == text
}

/// `--key=value`, unless the setting does not take this value. One word, so that a value may start with a dash.
fn checked_flag(key: &str, value: &str) -> Result<String, String> {
    let flag = format!("--{key}={value}");
    match ServerFlags::try_parse_from(["kvorum server", &flag]) {
        Ok(_) => Ok(flag),
        Err(error) => Err(format!("{key}: {}", first_sentence(&error))),
    }
}

/// clap's message without "error:", the hints about usage, and the flag spelling.
fn first_sentence(error: &clap::Error) -> String {
    let text = error.to_string();
    let paragraph = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    paragraph.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Float(number) => Some(number.value().to_string()),
        Value::Boolean(yes) => Some(if *yes.value() { "yes" } else { "no" }.to_string()),
        Value::Datetime(time) => Some(time.value().to_string()),
        Value::Array(items) => Some(items.iter().map(scalar).collect::<Option<Vec<_>>>()?.join(",")),
        Value::InlineTable(_) => None,
    }
}

fn unknown_key(key: &str, names: &[String]) -> String {
    match nearest(key, names) {
        Some(name) => format!("unknown key '{key}'; did you mean '{name}'?"),
        None => format!("unknown key '{key}'; `kvorum server --help` lists them"),
    }
}

/// The setting that was most likely meant.
fn nearest<'a>(key: &str, names: &'a [String]) -> Option<&'a String> {
    let (edits, name) = names.iter().map(|name| (edit_distance(key, name), name)).min()?;
    (edits <= EDITS_MAX).then_some(name)
}

/// Levenshtein distance, with `_` and `-` equal.
fn edit_distance(left: &str, right: &str) -> usize {
    let letters = |text: &str| text.replace('_', "-").into_bytes();
    let (left, right) = (letters(left), letters(right));
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (index, from) in left.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = index + 1;
        for (column, to) in right.iter().enumerate() {
            let replaced = diagonal + usize::from(from != to);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[right.len()]
}

fn environment_flags(environment: &Environment<'_>) -> Result<Vec<String>, ConfigError> {
    let mut flags = Vec::new();
    for name in setting_names() {
        if let Some(value) = setting_in(environment, &name) {
            let flag = checked_flag(&name, &value)
                .map_err(|message| ConfigError::Environment { variable: variable_of(&name), message })?;
            flags.push(flag);
        }
    }
    Ok(flags)
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
