//! CONFIG: Redis's names for what a node was started with, and for parameters that tools set and Kvorum merely
//! remembers.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_command::acl::UserFile;
use kvorum_command::{ConfigCommand, WireError};
use kvorum_config::{ConfigTable, Storage, Syntax};
use kvorum_control::files::{FlagRecord, PasswordHistory, forget_password, record_password, rewrite_settings};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::task;
use kvorum_topology::Topology;

use crate::commands::clients::{Failure, acl};
use crate::commands::context::CommandContext;
use crate::commands::info::{activity, lookups};
use crate::shared::Shared;
use crate::stats::Baseline;

pub async fn run(command: ConfigCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let shared = context.shared;
    match command {
        ConfigCommand::Get => {
            let topology = shared.local.control.replicas.topology();
            get(args, &shared.parameters, &topology, context.reply);
        }
        ConfigCommand::Set => {
            let result = match changes(args) {
                Ok(changes) => set(shared, &changes).await,
                Err(error) => return error.reply(context.reply),
            };
            match result {
                Ok(()) => context.reply.ok(),
                Err(text) => context.reply.error(&text),
            }
        }
        ConfigCommand::Resetstat => {
            if shared.config.is_proxy {
                Box::pin(activity::reset_of_cluster(shared)).await;
            }
            reset_statistics(shared);
            context.reply.ok();
        }
        ConfigCommand::Rewrite => match rewrite(shared.clone()).await {
            Ok(()) => context.reply.ok(),
            Err(Failure::Wire(error)) => error.reply(context.reply),
            Err(failure) => context.reply.error(&failure.to_string()),
        },
    }
}

/// § An unknown name gives an empty map, never an error, because clients probe for parameters. A cluster-wide parameter
/// shows the cluster's value, whatever this node was started with. A name is echoed as the client spelled it.
fn get(args: &Args<'_>, parameters: &ConfigTable, topology: &Topology, reply: &mut Reply) {
    let mut found: SortedMap<&'static str, (String, String)> = SortedMap::new();
    for pattern in args.iter().skip(2).map(String::from_utf8_lossy) {
        let is_name = !pattern.contains(['[', '*', '?']);
        for (name, value) in parameters.get(&pattern) {
            let shown = if is_name { pattern.to_string() } else { name.to_owned() };
            found.entry(name).or_insert((shown, value));
        }
    }
    let replicas = topology.settings().replicas;
    let groups = topology.groups_in_use().count();
    for (name, value) in [("replicas", replicas.to_string()), ("groups", groups.to_string())] {
        found.entry(name).and_modify(|(_, known)| *known = value);
    }
    // § This is the password of another server, to which this cluster's admins may have no access.
    for (_, (_, value)) in found.iter_mut().filter(|(name, _)| ["masterauth", "primaryauth"].contains(name)) {
        if !value.is_empty() {
            *value = "(redacted)".to_owned();
        }
    }
    reply.map(found.len());
    for (name, value) in found.into_values() {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

/// § All or nothing: every value is checked first, and the node's own parameters change only after the cluster-wide
/// ones have. The error is the whole reply.
async fn set(shared: &Arc<Shared>, changes: &[(&str, &str)]) -> Result<(), String> {
    for (name, value) in changes {
        let name = name.to_ascii_lowercase();
        if let Some(reason) = persistence_refusal(&name, &value.to_ascii_lowercase(), shared) {
            return Err(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"));
        }
    }
    let (cluster_wide, own) = shared.parameters.split(changes)?;
    let own: Vec<(String, String)> = own.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let shared = shared.clone();
    // In a task of its own, which finishes even if the client's connection is closed in between.
    let setting = task::spawn(async move {
        if let Some(name) = cluster_wide.keys().next().cloned() {
            let failed = |error| format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {error}");
            shared.local.control.settings.configure(cluster_wide).await.map_err(failed)?;
        }
        let password = own.iter().find(|(name, _)| name.eq_ignore_ascii_case("requirepass"));
        if let Some((_, password)) = password {
            acl::replace_default_password(&shared.access(), password).await.map_err(|failure| failure.to_string())?;
        }
        shared.parameters.set(&own.iter().map(|(name, value)| (&**name, &**value)).collect::<Vec<_>>())?;
        shared.tracker.trim();
        if password.is_some() {
            if shared.local.control.replicas.topology().nodes().len() > 1 {
                tracing::warn!("set requirepass on the other nodes too; each admits new nodes by its own value");
            }
            update_password_record(shared).await;
        }
        Ok(())
    });
    setting.await.unwrap_or_else(|_| Err("ERR CONFIG SET was interrupted because this node is stopping".to_owned()))
}

/// Why a request for more or other persistence cannot be met, with the way round. Both words are in lower case.
fn persistence_refusal(name: &str, value: &str, shared: &Shared) -> Option<&'static str> {
    let asks_for_disk = match (name, value) {
        ("appendonly", "yes") | ("storage", "disk") | ("shutdown-on-sigterm" | "shutdown-on-sigint", "save") => true,
        (_, _) => name == "save" && !value.is_empty(),
    };
    match (shared.local.control.replicas.topology().storage(), name) {
        (Storage::Memory, _) if asks_for_disk => Some(
            "this cluster's storage is memory, fixed at founding; found one on disk and copy the keys with `kvorum import`",
        ),
        (Storage::Disk, "save") if asks_for_disk => {
            Some("Kvorum supports only '', because every write is logged to disk already; for an RDB file, run BGSAVE")
        }
        (Storage::Disk, "appendfsync") if value != shared.config.appendfsync.to_string() => {
            Some("can't set immutable config; restart the nodes one by one with the new --appendfsync")
        }
        (Storage::Disk | Storage::Memory, _) => None,
    }
}

/// Names and values. A value that is not text is refused: what is left of a password after repair would be another one.
fn changes<'a>(args: &Args<'a>) -> Result<Vec<(&'a str, &'a str)>, WireError> {
    if !args.len().is_multiple_of(2) {
        return Err(WireError::Syntax);
    }
    let mut words = args.iter().skip(2);
    let mut changes = Vec::with_capacity(words.len() / 2);
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        let text = |word| str::from_utf8(word).map_err(|_| WireError::ConfigNotText(WireError::echo(name)));
        changes.push((text(name)?, text(value)?));
    }
    Ok(changes)
}

