//! Finds out what kind of server a source is, and which databases it has.
//!
//! INFO tells both, but hosted services and ACL rules forbid it or leave sections out. § What INFO does not say is
//! asked in another way, and never assumed: a wrong guess would leave keys behind.

use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::Frame;

use crate::client::{ClientError, Connection, progress};

/// How many databases are tried with SELECT.
const PROBED_COUNT_MAX: u64 = 1 << 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SourceKind {
    Kvorum,
    Cluster,
    Standalone,
    /// A replica without a link to its primary.
    Detached,
    Sentinel(Sentinel),
}

/// The address of a Sentinel was given as a source. It holds the name and address of each primary that it watches.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the source is a Sentinel, which has no keys; name the primary instead ({})", .0.join(", "))]
pub struct Sentinel(Vec<String>);

pub fn source_kind(connection: &mut Connection) -> Result<SourceKind, ClientError> {
    let info = optional_text(connection, &[b"INFO"])?;
    let has_line = |start: &str| info.lines().any(|line| line.starts_with(start));
    Ok(if has_line("kvorum_version:") {
        SourceKind::Kvorum
    } else if has_line("sentinel_masters:") {
        SourceKind::Sentinel(Sentinel(info.lines().filter_map(watched_primary).collect()))
    } else if has_line("cluster_enabled:1") || (!has_line("cluster_enabled:") && is_cluster(connection)?) {
        SourceKind::Cluster
    } else if has_line("master_link_status:down") || (!has_line("role:") && is_detached(connection)?) {
        SourceKind::Detached
    } else {
        SourceKind::Standalone
    })
}

/// Whether this node of a cluster takes part in a move of slots.
pub fn is_moving_slots(connection: &mut Connection) -> Result<bool, ClientError> {
    let nodes = connection.request(&["CLUSTER", "NODES"])?;
    let is_active = |line: &str| {
        let figure = line.strip_prefix("cluster_slot_migration_active_").and_then(|rest| rest.split_once(':'));
        matches!(figure, Some(("tasks" | "trim_running", count)) if count != "0")
    };
    Ok(nodes.contains("->-")
        || nodes.contains("-<-")
        || optional_text(connection, &[b"CLUSTER", b"INFO"])?.lines().any(is_active)
        || has_running_migration(connection)?)
}

/// Valkey lists its atomic moves, the finished ones too.
fn has_running_migration(connection: &mut Connection) -> Result<bool, ClientError> {
    let Some(Frame::Array(jobs)) = connection.try_call(&[b"CLUSTER", b"GETSLOTMIGRATIONS"])? else { return Ok(false) };
    let is_running = |field: &[Frame; 2]| {
        field[0] == bulk("state") && !["success", "failed", "cancelled"].map(bulk).contains(&field[1])
    };
    Ok(jobs.iter().any(|job| matches!(job, Frame::Array(fields) if fields.as_chunks().0.iter().any(is_running))))
}

/// The databases that may have keys.
pub fn databases(connection: &mut Connection) -> Result<Vec<u64>, ClientError> {
    let info = optional_text(connection, &[b"INFO", b"keyspace"])?;
    let listed = info.lines().filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse().ok());
    let listed: Vec<u64> = listed.collect();
    if listed.is_empty() { probe_databases(connection) } else { Ok(listed) }
}

/// Reads a line of a Sentinel's INFO, such as `master0:name=shop,status=ok,address=10.0.0.1:6379,slaves=2`.
fn watched_primary(line: &str) -> Option<String> {
    let fields = line.strip_prefix("master")?.split_once(':')?.1;
    let field = |name| fields.split(',').find_map(|field| field.strip_prefix(name)).map(str::escape_debug);
    Some(format!("{} is at {}", field("name=")?, field("address=")?))
}

fn probe_databases(connection: &mut Connection) -> Result<Vec<u64>, ClientError> {
    let mut found = vec![0];
    let mut forbidden = Vec::new();
    // Some proxies accept every number and stay in their only database.
    if connection.select(i32::MAX.unsigned_abs().into()).is_ok() {
        return Ok(found);
    }
    for database in 1..PROBED_COUNT_MAX {
        match connection.select(database) {
            Ok(()) => found.push(database),
            Err(ClientError::Refused { message, .. }) => {
                let is_absent = message.contains("DB index") || message.contains("cluster mode");
                if is_absent || database >= DATABASE_COUNT as u64 {
                    break;
                }
                forbidden.push(database.to_string());
            }
            Err(error) => return Err(error),
        }
    }
    if !forbidden.is_empty() {
        let address = &connection.address;
        let numbers = forbidden.join(", ");
        progress::say(&format!("{address} refuses SELECT, so these databases are not copied: {numbers}."));
    }
    Ok(found)
}

/// No ACL rule forbids HELLO, but Redis 5 and some proxies lack it.
fn is_cluster(connection: &mut Connection) -> Result<bool, ClientError> {
    if let Some(Frame::Array(fields)) = connection.try_call(&[b"HELLO", b"2"])? {
        return Ok(fields.chunks(2).any(|field| field == [bulk("mode"), bulk("cluster")]));
    }
    Ok(matches!(connection.try_call(&[b"CLUSTER", b"SLOTS"])?, Some(Frame::Array(_))))
}

fn is_detached(connection: &mut Connection) -> Result<bool, ClientError> {
    let Some(Frame::Array(role)) = connection.try_call(&[b"ROLE"])? else { return Ok(false) };
    Ok(matches!(&role[..], [name, _, _, state, ..] if *name == bulk("slave") && *state != bulk("connected")))
}

/// Empty if the command is refused.
fn optional_text(connection: &mut Connection, words: &[&[u8]]) -> Result<String, ClientError> {
    let Some(Frame::Bulk(text)) = connection.try_call(words)? else { return Ok(String::new()) };
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.into())
}
