//! Turns Redis's directives, from a redis.conf or the command line, into Kvorum's flags by the rules of `directives`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::directives::ADDING_LISTS;
use super::directives::{Rule, check_module, directive_names, is_stock_user, rule_of};
use super::glob::glob_matches;
use super::load::{ConfigError, ConfigFile, checked_flag, nearest, setting_names};
use super::options::parse_yes_no;
use super::parameters::OUTPUT_LIMITS;
use super::syntax::{self, Line};
use super::table::normal_output_limit;
use super::units::Secret;

const INCLUDE_DEPTH_MAX: usize = 8;
/// Files that one source may include, counting repeats.
const INCLUDE_COUNT_MAX: usize = 256;
const DATABASES: u32 = 16;
/// Of an unknown name, in an error message.
const SHOWN_CHARS_MAX: usize = 64;
/// Flags that are not settings, and are left to clap.
const CLAP_FLAGS: [&str; 4] = ["config", "exit-with-parent", "help", "version"];

/// A node reads its settings again when it restarts itself, and would then find none.
pub(super) const NO_STANDARD_INPUT: &str = "settings cannot be read from standard input; put them in a file";

/// Access to config files.
#[derive(Clone, Copy)]
pub struct Files<'a> {
    pub read: &'a ConfigFile<'a>,
    /// Reads `requirepass-file`. Its errors never quote the file.
    pub read_secret: &'a ConfigFile<'a>,
    /// The names in a directory, for an `include` with wildcards.
    pub list: &'a dyn Fn(&Path) -> io::Result<Vec<String>>,
}

/// What the directives of one source come to.
#[derive(Debug, Default)]
pub(super) struct Translation {
    /// Mostly `--setting=value`. The last one for a setting counts.
    pub flags: Vec<String>,
    /// Values that no flag holds, in order, for CONFIG GET and the `pubsub` output limit.
    pub parameters: Vec<(String, Secret)>,
    /// The values of each `user` directive.
    pub users: Vec<Vec<Secret>>,
    /// Those of `users` that come from flags or included files.
    pub unwritable_users: Vec<Vec<Secret>>,
    pub has_stock_user: bool,
    pub renamed_commands: Vec<(Secret, Secret)>,
    pub min_replicas_to_write: Option<u32>,
    /// The settings whose last value comes from a file in Redis's syntax.
    pub set_in_files: BTreeSet<String>,
    /// Whether a file in Redis's syntax was read.
    pub has_redis_file: bool,
    pub without_effect: BTreeSet<String>,
    pub appendonly: Option<bool>,
    /// Whether a file in Redis's syntax says `appendfsync everysec`, which gives no flag.
    pub has_everysec_line: bool,
}

pub(super) struct Translator<'a> {
    files: Files<'a>,
    settings: Vec<String>,
    translation: Translation,
    /// How many files are being read, one inside the other; 0 on the command line.
    file_depth: usize,
    include_count: usize,
    is_command_line: bool,
}

/// Why a directive is not accepted.
enum Refusal {
    /// The caller adds the directive's name and place.
    Here(String),
    /// In a file that it includes.
    Included(ConfigError),
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self::Here(message)
    }
}

impl<'a> Translator<'a> {
    pub fn new(files: Files<'a>) -> Self {
        Self {
            files,
            settings: setting_names(),
            translation: Translation::default(),
            file_depth: 0,
            include_count: 0,
            is_command_line: false,
        }
    }

    pub fn file(mut self, path: &Path, text: &str) -> Result<Translation, ConfigError> {
        self.add_file(path, text)?;
        Ok(self.translation)
    }

    /// The words after the config file's name. A flag takes all words up to the next flag as its values.
    pub fn command_line(mut self, words: &[String]) -> Result<Translation, ConfigError> {
        self.is_command_line = true;
        let is_flag = |word: &str| word.starts_with("--") || matches!(word, "-h" | "-V");
        for group in words.chunk_by(|_, next| !is_flag(next)) {
            let (name, values) = split_flag(group).map_err(|message| usage_error(&message))?;
            let is_setting = self.settings.contains(&name);
            let is_known = is_setting || rule_of(&name).is_some();
            // clap has the best messages for a missing value, and for a word that resembles nothing.
            if CLAP_FLAGS.contains(&&*name) || (is_setting && values.is_empty()) || name.is_empty() {
                self.translation.flags.extend_from_slice(group);
            } else if is_known {
                check_last_word(&name, &values).map_err(usage_error)?;
                self.add(&name, &values).map_err(|refusal| match refusal {
                    Refusal::Here(message) => usage_error(&format!("--{name}: {message}")),
                    Refusal::Included(error) => error,
                })?;
            } else if let Some(meant) = self.suggestion(&name).filter(|meant| !self.settings.contains(meant)) {
                return Err(usage_error(&format!("unknown flag '--{name}'; did you mean '--{meant}'?")));
            } else {
                self.translation.flags.push(format!("--{name}"));
            }
        }
        Ok(self.translation)
    }