fn reset_statistics(shared: &Shared) {
    shared.stats.reset();
    kvorum_runtime::task::reset_longest_stretch();
    let counters: Vec<_> =
        shared.local.control.replicas.groups().iter().map(|group| group.keyspace().counters()).collect();
    let (hits, misses) = lookups(&shared.local);
    let (peer_read_bytes, peer_written_bytes) = shared.local.peer_bytes();
    shared.rates.reset(Baseline {
        expired: counters.iter().map(|counters| counters.expired).sum(),
        evicted: counters.iter().map(|counters| counters.evicted).sum(),
        expired_fields: shared
            .local
            .control
            .replicas
            .groups()
            .iter()
            .map(|group| group.keyspace().expired_field_count())
            .sum(),
        freed_objects: shared.local.control.replicas.groups().iter().map(|group| group.keyspace().freed_count()).sum(),
        hits,
        misses,
        peer_read_bytes,
        peer_written_bytes,
        accepted: shared.clients.accepted.load(Ordering::Relaxed),
        rejected: shared.clients.rejected.load(Ordering::Relaxed),
    });
}

/// Records in the data directory whether the node has a password now, before the client gets its reply. The new
/// password is in force even if this fails, so a failure is logged and the reply stays OK.
async fn update_password_record(shared: Arc<Shared>) {
    let updated = kvorum_raft::blocking(move || {
        let _one_at_a_time = shared.rewriting.lock();
        let config = &shared.config;
        let password = shared.parameters.tunables().requirepass.clone();
        let Some(password) = password else { return forget_password(&config.data_dir) };
        record_password(&config.data_dir)?;
        PasswordHistory::update(&config.data_dir, &config.requirepass, |history| history.note_set(&password))
    });
    if let Err(error) = updated.await.flatten() {
        tracing::error!(%error, "cannot record whether this node has a password; repeat CONFIG SET requirepass");
    }
}

/// § A redis.conf gets the current users, as in Redis. An old line would bring a withdrawn password back when the file
/// is next loaded.
async fn rewrite(shared: Arc<Shared>) -> Result<(), Failure> {
    let path = shared.config_file.clone().ok_or(WireError::NoConfigFile)?;
    // The record of this start's flags is written first.
    shared.local.control.settings.wait_for_flags().await.map_err(rewrite_error)?;
    let config = &shared.config;
    let topology = shared.local.control.replicas.newest_topology();
    let writer = shared.clone();
    let has_users = topology.users().version() > 0;
    if config.syntax == Syntax::Redis && config.aclfile.is_none() && has_users {
        let write = move |users: UserFile| {
            let (lines, record) = users.into_directives(&writer.config)?;
            write_file(&writer, &path, Some(&lines)).map_err(rewrite_error)?;
            Ok(record)
        };
        acl::save_with(&shared.access(), write).await
    } else {
        kvorum_raft::blocking(move || write_file(&writer, &path, None)).await.flatten().map_err(rewrite_error)
    }
}

