//! Reads settings from this process's arguments, environment and config file.
//!
//! § A value is taken byte for byte or refused with an error that names the setting. Dropping or repairing a password
//! that is not UTF-8 would start a node without a password, or with a different one. Error messages never show the
//! value.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use kvorum_config::{
    Config, ConfigError, Files, LoadedConfig, Secret, TextFile, check_config_text, is_setting_variable, load_proxy,
    load_unchecked, load_with, password_in, unknown_variables,
};

const NOT_UTF8: &str = "the value is not valid UTF-8";
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The largest password file. A client that has not logged in cannot send a longer argument.
const PASSWORD_BYTES_MAX: u64 = 16 << 10;
const FILES: Files<'static> =
    Files { read: &|path| Ok(read_config_file(path)?.text), read_secret: &read_secret_file, list: &list_directory };

/// The arguments as text, program name first.
pub fn arguments_as_text(arguments: Vec<OsString>) -> Result<Vec<String>, String> {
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
pub fn load_settings(flags: &[String]) -> Result<LoadedConfig, ConfigError> {
    check_variables(is_setting_variable)?;
    load_with(flags, &variable, FILES).map(warn_of_unknown_variables)
}

/// The settings of a proxy that is started with these flags.
pub fn load_proxy_settings(flags: &[String]) -> Result<LoadedConfig, ConfigError> {
    check_variables(is_setting_variable)?;
    load_proxy(flags, &variable, FILES).map(warn_of_unknown_variables)
}

fn warn_of_unknown_variables(mut loaded: LoadedConfig) -> LoadedConfig {
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    loaded.warnings.extend(unknown_variables(set.map(|(name, _)| name.to_string_lossy().into_owned())));
    loaded
}

/// The settings of a node that runs with this process's environment, as far as they are known without its flags.
pub fn settings_without_flags() -> Result<LoadedConfig, ConfigError> {
    check_variables(is_setting_variable)?;
    load_unchecked(&[], &variable, FILES)
}

/// The settings from the environment variables that `is_used` selects. Invalid values in other variables are ignored.
pub fn settings_from_variables(is_used: impl Fn(&str) -> bool) -> Result<Config, ConfigError> {
    check_variables(&is_used)?;
    Ok(load_unchecked(&[], &|name| variable(name).filter(|_| is_used(name)), FILES)?.config)
}

pub fn read_password(path: &Path) -> Result<Secret, ConfigError> {
    password_in(path, &read_secret_file)
}

/// Keeps the byte order mark of a UTF-8 file, which is part of the password of a cluster that release 0.7 founded so.
fn read_secret_file(path: &Path) -> io::Result<String> {
    let file = TextFile::read(path, PASSWORD_BYTES_MAX)?;
    if file.is_lossy {
        return Err(io::Error::other(NOT_UTF8));
    }
    Ok([file.utf8_mark(), &file.text].concat())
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

fn list_directory(path: &Path) -> io::Result<Vec<String>> {
    std::fs::read_dir(path)?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
}

pub(super) fn read_config_file(path: &Path) -> io::Result<TextFile> {
    let file = TextFile::read(path, FILE_BYTES_MAX)?;
    check_config_text(path, &file).map_err(io::Error::other)?;
    Ok(file)
}
