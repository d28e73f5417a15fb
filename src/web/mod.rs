//! The HTTP port: probes, metrics, the status page and the API.
//!
//! | file | what it holds |
//! |---|---|
//! | `http` | accepting connections |
//! | `http_pages`, `node_pages` | probes and metrics, and the tasks that keep them current |
//! | `status_table` | the status as text |
//! | `routes` | which path leads where |
//! | `assets`, `page/` | the status page's files, which are included in the binary as they are |
//! | `reports`, `verdict` | the cluster's state as JSON, and its health |
//! | `public` | the status and the events without the names that need a login |
//! | `keys`, `key_request`, `key_client` | GET, PUT and DELETE on keys, as commands of an ordinary client |
//! | `top_keys` | the hottest and the largest keys, for a user who may read them |
//! | `origin` | keeping web pages away from the keys |
//! | `error` | the API's error responses |
//! | `fuzzing` | the properties that the fuzz target checks |

mod assets;
mod error;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod http;
mod http_pages;
mod key_client;
mod key_request;
mod keys;
mod node_pages;
mod origin;
mod public;
mod reports;
mod routes;
mod status_table;
mod top_keys;
mod verdict;

#[cfg(fuzzing)]
pub(crate) use fuzzing::check_requests;
pub use http_pages::Health;
pub use node_pages::{keep_metrics, responder, serve_pages, tell_waits, watch_health};
#[cfg(test)]
pub use status_table::example;
pub use status_table::{PAUSED, group_count_text, held, hindrance, table, troubles};
pub(crate) use status_table::{columns, differing_settings, pair_text};
pub(crate) use verdict::Verdict;