    fn add_file(&mut self, path: &Path, text: &str) -> Result<(), ConfigError> {
        self.file_depth += 1;
        self.translation.has_redis_file = true;
        for (index, line) in syntax::lines(text).enumerate() {
            self.add_line(line).map_err(|refusal| match refusal {
                Refusal::Here(message) => {
                    ConfigError::File { path: path.to_owned(), message: format!("line {}: {message}", index + 1) }
                }
                Refusal::Included(error) => error,
            })?;
        }
        self.file_depth -= 1;
        Ok(())
    }

    fn add_line(&mut self, line: Line<'_>) -> Result<(), Refusal> {
        let Some(text) = line.directive() else { return Ok(()) };
        let words = syntax::words(text).map_err(str::to_owned)?;
        let Some((name, values)) = words.split_first() else { return Ok(()) };
        let name = name.to_ascii_lowercase();
        if name.contains('=') || (values.len() > 1 && values[0] == "=") {
            return Err("this file is in the syntax of redis.conf, which has no '=' after a name".to_owned().into());
        }
        if rule_of(&name).is_none() && !self.settings.contains(&name) {
            let shown = name.chars().take(SHOWN_CHARS_MAX).collect::<String>().escape_default().to_string();
            return Err(Refusal::Here(match self.suggestion(&shown) {
                Some(meant) => format!("unknown directive '{shown}'; did you mean '{meant}'?"),
                None => format!("unknown directive '{shown}'; `kvorum server --help` lists the settings"),
            }));
        }
        self.add(&name, values).map_err(|refusal| match refusal {
            Refusal::Here(message) => Refusal::Here(format!("{name}: {message}")),
            included @ Refusal::Included(_) => included,
        })
    }

    fn suggestion(&self, name: &str) -> Option<String> {
        let names: Vec<String> = self.settings.iter().cloned().chain(directive_names().map(str::to_owned)).collect();
        nearest(name, &names).cloned()
    }

