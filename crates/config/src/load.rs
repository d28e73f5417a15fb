//! Where settings come from: flags over environment over file over defaults.
//!
//! The file's keys and the environment's variables become flags put in front of those the person typed; in clap the
//! last occurrence wins, so one definition of each setting and one parser serve all three sources. File and environment
//! are checked one setting at a time first, so that a message names the place that has to be changed. Redis's
//! directives, in a file or on the command line, become flags in `translate`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser};
use toml_edit::{DocumentMut, TomlError, Value};

use super::directives::ADDING_LISTS;
use super::environment::{Environment, is_of_others, setting_in, setting_of, variable_of};
use super::options::{Config, parse_bind};
use super::password_file::password_in;
use super::persistence::Persistence;
use super::syntax::Syntax;
use super::tls_options::TlsAuthClients;
use super::translate::{Files, NO_STANDARD_INPUT, Translation, Translator, usage_error};

/// Settings that only make sense as flags. `dir` is here because a KVORUM_DIR that was set for another purpose would
/// move the data directory.
const FLAG_ONLY: [&str; 5] = ["config", "dir", "exit-with-parent", "help", "version"];
/// Settings whose value is free text, so that `0x10` and `16` are different values.
const FREE_TEXT: [&str; 9] = [
    "requirepass",
    "data-dir",
    "announce-host",
    "unixsocket",
    "unixsocketperm",
    "logfile",
    "pidfile",
    "sentinel-name",
    "sentinel-password",
];
/// Directives of Redis that are read from the environment too, because ignoring them could lose data.
const DIRECTIVE_VARIABLES: [&str; 2] = ["appendonly", "save"];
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
    /// The cluster-wide settings that no source gave, and whose values follow from `cache`.
    pub implied: BTreeSet<String>,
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
#[command(override_usage = "kvorum server [FILE] [OPTIONS]")]
#[command(mut_args = |flag| if flag.get_action().takes_values() { flag.ignore_case(true) } else { flag })]
#[command(after_help = "\
Every setting is a flag (--data-dir), an environment variable (KVORUM_DATA_DIR) and a key of the
config file (data-dir). Flags override the environment, which overrides the file.
Empty variables count as unset. A SIZE is a number of bytes, optionally followed by kb, mb or gb.

Redis's directives work too, as flags and in a redis.conf:
  kvorum redis.conf --port 7000 --loglevel warning --bind 127.0.0.1 ::1
Those without effect are named in the log, and those that Kvorum cannot honour are refused.
With a redis.conf, --cluster-enabled defaults to no.")]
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
    let list = |_: &Path| Err(io::ErrorKind::Unsupported.into());
    load_with(flags, environment, Files { read: read_file, read_secret: read_file, list: &list })
}

/// Like [`load`], and can also follow an `include` with wildcards.
pub fn load_with(
    flags: &[String],
    environment: &Environment<'_>,
    files: Files<'_>,
) -> Result<LoadedConfig, ConfigError> {
    let mut loaded = load_unchecked(flags, environment, files)?;
    loaded.implied = loaded.config.settle_cache(&loaded.given).map_err(ConfigError::Combination)?;
    loaded.config.check().map_err(ConfigError::Combination)?;
    Ok(loaded)
}

