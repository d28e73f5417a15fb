//! Every knob of a node: what it is called, what it may be, where its value comes from.
//!
//! * [`Config`] is one node's settings at start, resolved from flags, environment, file and defaults by [`load`].
//! * [`ConfigTable`] is what CONFIG GET, SET and REWRITE see: Redis's names for those settings and for the parameters
//!   Redis has and Kvorum merely remembers. The ones that take effect at run time are read through [`Tunables`].
//! * Redis's flags and redis.conf are translated into Kvorum's flags; `directives.rs` has the rule for each name.
//!
//! Layer 0: nothing here reads a file or a clock; callers bring the text.

mod checks;
mod derived;
mod directives;
mod environment;
mod keyspace_events;
mod load;
mod options;
mod parameters;
mod persistence;
mod proxy;
mod rewrite;
mod rewrite_redis;
mod sentinel;
mod syntax;
mod table;
mod time_span;
mod tls;
mod translate;
mod units;
mod url;
mod zone;

pub use environment::{Environment, setting_in};
pub use keyspace_events::KeyspaceEvents;
pub use load::{ConfigError, ConfigFile, LoadedConfig, load, unknown_variables};
pub(crate) use load::{is_setting_variable, load_unchecked, load_with, password_in};
pub use options::Config;
pub use parameters::TCP_BACKLOG;
pub(crate) use proxy::{flags_for_proxy, load_proxy, proxy_help};
pub(crate) use rewrite_redis::with_users;
pub use syntax::Syntax;
pub use table::{BufferLimit, ConfigTable, Tunables};
pub use time_span::TimeSpan;
pub use tls::{TlsAuthClients, TlsProtocols};
pub(crate) use translate::Files;
pub(crate) use units::trim_zone;
pub use units::{
    Appendfsync, ByteSize, EvictionPolicy, HostPort, LogFormat, LogLevel, MemoryLimit, PubsubDefault, ReadMode, Secret,
    Storage, Supervised, YesNo,
};
pub(crate) use url::{SOURCE_ADDRESS_COUNT_MAX, SourceUrl};
