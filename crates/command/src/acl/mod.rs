//! Redis's ACL rules: parsing them, printing them, and checking a request against them.
//!
//! | file | holds |
//! |---|---|
//! | `error.rs` | why a rule or a file is refused |
//! | `commands.rs` | the rules that allow and deny commands |
//! | `databases.rs` | the rules that allow databases |
//! | `selector.rs` | one set of commands, keys, channels and databases |
//! | `user.rs` | a user's passwords and selectors |
//! | `permissions.rs` | the check of a request |
//! | `file.rs` | ACL files and the `user` lines of a redis.conf |
//! | `start.rs` | what ACL LOAD, or a start with a changed file or `requirepass`, does to the users |
//! | `fuzzing.rs` | the properties that the fuzz target checks |
//!
//! The meta group stores the users (`topology/users.rs`), and `server/access/users.rs` puts them into force on a node.

mod commands;
mod databases;
mod error;
mod file;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod permissions;
mod selector;
mod start;
mod user;

pub use commands::{category_named, check_level, is_command};
pub use databases::{DatabaseSet, database_selected_by};
pub use error::{FileError, RuleError};
pub use file::{UserFile, user_line};
#[cfg(fuzzing)]
pub use fuzzing::{check_file, check_rules};
pub use permissions::Permissions;
pub use selector::{PrefixAccess, Selector};
pub use start::GivenUsers;
pub use user::{DEFAULT_USER, User, check_name, split_words};
