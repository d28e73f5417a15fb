//! Why a rule or a file of users is refused. § No text here repeats a password or its hash.

use kvorum_topology::USERS_BYTES_MAX;

pub const NAME_BYTES_MAX: usize = 256;
/// Limits for one user, and for the rules of one ACL SETUSER.
pub const RULE_COUNT_MAX: usize = 4096;
pub const RULES_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("Error in ACL SETUSER modifier '{shown}': {mistake}")]
    Modifier { shown: String, mistake: Mistake },
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    Unmatched(String),
    #[error("Usernames can't contain spaces or null characters")]
    NameCharacters,
    #[error("Usernames must have 1 to {NAME_BYTES_MAX} bytes")]
    NameLength,
    #[error("A user can have at most {RULE_COUNT_MAX} rules of {RULES_BYTES_MAX} bytes in total")]
    TooLarge,
    #[error(
        "The rule '{0}' needs feature level {level}, which the cluster reaches when all nodes are upgraded",
        level = super::commands::level_of_rule(.0.as_bytes())
    )]
    Level(String),
}

/// What is wrong with one rule, in Redis's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mistake {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownCommand,
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. \
         Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")]
    BadHash,
    #[error("The provided database ID is out of range")]
    DatabaseOutOfRange,
}

/// A `place` is a file's name and a line number, or the number of a `user` directive.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read the ACL file {path}: {error}")]
    Unreadable { path: String, error: std::io::Error },
    #[error("{place}: expected 'user', a name and rules")]
    NotAUser { place: String },
    #[error("{place}: the line begins with a byte order mark; save the file as UTF-8 without one")]
    ByteOrderMark { place: String },
    #[error("{place}: Duplicate user '{name}' found")]
    Duplicate { place: String, name: String },
    /// The word is not shown, because it may be a password that lacks its `>`.
    #[error("{place}: Syntax error in a rule")]
    Syntax { place: String },
    #[error("{place}: {error}")]
    Rule { place: String, error: RuleError },
    #[error("the ACL users would take more than {USERS_BYTES_MAX} bytes")]
    TooLarge,
    #[error("users are given both by aclfile and by user directives; move them all into the ACL file")]
    TwoSources,
    #[error("user '{0}' has a selector with a rule that ends in ')', which an ACL file cannot express")]
    Ambiguous(String),
    #[error("user '{0}' has changed, but a flag or an included file gives it; change it there and restart the node")]
    Unwritable(String),
    #[error(
        "the ACL file is empty or no longer given, but the cluster still has its users; list the users that are to stay, \
         or restore the file and delete them with ACL DELUSER"
    )]
    Lost,
    #[error(
        "the line of the default user is missing, and its old password would stay valid; set requirepass, or give the \
         line, such as `user default on nopass ~* &* +@all` for no password"
    )]
    DefaultUserLost,
    #[error(
        "requirepass has changed, but the `user default` line overrides it and still has the old password; change that \
         line too, or remove it"
    )]
    OldPasswordInLine,
}
