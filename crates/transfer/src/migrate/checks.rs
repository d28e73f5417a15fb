//! Finds the obstacles to a migration that show before anything is copied. Nothing here changes either side.
//!
//! The types of the keys show only in the source's snapshot, which the cluster checks before it loads a key.

use indicatif::HumanBytes;
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::Frame;

use super::error::MigrateError;
use super::sides::Info;
use crate::client::say;
use crate::client::{ClientError, Connection};
use crate::error::keys;
use crate::follow::{LinkError, check_kind};
use crate::survey::databases;

/// A busy source fills a smaller backlog during one failover of the cluster.
const BACKLOG_BYTES_ADVISED: u64 = 64 << 20;
/// Valkey reports a `redis_version` too.
const NEWEST_TRIED: [(&str, &str, [u32; 2]); 2] =
    [("Valkey", "valkey_version", [9, 1]), ("Redis", "redis_version", [8, 8])];
/// Redis applies these settings to new time series, but replicates only the commands.
const SERIES_DEFAULTS: [(&str, &str); 5] = [
    ("ts-compaction-policy", ""),
    ("ts-duplicate-policy", "block"),
    ("ts-retention-policy", "0"),
    ("ts-ignore-max-time-diff", "0"),
    ("ts-ignore-max-val-diff", "0.000000"),
];

/// Checks that the cluster can follow the source. It takes a connection of its own, because a server that only imitates
/// Redis may answer the probe of PSYNC with a snapshot.
pub fn check_source(mut source: Connection, info: &Info) -> Result<(), MigrateError> {
    if !info.is_cluster() {
        check_kind(&mut source)?;
    }
    let version = info.field("redis_version").ok_or(MigrateError::Info("redis_version"))?;
    let is_before = |release: [u32; 2]| release_of(version).lt(release);
    if is_before([6, 2]) {
        return Err(MigrateError::Old);
    } else if info.field("role").ok_or(MigrateError::Info("role"))? != "master" {
        let [host, port] = ["master_host", "master_port"].map(|name| info.field(name).unwrap_or("?").escape_debug());
        return Err(MigrateError::Replica(format!("{host}:{port}")));
    } else if let Some(database) = databases(&mut source)?.into_iter().find(|number| *number >= DATABASE_COUNT as u64) {
        return Err(MigrateError::Database(database));
    }
    // Redis 6.2 forks even for a malformed offset, so there the probe shows only whether the command exists.
    let probe: &[&[u8]] = if is_before([7, 0]) { &[b"PSYNC"] } else { &[b"PSYNC", b"?", b"probe"] };
    if let Some(refusal) = refusal_of(&mut source, probe) {
        return Err(LinkError::Psync(refusal).into());
    }
    say(&format!("{} has {} in {}.", source.address, keys(info.key_count()), HumanBytes(info.number("used_memory")?)));
    newer_release(info).iter().for_each(|warning| say(warning));
    if info.number("repl_backlog_size")? < BACKLOG_BYTES_ADVISED {
        say("Its repl-backlog-size is below 64mb, so a short break in the link may start the copy anew.");
    }
    for (name, default) in SERIES_DEFAULTS {
        if setting(&mut source, name)?.is_some_and(|value| !value.eq_ignore_ascii_case(default)) {
            say(&format!("Its {name} is not the default. Time series that are created from now on will lack it here."));
        }
    }
    Ok(())
}

fn release_of(version: &str) -> impl Iterator<Item = u32> {
    version.split('.').take(2).map(|number| number.parse().unwrap_or(0))
}

fn newer_release(info: &Info) -> Option<String> {
    let (name, version, [major, minor]) =
        NEWEST_TRIED.into_iter().find_map(|(name, field, tried)| Some((name, info.field(field)?, tried)))?;
    release_of(version).gt([major, minor]).then(|| {
        format!(
            "It is newer than {name} {major}.{minor}, and may have writes that Kvorum lacks. Those stop the migration."
        )
    })
}

/// Checks that the source can be made to refuse writes, and will stay so.
pub fn check_cut_over(source: &mut Connection) -> Result<(), MigrateError> {
    if is_watched(source)? {
        return Err(MigrateError::Sentinels);
    } else if setting(source, "replica-read-only")?.is_some_and(|value| value == "no") {
        return Err(MigrateError::Writable);
    }
    let probes: [(&str, [&[u8]; 3]); 2] =
        [("REPLICAOF", [b"REPLICAOF", b"probe", b"probe"]), ("CLIENT PAUSE", [b"CLIENT", b"PAUSE", b"probe"])];
    probes.into_iter().try_for_each(|(command, probe)| {
        refusal_of(source, &probe).map_or(Ok(()), |refusal| Err(MigrateError::Forbidden { command, refusal }))
    })
}

/// Whether Sentinels watch the source.
pub fn is_watched(source: &mut Connection) -> Result<bool, ClientError> {
    let reply = source.try_call(&[b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"])?;
    Ok(matches!(reply, Some(Frame::Array(reply)) if matches!(reply[..], [_, Frame::Integer(1..)])))
}

/// `None` if the source lacks the setting or refuses CONFIG GET.
pub fn setting(source: &mut Connection, name: &str) -> Result<Option<String>, ClientError> {
    Ok(source.try_call(&[b"CONFIG", b"GET", name.as_bytes()])?.and_then(setting_value))
}

/// The value in a reply to CONFIG GET for one name.
pub fn setting_value(reply: Frame) -> Option<String> {
    let Frame::Array(mut pair) = reply else { return None };
    let Frame::Bulk(value) = pair.pop()? else { return None };
    String::from_utf8(value).ok()
}

/// Sends a command with malformed arguments, which has no effect. Returns the error if the command itself is forbidden
/// or hidden.
pub fn refusal_of(source: &mut Connection, probe: &[&[u8]]) -> Option<ClientError> {
    let is_refusal = |message: &str| message.starts_with("NOPERM") || message.starts_with("ERR unknown");
    let Err(ClientError::Refused { message, .. }) = source.call(probe) else { return None };
    // Redis repeats the arguments, which would only confuse.
    is_refusal(&message).then(|| source.refused(message.split(", with args").next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_beyond_those_tried_gets_a_warning() {
        for (info, is_newer) in [
            ("redis_version:8.8.3", false),
            ("redis_version:8.10.0", true),
            ("redis_version:7.2.4\nvalkey_version:9.1.9", false),
            ("redis_version:7.2.4\nvalkey_version:9.2.0", true),
        ] {
            assert_eq!(newer_release(&Info(info.to_owned())).is_some(), is_newer, "{info}");
        }
    }
}