/// Like [`load`], but does not check that the settings fit together. For a caller that does not know all the flags.
pub fn load_unchecked(
    arguments: &[String],
    environment: &Environment<'_>,
    files: Files<'_>,
) -> Result<LoadedConfig, ConfigError> {
    let (first_file, arguments) = match arguments {
        [first, ..] if first == "-" => return Err(usage_error(NO_STANDARD_INPUT)),
        [first, rest @ ..] if !first.starts_with('-') => (Some(PathBuf::from(first)), rest),
        all => (None, all),
    };
    let directive = |name: &&str| Some(format!("--{name}={}", setting_in(environment, name)?));
    let arguments: Vec<String> = DIRECTIVE_VARIABLES.iter().filter_map(directive).chain(arguments.to_vec()).collect();
    let mut typed = Translator::new(files).command_line(&arguments)?;
    let named_file = ServerFlags::try_parse_from(words(&[], &typed.flags))?.config.config;
    // A file without settings is a redis.conf only if it is given as Redis takes one.
    let (file, syntax_if_empty) = match (first_file, named_file) {
        (Some(_), Some(_)) => return Err(usage_error("give one config file: as the first argument, or with --config")),
        (Some(path), None) => (Some(path), Syntax::Redis),
        (None, flag) => (flag.or_else(|| setting_in(environment, "config").map(PathBuf::from)), Syntax::Toml),
    };
    let (syntax, mut from_file) = match &file {
        Some(path) => read_file(path, syntax_if_empty, files)?,
        None => Default::default(),
    };
    let persistence = Persistence::take(&mut from_file, &mut typed);
    let has_redis_file = from_file.has_redis_file || typed.has_redis_file;

    let mut layered = std::mem::take(&mut from_file.flags);
    let flags = &typed.flags;
    let directory_in_file = layered.iter().rev().find_map(|flag| flag.strip_prefix("--data-dir=").map(PathBuf::from));
    let from_environment = environment_flags(environment)?;
    let overriding = given_in(&matches_of(&from_environment, flags)?);
    layered.retain(|flag| list_of(flag).is_none_or(|list| !overriding.contains(list)));
    let is_typed = |list| flags.iter().any(|flag| list_of(flag) == Some(list));
    layered.extend(from_environment.into_iter().filter(|flag| !list_of(flag).is_some_and(is_typed)));
    // Several of --bind add up, so those of weaker sources must go.
    let is_bind = |flag: &String| flag.starts_with("--bind=");
    let strongest = layered.extract_if(.., |flag| is_bind(flag)).last();
    layered.extend(strongest.filter(|_| !flags.iter().any(is_bind)));
    let matches = matches_of(&layered, flags)?;
    let given = given_in(&matches);
    let names_bind = given.contains("bind");
    let mut config = with_directives(Config { syntax, ..config_of(&matches)? }, &from_file, &typed);
    let mut warnings = Vec::from_iter(overridden_directory(directory_in_file, &config));
    config.overrides_password = overriding.contains("requirepass") || config.requirepass_file.is_some();
    persistence.settle(&mut config, &given).map_err(ConfigError::Combination)?;
    warnings.extend(persistence.warning(&given));
    warnings.extend(config.check_eviction(&overriding).map_err(ConfigError::Combination)?);
    settle_security(&mut config, &given, files, &mut warnings)?;
    // § Redis demands client certificates by default, and they may be all that protects the server of this file.
    if config.tls && has_redis_file && !given.contains("tls-auth-clients") {
        config.tls_auth_clients = TlsAuthClients::Yes;
    }
    // Redis's default: the clients of such a node expect one server.
    if !given.contains("cluster-enabled") {
        config.cluster_enabled = !has_redis_file && !config.is_socket_only();
        config.is_mode_open = config.cluster_enabled;
    }
    // An empty flag beside a password from elsewhere is more likely an unset variable in a script than a decision.
    let is_password = |flag: &String| flag.strip_prefix("--requirepass=").is_some_and(|password| !password.is_empty());
    let removes_password = given_in(&matches_of(&[], flags)?).contains("requirepass")
        && !typed.set_in_files.contains("requirepass")
        && config.requirepass.0.is_empty()
        && !layered.iter().any(is_password);

    let without_effect: Vec<&str> = from_file.without_effect.union(&typed.without_effect).map(String::as_str).collect();
    if !without_effect.is_empty() {
        let names = without_effect.join(", ");
        warnings.push(format!("these directives of Redis are accepted but have no effect: {names}"));
    }
    if has_redis_file && !names_bind && !config.is_socket_only() {
        warnings.push("the config file has no bind; unlike Redis, Kvorum does not listen on every address then".into());
    }
    Ok(LoadedConfig {
        config,
        file,
        given,
        overriding,
        implied: BTreeSet::new(),
        names_bind,
        removes_password,
        warnings,
    })
}

/// The systemd unit and the image set the directory, so whoever edits the file may not know that it is overridden.
fn overridden_directory(in_file: Option<PathBuf>, config: &Config) -> Option<String> {
    let ignored = in_file.filter(|directory| *directory != config.data_dir)?;
    let ignored = ignored.display();
    let used = config.data_dir.display();
    Some(format!("the config file's data-dir {ignored} is ignored, because a flag or a variable names {used}"))
}

/// Adds the directives that no flag holds.
fn with_directives(config: Config, from_file: &Translation, typed: &Translation) -> Config {
    Config {
        parameters: [&from_file.parameters[..], &typed.parameters].concat(),
        users: [&from_file.users[..], &typed.users].concat(),
        unwritable_users: [&from_file.unwritable_users[..], &typed.unwritable_users].concat(),
        has_stock_user: from_file.has_stock_user || typed.has_stock_user,
        renamed_commands: [&from_file.renamed_commands[..], &typed.renamed_commands].concat(),
        min_replicas_to_write: typed.min_replicas_to_write.or(from_file.min_replicas_to_write).unwrap_or(0),
        ..config
    }
}

