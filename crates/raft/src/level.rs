//! Feature levels: which release's ops and formats a cluster may use.
//!
//! | level | release | op codes | snapshot | peer protocol |
//! |---|---|---|---|---|
//! | 1 to 7 | 0.1 to 0.7 | up to 899 | `KVSNAP01` to `KVSNAP07` | 6 to 12, not spoken |
//! | 8, the floor | 0.8 | up to 901 | `KVSNAP08` | 13 |
//! | 9 | 0.9 | 902 to 999 | `KVSNAP09` | 14 |
//!
//! `runtime/feature.rs` lists what level 9 has added, and what differs below the floor. A cluster below the floor
//! rises to it before it serves (`control/plane/earlier/`).
//!
//! The topology holds the cluster's level. A cluster is founded at the highest level that all founding nodes know, and
//! the meta leader raises the level when every member is connected and knows a higher one. It never falls.
//!
//! A node keeps the level in one atomic that its replicas and its transport share. The topology raises that value, and
//! so does any entry or snapshot of a higher level, because a data group can learn of the rise before this node's
//! replica of the meta group does.
//!
//! § Until the cluster reaches a level, nothing of that level is logged, stored or sent, so that every node can go back
//! to the older release. Everything that another node must understand therefore states its level, which is checked at
//! the one place where it leaves the node:
//!
//! | what | states its level in | is checked by |
//! |---|---|---|
//! | op code | `OpCode::level` | `Chunk::push_op` |
//! | new option or meaning of a logged command | its function | `DbMut::require_level` |
//! | value shape | `SHAPES` | the op that makes it; `DbMut` asserts that in debug builds |
//! | meta op | `MetaOp::level` | `group/replica/meta.rs`, before it is proposed |
//! | question to a peer | `ask_kinds!` | `Link::carries` |
//! | variant of a stored or sent enum | the enum's `level`, which `tests/tidy/levels.rs` demands | its sender |
//!
//! § An op is applied by the level of its entry, never by the node's, so that it replays as it first ran.

use std::path::Path;
use std::sync::LazyLock;

use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::LATEST_LEVEL;

/// The highest feature level that this version knows. § A replica that meets a higher level stops instead of guessing.
pub fn known_level() -> u16 {
    // Lets a test make a build with debug assertions pass for an earlier or a later release.
    static PRETENDED: LazyLock<Option<u16>> = LazyLock::new(|| std::env::var("_KVORUM_LEVEL").ok()?.parse().ok());
    if cfg!(debug_assertions) { PRETENDED.unwrap_or(LATEST_LEVEL) } else { LATEST_LEVEL }
}

/// `Err` if this version cannot be a member of a cluster at `level`.
pub fn check_level(level: u16) -> Result<(), String> {
    let known = known_level();
    if level > known {
        return Err(format!("the cluster is at feature level {level}, this version knows {known}: upgrade this node"));
    }
    Ok(())
}

/// Like [`check_level`], for a running cluster, which must also have reached the floor.
pub fn check_running_level(level: u16) -> Result<(), String> {
    if level < FLOOR_LEVEL {
        return Err(format!("the cluster is at feature level {level}, and must be upgraded to 0.{FLOOR_LEVEL} first"));
    }
    check_level(level)
}

/// The error text for a file whose format version is above `known`. § The file is sound, so the text must not call it
/// damaged or advise giving up the directory.
pub fn newer_format(path: &Path, version: u32, known: u32) -> String {
    let path = path.display();
    format!(
        "{path} was written by a newer Kvorum: it has format version {version}, this version reads up to {known}: \
         upgrade this node"
    )
}

/// The version in a magic such as `KVSNAP01`, which is `name` and two digits.
pub fn version_in_magic(magic: &[u8], name: &[u8; 6]) -> Option<u16> {
    match *magic.strip_prefix(name)?.first_chunk()? {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some(u16::from(tens - b'0') * 10 + u16::from(ones - b'0')),
        _ => None,
    }
}