    /// `name` must be a directive or a setting.
    fn add(&mut self, name: &str, values: &[String]) -> Result<(), Refusal> {
        match rule_of(name).unwrap_or(Rule::Same) {
            Rule::Appendfsync if self.file_depth > 0 && single(values)?.eq_ignore_ascii_case("everysec") => {
                self.translation.unset_line(name);
                self.translation.has_everysec_line = true;
            }
            Rule::Same | Rule::Appendfsync => self.set(name, single(values)?)?,
            Rule::UnlessZero(_) if values == ["0"] => (),
            Rule::Renamed(setting) | Rule::UnlessZero(setting) => self.set(setting, single(values)?)?,
            Rule::List => self.set(name, &list(values))?,
            Rule::OrDefault(setting, defaults) => {
                let value = single(values)?;
                if defaults.iter().any(|default| default.eq_ignore_ascii_case(value)) {
                    self.translation.unset(setting);
                    self.translation.without_effect.insert(name.to_owned());
                } else {
                    self.set(setting, value)?;
                }
            }
            Rule::Include => self.include(single(values)?)?,
            Rule::User if is_stock_user(values) => self.translation.has_stock_user = true,
            Rule::User => {
                let words: Vec<Secret> = values.iter().cloned().map(Secret).collect();
                if self.is_command_line || self.file_depth > 1 {
                    self.translation.unwritable_users.push(words.clone());
                }
                self.translation.users.push(words);
            }
            Rule::RenameCommand => match values {
                [old, new] => self.translation.renamed_commands.push((Secret(old.clone()), Secret(new.clone()))),
                _ => return Err("give a command and its new name, or \"\" to disable it".to_owned().into()),
            },
            Rule::MinReplicas => {
                let count = single(values)?.parse().map_err(|_| "give a number of replicas".to_owned())?;
                self.translation.min_replicas_to_write = Some(count);
            }
            Rule::Appendonly => self.translation.appendonly = Some(parse_yes_no(single(values)?)?),
            Rule::Databases => self.check_databases(name, single(values)?)?,
            Rule::LoadModule => check_module(values).map_err(str::to_owned)?,
            Rule::OutputLimits => self.set_output_limits(&values.join(" "))?,
            Rule::Dbfilename => {
                // Some files turn Redis's dumps off with an empty name. The default name then stays.
                if !single(values)?.is_empty() {
                    super::table::check_file_name(&values[0])?;
                    self.translation.parameters.push((name.to_owned(), Secret(values[0].clone())));
                }
            }
            Rule::Replicaof => self.translation.parameters.push(("replicaof".to_owned(), Secret(source_of(values)?))),
            Rule::Parameter => {
                matches!(name, "tls-replication" | "aof-load-truncated")
                    .then(|| parse_yes_no(single(values)?))
                    .transpose()?;
                self.translation.parameters.push((name.to_owned(), Secret(single(values)?.to_owned())));
            }
            Rule::NoEffect => {
                check_unused(name, values)?;
                self.translation.parameters.push((name.to_owned(), Secret(values.join(" "))));
                self.translation.without_effect.insert(name.to_owned());
            }
            Rule::Refused { harmless, advice } => {
                let given = values.join(" ");
                if !harmless.is_some_and(|harmless| harmless.eq_ignore_ascii_case(&given)) {
                    return Err(advice.to_owned().into());
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, setting: &str, value: &str) -> Result<(), String> {
        // clap checks the flags of the command line later, and adds its hints.
        let flag = if self.file_depth > 0 { checked_flag(setting, value)? } else { format!("--{setting}={value}") };
        // Several --bind flags add up, but in a file the last line counts, as for most settings.
        if self.file_depth > 0 && !ADDING_LISTS.contains(&setting) {
            self.translation.unset(setting);
            self.translation.set_in_files.insert(setting.to_owned());
        } else {
            self.translation.set_in_files.remove(setting);
        }
        self.translation.flags.push(flag);
        Ok(())
    }

    fn check_databases(&mut self, name: &str, count: &str) -> Result<(), String> {
        match count.parse() {
            Ok(DATABASES) => (),
            Ok(1..DATABASES) => drop(self.translation.without_effect.insert(name.to_owned())),
            Ok(_) | Err(_) => return Err(format!("Kvorum has {DATABASES} databases; give 1 to {DATABASES}")),
        }
        Ok(())
    }

    /// The hard limit of normal clients is a setting; the other classes are parameters.
    fn set_output_limits(&mut self, text: &str) -> Result<(), String> {
        if let Some(bytes) = normal_output_limit(text)? {
            self.set("client-output-limit", &bytes.to_string())?;
        }
        let words: Vec<&str> = text.split_whitespace().collect();
        let others = words.chunks(4).filter(|limit| !limit[0].eq_ignore_ascii_case("normal"));
        self.translation.parameters.extend(others.map(|limit| (OUTPUT_LIMITS.to_owned(), Secret(limit.join(" ")))));
        Ok(())
    }

    /// As in Redis, a relative path starts at the `dir` given so far.
    fn include(&mut self, pattern: &str) -> Result<(), Refusal> {
        if self.file_depth > INCLUDE_DEPTH_MAX {
            return Err(format!("files are nested more than {INCLUDE_DEPTH_MAX} deep; does one include itself?").into());
        }
        let dir = self.translation.flags.iter().rev().find_map(|flag| flag.strip_prefix("--dir="));
        for path in self.matching(&Path::new(dir.unwrap_or_default()).join(pattern))? {
            self.include_count += 1;
            if self.include_count > INCLUDE_COUNT_MAX {
                return Err(format!("more than {INCLUDE_COUNT_MAX} files are included").into());
            }
            let text = (self.files.read)(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            self.add_file(&path, &text).map_err(Refusal::Included)?;
        }
        Ok(())
    }

    /// The files that a path names, in alphabetical order. Wildcards may match none.
    fn matching(&self, path: &Path) -> Result<Vec<PathBuf>, String> {
        let has_wildcard = |text: &str| text.contains(['*', '?', '[']);
        let pattern = path.file_name().and_then(|name| name.to_str()).filter(|name| has_wildcard(name));
        let (Some(pattern), Some(parent)) = (pattern, path.parent()) else { return Ok(vec![path.to_owned()]) };
        let directory = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        let mut names = match (self.files.list)(directory) {
            Ok(names) => names,
            Err(_) if has_wildcard(&directory.to_string_lossy()) => {
                return Err("only the last part of the path may have wildcards".to_owned());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(format!("cannot list {}: {error}", directory.display())),
        };
        let is_visible = |name: &str| !name.starts_with('.') || pattern.starts_with('.');
        names.retain(|name| is_visible(name) && glob_matches(pattern.as_bytes(), name.as_bytes()));
        names.sort();
        Ok(names.iter().map(|name| directory.join(name)).collect())
    }
}

impl Translation {
    /// Removes a setting's flags, and returns the last value.
    pub fn unset(&mut self, setting: &str) -> Option<String> {
        let start = format!("--{setting}=");
        let removed = self.flags.extract_if(.., |flag| flag.starts_with(&start));
        removed.last().map(|flag| flag[start.len()..].to_owned())
    }

    /// Like [`Self::unset`], but only if the value comes from a file in Redis's syntax.
    pub fn unset_line(&mut self, setting: &str) -> Option<String> {
        if self.set_in_files.remove(setting) { self.unset(setting) } else { None }
    }
}

/// The name, in lower case, and the values of `--name value ..`, `--name=value ..` or the single word `--name value`.
/// The name is empty if the first word is not such a flag.
fn split_flag(group: &[String]) -> Result<(String, Vec<String>), String> {
    let Some(flag) = group[0].strip_prefix("--") else { return Ok((String::new(), Vec::new())) };
    let (name, rest) = flag.split_at(flag.find(['=', ' ']).unwrap_or(flag.len()));
    let mut values = match rest.strip_prefix('=') {
        Some(value) => vec![value.to_owned()],
        None => syntax::words(rest).map_err(|message| format!("--{name}: {message}"))?,
    };
    values.extend_from_slice(&group[1..]);
    Ok((name.to_ascii_lowercase(), values))
}

/// Refuses a config file after the flags, which would otherwise pass for one more value.
fn check_last_word(name: &str, values: &[String]) -> Result<(), &'static str> {
    let is_extra = values.len() > 1 || name == "save";
    match values.last().filter(|_| is_extra) {
        Some(last) if last == "-" => Err(NO_STANDARD_INPUT),
        Some(last) if last.ends_with(".conf") || last.ends_with(".toml") => {
            Err("a config file must come before the flags")
        }
        Some(_) | None => Ok(()),
    }
}

pub(super) fn usage_error(message: &str) -> ConfigError {
    clap::Error::raw(clap::error::ErrorKind::InvalidValue, format!("{message}\n")).into()
}

/// The host and the port of `replicaof`, with a space between them; empty for `no one`.
fn source_of(values: &[String]) -> Result<String, String> {
    match values.iter().flat_map(|value| value.split_whitespace()).collect::<Vec<_>>()[..] {
        [no, one] if no.eq_ignore_ascii_case("no") && one.eq_ignore_ascii_case("one") => Ok(String::new()),
        [host, port] if port.parse::<u16>().is_ok() => Ok(format!("{host} {port}")),
        _ => Err("give the host and the port of the Redis to follow".to_owned()),
    }
}

fn single(values: &[String]) -> Result<&str, String> {
    match values {
        [value] => Ok(value),
        [] => Err("needs a value".to_owned()),
        [_, second, ..] if second.starts_with('#') => Err("a comment must have a line of its own".to_owned()),
        _ => Err("takes one value; put a value with spaces in quotes".to_owned()),
    }
}

/// § The values of a directive without effect are not used, but extra words may be another directive that has lost its
/// line break or a dash, and that one must not be dropped.
fn check_unused(name: &str, values: &[String]) -> Result<(), String> {
    let mut words = values.iter().flat_map(|value| value.split_whitespace());
    match name {
        "save" | "oom-score-adj-values" if words.any(|word| word.parse::<i64>().is_err()) => {
            Err("takes only numbers".to_owned())
        }
        "save" | "oom-score-adj-values" | "shutdown-on-sigint" | "shutdown-on-sigterm" | "rdma-bind" => Ok(()),
        _ => single(values).map(drop),
    }
}

/// The items of a list, separated by commas. They may come as separate words, or in one word with spaces or commas.
fn list(values: &[String]) -> String {
    let joined = |word: &String| match word.contains(',') {
        true => word.clone(),
        false => word.split_whitespace().collect::<Vec<_>>().join(","),
    };
    values.iter().map(joined).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
#[path = "translate_tests.rs"]
mod tests;