/// One rewrite at a time, since all use one temporary file. Blocks.
fn write_file(shared: &Shared, path: &Path, users: Option<&[u8]>) -> std::io::Result<()> {
    let _one_at_a_time = shared.rewriting.lock();
    let config = &shared.config;
    let password = shared.parameters.tunables().requirepass.clone().unwrap_or_default();
    let written = rewrite_settings(&shared.parameters, path, users)?;
    FlagRecord::note_rewrite(&config.data_dir, written)?;
    // § Otherwise the next start would take its unchanged password for a new one, and bring it back.
    if config.overrides_password {
        return Ok(());
    }
    PasswordHistory::update(&config.data_dir, &password, |history| history.note_configured(&password))
}

fn rewrite_error(error: impl std::fmt::Display) -> Failure {
    WireError::ConfigRewrite(error.to_string()).into()
}

#[cfg(test)]
mod tests {
    use kvorum_config::Config;
    use kvorum_protocol::{OwnedArgs, Protocol};

    use super::*;
    use crate::commands::fixture::args;

    fn answer(run: fn(&Args<'_>, &ConfigTable, &mut Reply), table: &ConfigTable, words: &[&[u8]]) -> String {
        let mut reply = Reply::new(Protocol::Resp3);
        let words: OwnedArgs = args(words);
        run(&words.args(), table, &mut reply);
        String::from_utf8_lossy(reply.buffer()).into_owned()
    }

    fn get_of_two(words: &Args<'_>, table: &ConfigTable, reply: &mut Reply) {
        get(words, table, &kvorum_topology::fixture_topology(2, 5, 2), reply);
    }

    fn set(words: &Args<'_>, table: &ConfigTable, reply: &mut Reply) {
        match changes(words).map(|changes| table.split(&changes).and_then(|(_, own)| table.set(&own))) {
            Ok(Ok(())) => reply.ok(),
            Ok(Err(text)) => reply.error(&text),
            Err(error) => error.reply(reply),
        }
    }

    #[test]
    fn get_answers_each_match_once_and_nothing_for_an_unknown_name() {
        let table = ConfigTable::new(&Config::default());
        let one = answer(get_of_two, &table, &[b"config", b"get", b"maxmemory", b"no-such", b"MAXMEMORY"]);
        assert_eq!(one, "%1\r\n$9\r\nmaxmemory\r\n$1\r\n0\r\n");
        let as_asked = answer(get_of_two, &table, &[b"config", b"get", b"MaxMemory", b"TIMEOU?", b"maxmemory"]);
        assert_eq!(as_asked, "%2\r\n$9\r\nMaxMemory\r\n$1\r\n0\r\n$7\r\ntimeout\r\n$1\r\n0\r\n");
        assert_eq!(answer(get_of_two, &table, &[b"config", b"get", b"no-such"]), "%0\r\n");
        let of_cluster = answer(get_of_two, &table, &[b"config", b"get", b"replicas", b"groups"]);
        assert_eq!(of_cluster, "%2\r\n$6\r\ngroups\r\n$1\r\n5\r\n$8\r\nreplicas\r\n$1\r\n2\r\n");
    }

    #[test]
    fn set_is_all_or_nothing_and_refuses_in_redis_words() {
        let table = ConfigTable::new(&Config::default());
        let set_words: &[&[u8]] = &[b"config", b"set", b"timeout", b"7", b"maxclients", b"20"];
        assert_eq!(answer(set, &table, set_words), "+OK\r\n");
        assert_eq!((table.tunables().timeout_s, table.tunables().maxclients), (7, 20));
        for (words, expected) in [
            (&[&b"config"[..], b"set", b"timeout", b"1", b"save"][..], "-ERR syntax error\r\n"),
            (
                &[b"config", b"set", b"timeout", b"1", b"no-such", b"1"],
                "-ERR Unknown option or number of arguments for CONFIG SET - 'no-such'\r\n",
            ),
            (
                &[b"config", b"set", b"timeout", b"1", b"timeout", b"2"],
                "-ERR CONFIG SET failed (possibly related to argument 'timeout') - duplicate parameter\r\n",
            ),
            (
                &[b"config", b"set", b"requirepass", b"\xff"],
                "-ERR CONFIG SET failed (possibly related to argument 'requirepass') - argument must be UTF-8\r\n",
            ),
        ] {
            assert_eq!(answer(set, &table, words), expected);
        }
        assert_eq!(table.tunables().timeout_s, 7);
    }
}
