//! Which words of a command line are secrets, and how they are kept out of process lists.
//!
//! § This runs before the flags are parsed, for every command, so it goes by names alone and hides too much rather than
//! too little. Each child process and each restart hides its own secrets in the same way.

use kvorum_runtime::platform;

/// The flags of all commands, and Redis's directives, whose values hold a secret. The rules of `user` hold passwords,
/// and the new name of `rename-command` serves as one.
pub(super) const SECRET_FLAGS: [&str; 12] = [
    "masterauth",
    "password",
    "primaryauth",
    "rename-command",
    "requirepass",
    "sentinel-password",
    "source-password",
    "standby-of",
    "tls-client-key-file-pass",
    "tls-key-file-pass",
    "url",
    "user",
];

/// Takes the secrets among this process's arguments, `words`, out of process lists.
pub(super) fn hide_secrets(words: &[String]) {
    // One byte, so that the result is never longer than the arguments.
    let shown = without_secrets(words, "*");
    if shown != words
        && let Err(error) = platform::show_arguments(&shown)
    {
        eprintln!("warning: cannot hide secrets from process lists ({error}); give them in variables or files");
    }
}

/// The words with `mask` in place of each secret. As in Redis, a flag's values are all words up to the next flag.
pub(super) fn without_secrets(words: &[String], mask: &str) -> Vec<String> {
    let mut shown = Vec::new();
    let mut is_secret = false;
    for word in words {
        let mut value = word.as_str();
        if let Some(flag) = word.strip_prefix("--") {
            let name;
            (name, value) = flag.split_once(['=', ' ']).unwrap_or((flag, ""));
            is_secret = SECRET_FLAGS.iter().any(|secret| secret.eq_ignore_ascii_case(name));
        }
        shown.push(match word.strip_suffix(value) {
            Some(flag) if is_secret && !value.is_empty() => format!("{flag}{mask}"),
            Some(_) | None => without_login(word, mask),
        });
    }
    shown
}

/// The word with `mask` in place of the user and password, if it is a URL that has them.
fn without_login(word: &str, mask: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    match rest.rsplit_once('@') {
        Some((login, hosts)) if !login.is_empty() => format!("{scheme}://{mask}@{hosts}"),
        Some(_) | None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_in_every_spelling_and_other_words_stay() {
        for (given, expected) in [
            ("a.conf|--requirepass|a b|--port|1", "a.conf|--requirepass|*|--port|1"),
            ("--RequirePass=a=b|--masterauth 'a b'|--requirepass|-a", "--RequirePass=*|--masterauth *|--requirepass|*"),
            ("--requirepass||--requirepass=", "--requirepass||--requirepass="),
            ("--requirepass-file|a|--password-file=b", "--requirepass-file|a|--password-file=b"),
            ("--user|app|on|>a|-get|--rename-command=get|b|--dir|c", "--user|*|*|*|*|--rename-command=*|*|--dir|c"),
            ("local|--|--sentinel-password|a", "local|--|--sentinel-password|*"),
            ("import|rediss://me:a@b/c@host:1/2|redis://a@host", "import|rediss://*@host:1/2|redis://*@host"),
            ("import|redis://host|redis://@host|/a@b", "import|redis://host|redis://@host|/a@b"),
        ] {
            let words: Vec<String> = given.split('|').map(str::to_owned).collect();
            assert_eq!(without_secrets(&words, "*").join("|"), expected);
        }
    }
}