/// Reads the password files, and resolves Redis's way of asking for TLS.
fn settle_security(
    config: &mut Config,
    given: &BTreeSet<String>,
    files: Files<'_>,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    if let Some(path) = &config.requirepass_file {
        let password = password_in(path, files.read_secret)?;
        if given.contains("requirepass") && config.requirepass != password {
            warnings.push("requirepass is ignored, because requirepass-file is set".to_owned());
        }
        config.requirepass = password;
    }
    if let Some(path) = &config.sentinel_password_file {
        config.sentinel_password = password_in(path, files.read_secret)?;
    }
    config.settle_tls_port(given.contains("port"));
    if !config.tls && config.tls_files().next().is_some() {
        warnings.push("certificate files are set, but TLS is off; turn it on with --tls yes".to_owned());
    }
    Ok(())
}

fn read_file(path: &Path, syntax_if_empty: Syntax, files: Files<'_>) -> Result<(Syntax, Translation), ConfigError> {
    let text = (files.read)(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    let syntax = Syntax::of(path, &text).unwrap_or(syntax_if_empty);
    let translation = match syntax {
        Syntax::Toml => {
            let flags = text_flags(&text).map_err(|message| ConfigError::File { path: path.to_owned(), message })?;
            Translation { flags, ..Translation::default() }
        }
        Syntax::Redis => Translator::new(files).file(path, &text)?,
    };
    Ok((syntax, translation))
}

/// Checks the text of a redis.conf, without the files that it includes.
pub(super) fn check_redis_text(text: &str) -> Result<(), String> {
    if Syntax::of(Path::new(""), text) == Some(Syntax::Toml) {
        return Err("the file would be read as TOML, because its first setting has an '='".to_owned());
    }
    let files = Files { read: &|_| Ok(String::new()), read_secret: &|_| Ok(String::new()), list: &|_| Ok(Vec::new()) };
    Translator::new(files).file(Path::new("the config file"), text).map(drop).map_err(|error| error.to_string())
}

fn matches_of(layered: &[String], flags: &[String]) -> Result<ArgMatches, clap::Error> {
    ServerFlags::command().try_get_matches_from(words(layered, flags))
}

/// The names of the settings that the flags give.
fn given_in(matches: &ArgMatches) -> BTreeSet<String> {
    let given = matches.ids().filter(|id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine));
    given.map(|id| id.as_str().replace('_', "-")).collect()
}

/// The settings, with empty values taken as none and paths resolved against `dir`.
fn config_of(matches: &ArgMatches) -> Result<Config, clap::Error> {
    let mut config = ServerFlags::from_arg_matches(matches)?.config;
    config.announce_host.take_if(|host| host.is_empty());
    let addresses = matches.get_raw("bind").into_iter().flatten().filter_map(|address| address.to_str());
    let optional = addresses.filter(|address| address.trim().starts_with('-'));
    config.optional_bind = optional.filter_map(|address| parse_bind(address).ok()).collect();
    let dir = config.dir.clone().unwrap_or_default();
    for path in [
        &mut config.unixsocket,
        &mut config.spill_dir,
        &mut config.logfile,
        &mut config.pidfile,
        &mut config.aclfile,
        &mut config.requirepass_file,
        &mut config.sentinel_password_file,
        &mut config.tls_cert_file,
        &mut config.tls_key_file,
        &mut config.tls_ca_cert_file,
        &mut config.tls_ca_cert_dir,
        &mut config.tls_client_cert_file,
        &mut config.tls_client_key_file,
    ] {
        *path = path.take().filter(|path| !path.as_os_str().is_empty()).map(|path| dir.join(path));
    }
    // A directory of its own, because `dir` often holds other files, such as an application's `log`.
    if config.dir.is_some() && matches.value_source("data_dir") == Some(ValueSource::DefaultValue) {
        config.data_dir = dir.join(config.data_dir.file_name().expect("the default has a name"));
    }
    Ok(config)
}

/// Names of the settings that file and environment may give.
pub(super) fn setting_names() -> Vec<String> {
    let command = ServerFlags::command();
    let names = command.get_arguments().filter_map(|argument| argument.get_long());
    names.filter(|name| !FLAG_ONLY.contains(name)).map(str::to_string).collect()
}

