//! Every knob of a node: what it is called, what it may be, where its value comes from.
//!
//! * [`Config`] is one node's settings at start, resolved from flags, environment, file and defaults by [`load`].
//! * [`ConfigTable`] is what CONFIG GET, SET and REWRITE see: Redis's names for those settings and for the parameters
//!   Redis has and Kvorum merely remembers. The ones that take effect at run time are read through [`Tunables`].
//! * Redis's flags and redis.conf are translated into Kvorum's flags; `directives.rs` has the rule for each name.
//!
//! The settings read no file and no clock; callers bring the text, which [`TextFile`] decodes. Two folders put settings
//! into effect: [`tls`] holds certificates and encrypted connections, and [`daemon`] holds logging, signals and service
//! managers.

mod cache;
mod checks;
pub mod daemon;
mod derived;
mod directives;
mod environment;
mod evict_only;
mod glob;
mod keyspace_events;
mod load;
mod options;
mod parameters;
mod password_file;
mod persistence;
mod proxy;
mod redis_version;
mod rewrite;
mod rewrite_redis;
mod sentinel;
mod syntax;
mod table;
mod text_file;
mod time_span;
pub mod tls;
mod tls_options;
mod translate;
mod units;
mod url;
mod zone;

pub use cache::{CacheSize, EARLY_FILLS, NOT_A_CACHE};
pub use environment::{Environment, setting_in};
pub use evict_only::{
    EVICT_ONLY, EVICT_ONLY_POLICY, EVICTION_SETTINGS, MAXMEMORY_POLICY, NO_LIST, NOEVICTION, imply_policy,
};
pub use keyspace_events::KeyspaceEvents;
pub use load::{
    ConfigError, ConfigFile, LoadedConfig, is_setting_variable, load, load_unchecked, load_with, unknown_variables,
};
pub use options::{Config, GROUPS_AUTO};
pub use parameters::TCP_BACKLOG;
pub use password_file::{password_in, stray_in_password, without_strays};
pub use proxy::{flags_for_proxy, load_proxy, proxy_help};
pub use redis_version::{DEFAULT_REDIS_VERSION, RedisVersion};
pub use rewrite_redis::with_users;
pub use syntax::{Syntax, check_config_text};
pub use table::{BufferLimit, ConfigTable, Tunables};
pub use text_file::TextFile;
pub use time_span::TimeSpan;
pub use tls_options::{TlsAuthClients, TlsProtocols};
pub use translate::Files;
pub use units::{
    Appendfsync, ByteSize, EvictionPolicy, HostPort, KeyspaceGaps, LogFormat, LogLevel, MemoryLimit, PubsubDefault,
    ReadMode, Secret, Storage, Supervised, YesNo, trim_zone,
};
pub use url::{SOURCE_ADDRESS_COUNT_MAX, SourceUrl};
