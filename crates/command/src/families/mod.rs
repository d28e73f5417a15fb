//! The commands, by family. Each file declares its commands in a `commands!` block above their functions, and each
//! family documents them in its `docs.txt`. `spec/declare.rs` explains the form.

mod bitmap;
mod bloom;
mod count_min;
mod cuckoo;
mod dump;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
mod json;
mod list;
mod node;
mod set;
mod sort;
mod stream;
mod string;
mod t_digest;
mod throttle;
mod time_series;
mod top_k;
mod vector_set;
mod zset;

use kvorum_keyspace::Exemption;

use crate::spec::{Applier, Duration, Family, OpCode};

pub(crate) use dump::restored_collection;
pub use dump::{dump_libraries, open_libraries};
pub use generic::{eviction_code, plan_eviction, plan_expire_due};
pub use hyperloglog::hyperloglog_registers;
#[cfg(fuzzing)]
pub use json::fuzzing::check_json;
pub use json::{Extent, IndexedPath, PATH_BYTES_MAX as JSON_PATH_BYTES_MAX};
pub use sort::lookup_option as sort_lookup_option;
pub use string::{SET_IF, SET_IF_EQUAL, large_patch};
pub(crate) use string::{set_is_unconditional, set_returns_old_value};
#[cfg(fuzzing)]
pub use time_series::check_label_filter;
pub(super) use time_series::revision_bytes;
pub use time_series::{FoundGroups, FoundSeries, LabelPart, LabelQuery, LabelScope};
pub use vector_set::VectorGraphs;
#[cfg(fuzzing)]
pub use vector_set::check_vector_filter;

pub const FAMILIES: &[Family] = &[
    string::FAMILY,
    bitmap::FAMILY,
    hash::FAMILY,
    list::FAMILY,
    set::FAMILY,
    zset::FAMILY,
    stream::FAMILY,
    hyperloglog::FAMILY,
    geo::FAMILY,
    json::FAMILY,
    bloom::FAMILY,
    cuckoo::FAMILY,
    count_min::FAMILY,
    vector_set::FAMILY,
    time_series::FAMILY,
    top_k::FAMILY,
    t_digest::FAMILY,
    throttle::FAMILY,
    generic::FAMILY,
    sort::FAMILY,
    dump::FAMILY,
    node::FAMILY,
];

/// Ops that are no command's own.
pub const OPS_WITHOUT_A_ROW: &[(OpCode, Applier)] = &[
    (OpCode::EXPIRE_DUE, Applier::Planned(generic::apply_expire_due)),
    (OpCode::EXPIRE_STEP, Applier::Planned(generic::apply_expire_step)),
    (OpCode::EVICT, Applier::Planned(|op, apply, _| generic::apply_evict(op, apply, Exemption::None))),
    (
        OpCode::EVICT_VOLATILE,
        Applier::Planned(|op, apply, _| generic::apply_evict(op, apply, Exemption::PersistentKeys)),
    ),
    (
        OpCode::EVICT_UNLESS_PERSISTENT_SET,
        Applier::Planned(|op, apply, _| generic::apply_evict(op, apply, Exemption::PersistentSets)),
    ),
    (OpCode::FLUSH, Applier::Group),
    (OpCode::FLUSH_ALL, Applier::Group),
    (OpCode::FLUSH_SLOTS, Applier::Group),
    (OpCode::FOUND, Applier::Group),
    (OpCode::MOVE, Applier::Group),
    (OpCode::FOLLOW, Applier::Group),
    (OpCode::REPLAY, Applier::Group),
    (OpCode::REWIND, Applier::Group),
    (OpCode::PAUSE, Applier::Group),
    (string::SET_IF_EQUAL, Applier::Logged { run: string::set_if, duration: Duration::Short }),
    (string::SET_IF, Applier::Logged { run: string::set_if, duration: Duration::Long }),
];