/// True if [`load`] reads this environment variable.
pub fn is_setting_variable(variable: &str) -> bool {
    setting_names()
        .iter()
        .map(String::as_str)
        .chain(["config"])
        .chain(DIRECTIVE_VARIABLES)
        .any(|name| variable_of(name) == variable)
}

/// What to say of variables whose names look like settings and are none, of all that are set.
pub fn unknown_variables(set: impl Iterator<Item = String>) -> Vec<String> {
    let known = setting_names();
    let unknown = set.filter_map(|variable| {
        let key = setting_of(&variable)?;
        let is_known = known.contains(&key) || key == "config" || DIRECTIVE_VARIABLES.contains(&&*key);
        let nearest = nearest(&key, &known);
        (!is_known && (nearest.is_some() || !is_of_others(&key))).then(|| match nearest {
            Some(name) => format!("unknown environment variable {variable}; did you mean {}?", variable_of(name)),
            None => format!("unknown environment variable {variable}; `kvorum server --help` lists the settings"),
        })
    });
    unknown.collect()
}

/// The setting of [`ADDING_LISTS`] that the flag belongs to.
fn list_of(flag: &str) -> Option<&'static str> {
    let (name, _) = flag.strip_prefix("--")?.split_once('=')?;
    ADDING_LISTS.into_iter().find(|list| *list == name)
}

fn words(layered: &[String], flags: &[String]) -> Vec<String> {
    let program = std::iter::once("kvorum server".to_string());
    program.chain(layered.iter().cloned()).chain(flags.iter().cloned()).collect()
}

/// The flags that a TOML file's text comes to, or why it does not load.
pub(super) fn text_flags(text: &str) -> Result<Vec<String>, String> {
    let names = setting_names();
    let document: DocumentMut = text.parse().map_err(|error| toml_mistake(text, &error))?;
    let mut flags = Vec::new();
    for (key, item) in document.iter() {
        if !names.iter().any(|name| name == key) {
            return Err(unknown_key(key, &names));
        }
        if key == "spread" && item.as_array().is_some_and(toml_edit::Array::is_empty) {
            continue;
        }
        let value = item.as_value().and_then(scalar).ok_or_else(|| format!("{key}: a table is not a value"))?;
        if FREE_TEXT.contains(&key) && !item.as_value().is_some_and(|written| is_verbatim(written, &value)) {
            return Err(format!("{key}: put the value in quotes, or TOML would change it"));
        }
        flags.push(checked_flag(key, &value).map_err(|message| format!("{key}: {message}"))?);
    }
    Ok(flags)
}

/// § The parser's own message quotes the line, which may hold a password.
pub(super) fn toml_mistake(text: &str, error: &TomlError) -> String {
    let before = text.bytes().take(error.span().map_or(0, |span| span.start));
    let line = 1 + before.filter(|byte| *byte == b'\n').count();
    format!("TOML parse error at line {line}: {}", error.message())
}

/// True if `text` is what the file says. TOML reads an unquoted `1_000` as 1000 and `1.50` as 1.5.
fn is_verbatim(written: &Value, text: &str) -> bool {
    written.is_str() || written.clone().decorated("", "").to_string() == text
}

/// `--key=value`, unless the setting does not take this value. One word, so that a value may start with a dash.
pub(super) fn checked_flag(key: &str, value: &str) -> Result<String, String> {
    let flag = format!("--{key}={value}");
    match ServerFlags::try_parse_from(["kvorum server", &flag]) {
        Ok(_) => Ok(flag),
        Err(error) => Err(first_sentence(&error)),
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
pub(super) fn nearest<'a>(key: &str, names: &'a [String]) -> Option<&'a String> {
    let key = key.replace('_', "-");
    let (edits, name) = names.iter().map(|name| (strsim::levenshtein(&key, &name.replace('_', "-")), name)).min()?;
    (edits <= EDITS_MAX).then_some(name)
}

fn environment_flags(environment: &Environment<'_>) -> Result<Vec<String>, ConfigError> {
    let mut flags = Vec::new();
    for name in setting_names() {
        if let Some(value) = setting_in(environment, &name) {
            let flag = checked_flag(&name, &value).map_err(|message| ConfigError::Environment {
                variable: variable_of(&name),
                message: format!("{name}: {message}"),
            })?;
            flags.push(flag);
        }
    }
    Ok(flags)
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
