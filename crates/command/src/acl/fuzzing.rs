//! The properties that the fuzz target `acl` checks.

use std::path::Path;

use kvorum_config::PubsubDefault;
use kvorum_protocol::OwnedArgs;

use super::{Permissions, User, UserFile};
use crate::table;

const CHANNEL_DEFAULTS: [PubsubDefault; 2] = [PubsubDefault::Resetchannels, PubsubDefault::Allchannels];
const PASSWORD: &str = "never-to-be-shown";

/// Takes each line as one word of ACL SETUSER, and returns whether the rules are valid. The user must be the same on
/// a node that reads the stored rules, and no error may show a password that stands among the words.
pub fn check_rules(input: &[u8]) -> bool {
    let words: Vec<&[u8]> = input.split(|byte| *byte == b'\n').collect();
    let channels = CHANNEL_DEFAULTS[input.len() % CHANNEL_DEFAULTS.len()];

    let (before, after) = words.split_at(words.len() / 2);
    let password_rule = format!(">{PASSWORD}");
    if let Err(error) = User::new(channels).with(&[before, &[password_rule.as_bytes()], after].concat(), channels) {
        assert!(!error.to_string().contains(PASSWORD) || String::from_utf8_lossy(input).contains(PASSWORD), "{error}");
    }

    let Ok(user) = User::new(channels).with(&words, channels) else { return false };
    assert_eq!(User::from_rules(&user.rules()).as_ref(), Ok(&user));
    check_forwarded(&user, words.last().and_then(|word| word.get(1..)).unwrap_or_default());
    check_saved(&[(b"name", user)]);
    true
}

/// Takes the input as an ACL file, and returns whether the file is valid. Its users must survive ACL SAVE and ACL LOAD.
pub fn check_file(input: &[u8]) -> bool {
    let Ok(file) = UserFile::parse(input, Path::new("input"), PubsubDefault::Resetchannels) else { return false };
    let users = file.users.iter().map(|(name, rules)| (&name[..], User::from_rules(rules).expect("they were printed")));
    check_saved(&users.collect::<Vec<_>>());
    true
}

/// A leader that gets the user's permissions with a forwarded script decides as the client's node does.
fn check_forwarded(user: &User, key_or_channel: &[u8]) {
    let local = Permissions::new(b"name", user);
    let forwarded = Permissions::decode(local.encoded());
    for command in ["STRLEN", "GET", "INCR", "SUBSCRIBE", "PSUBSCRIBE"] {
        let request = OwnedArgs::from_words(&[command.as_bytes(), key_or_channel]);
        let args = request.args();
        let row = table::resolve(&args).expect("these commands take one argument");
        assert_eq!(local.check(row, &args).is_ok(), forwarded.check(row, &args).is_ok(), "{command}");
    }
}

/// ACL SAVE refuses the users, or writes a file that gives the same users whatever `acl-pubsub-default` is.
fn check_saved(users: &[(&[u8], User)]) {
    let Ok(saved) = UserFile::of_users(users.iter().map(|(name, user)| (*name, user))) else { return };
    for channels in CHANNEL_DEFAULTS {
        let loaded = UserFile::parse(&saved.text(), Path::new("saved"), channels).expect("a saved file loads");
        assert!(loaded.users == saved.users, "{}", String::from_utf8_lossy(&loaded.text()));
    }
}

#[test]
fn rules_and_files_with_any_one_byte_changed_are_read_or_refused() {
    let check_changes = |input: &[u8], check: fn(&[u8]) -> bool| {
        assert!(check(input));
        let changes = (0..input.len()).flat_map(|at| b" \n\r\0()*|".map(|byte| (at, byte)));
        let valid: Vec<_> =
            changes.map(|(at, byte)| check(&[&input[..at], &[byte], &input[at + 1..]].concat())).collect();
        assert!(valid.contains(&true) && valid.contains(&false));
    };
    check_changes(include_bytes!("../../../../tests/fuzz/corpus/acl/rules"), check_rules);
    check_changes(include_bytes!("../../../../tests/fuzz/corpus/acl/file"), check_file);
}
