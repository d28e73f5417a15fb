//! The status page and the HTTP API. `admin/http.rs` accepts the connections and answers the basic probes.
//!
//! | file | what it holds |
//! |---|---|
//! | `routes` | which path leads where |
//! | `assets`, `page/` | the status page's files, which are included in the binary as they are |
//! | `reports`, `verdict` | the cluster's state as JSON, and its health in one sentence |
//! | `keys`, `key_request`, `key_client` | GET, PUT and DELETE on keys, as commands of an ordinary client |
//! | `origin` | keeping web pages away from the keys |
//! | `error` | the API's error responses |

mod assets;
mod error;
mod key_client;
mod key_request;
mod keys;
mod origin;
mod reports;
mod routes;
mod verdict;

pub use routes::Routes;
