//! Who may connect, and what each client may do. [`Access`] is the service.
//!
//! `users` holds the ACL users that are in force, and `acl_log` the latest refusals. The rules are in `command/acl/`.

mod acl_log;
mod users;

pub use acl_log::{AclLog, DenialContext};
pub use users::{Access, Users};
