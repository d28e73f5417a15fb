//! Reads settings from this process's arguments, environment and config file.
//!
//! § A value is taken byte for byte or refused by name. Dropping or repairing a password that is not UTF-8 would start
//! a node without a password, or with a different one. Error messages never show the value.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use crate::config::{
    ConfigError, LoadedConfig, is_setting_variable, load, load_unchecked, setting_in, unknown_variables,
};

const NOT_UTF8: &str = "the value is not valid UTF-8";
const PASSWORD_VARIABLE: &str = "KVORUM_REQUIREPASS";

/// The arguments as text, program name first.
pub(super) fn arguments_as_text(arguments: Vec<OsString>) -> Result<Vec<String>, String> {
    let mut words: Vec<String> = Vec::new();
    for argument in arguments {
        let text = argument.to_string_lossy();
        // The program's own path is not a setting.
        if argument.to_str().is_none() && !words.is_empty() {
            let joined = text.split_once('=').map(|(flag, _)| flag).filter(|flag| flag.starts_with("--"));
            let before = words.last().map(String::as_str).filter(|word| word.starts_with("--") && !word.contains('='));
            return Err(match joined.or(before) {
                Some(flag) => format!("{flag}: {NOT_UTF8}"),
                None => format!("argument {} is not valid UTF-8", words.len()),
            });
        }
        words.push(text.into_owned());
    }
    Ok(words)
}

/// The settings of a node that is started with these flags.
pub(super) fn load_settings(flags: &[String]) -> Result<LoadedConfig, ConfigError> {
    check_variables(is_setting_variable)?;
    let mut loaded = load(flags, &variable, &read_config_file)?;
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    loaded.warnings = unknown_variables(set.map(|(name, _)| name.to_string_lossy().into_owned()));
    Ok(loaded)
}

/// The settings of a node that runs with this process's environment, as far as they are known without its flags.
pub(super) fn settings_without_flags() -> Result<LoadedConfig, ConfigError> {
    check_variables(is_setting_variable)?;
    load_unchecked(&[], &variable, &read_config_file)
}

/// The password that an operator command sends: the flag's, else the environment's. An empty password is none.
pub(super) fn client_password(flag: Option<String>) -> Result<Option<String>, ConfigError> {
    if flag.is_some() {
        return Ok(flag.filter(|password| !password.is_empty()));
    }
    check_variables(|name| name == PASSWORD_VARIABLE)?;
    Ok(setting_in(&variable, "requirepass"))
}

/// Call [`check_variables`] first: a value that is not UTF-8 looks unset here.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn check_variables(is_used: impl Fn(&str) -> bool) -> Result<(), ConfigError> {
    let not_text = std::env::vars_os().filter(|(_, value)| value.to_str().is_none());
    match not_text.filter_map(|(name, _)| name.into_string().ok()).find(|name| is_used(name)) {
        Some(variable) => Err(ConfigError::Environment { variable, message: NOT_UTF8.to_owned() }),
        None => Ok(()),
    }
}

fn read_config_file(path: &Path) -> io::Result<String> {
    String::from_utf8(std::fs::read(path)?).map_err(|error| {
        let valid = String::from_utf8_lossy(&error.as_bytes()[..error.utf8_error().valid_up_to()]);
        let number = valid.split('\n').count();
        let line = valid.rsplit('\n').next().unwrap_or_default();
        let message = match line.split_once('=') {
            Some((key, _)) => format!("line {number}: {}: {NOT_UTF8}", key.trim()),
            None => format!("line {number} is not valid UTF-8"),
        };
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}
