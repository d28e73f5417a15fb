//! Finds the data that Redis has left where this node starts, and decides which of it Redis would have loaded.
//!
//! § These files are only ever read, so that the operator can go back to Redis.
//!
//! § A new node that does not load these files must not serve in their place, or counters would begin again and locks
//! would be granted twice. Only with `replicaof` may it pass them over, since Redis too would replace them.

use std::path::{Path, PathBuf};

use kvorum_config::LoadedConfig;
use kvorum_control::files::is_backup;

pub struct RedisFiles {
    dump: Option<PathBuf>,
    /// The manifest of Redis 7 and later, or the single file of earlier releases.
    append_only: Option<PathBuf>,
    /// `None` without a redis.conf, unless a flag or a variable gives it.
    appendonly: Option<bool>,
}

impl RedisFiles {
    pub fn find(loaded: &LoadedConfig) -> Self {
        let config = &loaded.config;
        // Whoever names a data directory, and nothing of Redis's, does not mean a stray file in the working directory.
        let working = (config.appendonly.is_some() || !loaded.given.contains("data-dir")).then_some(Path::new("."));
        let places = config.dir.as_deref().or(working).into_iter().chain([config.data_dir.as_path()]);
        let paths = |name, default| {
            places
                .clone()
                .map(move |place| place.join(config.parameter(name).filter(|name| !name.is_empty()).unwrap_or(default)))
        };
        let mut append_only = paths("appenddirname", "appendonlydir").chain(paths("appendfilename", "appendonly.aof"));
        let manifest = format!("{}.manifest", config.parameter("appendfilename").unwrap_or("appendonly.aof"));
        Self {
            dump: paths("dbfilename", "dump.rdb").find(|path| path.symlink_metadata().is_ok()),
            append_only: append_only
                .find(|path| has_contents(path))
                .map(|path| if path.is_dir() { path.join(manifest) } else { path }),
            appendonly: config.appendonly,
        }
    }

    /// The file that a new lone node has to load. § A dump beside an append-only file may lack hours of writes, and an
    /// append-only file that was switched off may lack years. Only `appendonly` tells which is the case.
    pub fn into_newest(self) -> Result<Option<PathBuf>, String> {
        let Some(append_only) = self.append_only else { return Ok(self.dump) };
        let path = append_only.display();
        match self.appendonly {
            Some(true) => Ok(Some(append_only)),
            Some(false) => {
                tracing::warn!(%path, "as in Redis, the append-only file is not loaded, because appendonly is off");
                Ok(self.dump)
            }
            None => {
                let other = self.dump.map_or("start empty".to_owned(), |dump| format!("load {}", dump.display()));
                Err(format!(
                    "found Redis's append-only file, which is current only if Redis last ran with appendonly yes. Give \
                     --appendonly yes to load {path}, or --appendonly no to {other}, as Redis does by default"
                ))
            }
        }
    }

    /// For a node that is or was a member, and has probably saved a backup itself.
    pub fn without_backups(self) -> Self {
        Self { dump: self.dump.filter(|path| !is_backup(path)), ..self }
    }

    /// Why a new node that has peers or a source may not start beside these files.
    pub fn refusal(&self) -> Option<String> {
        let path = self.loadable().next()?;
        Some(format!("only a node without peers and without standby-of loads Redis's data. {}", advice(path)))
    }

    pub fn warn_of_skipping(&self) {
        let paths = self.dump.iter().chain(&self.append_only);
        let files: Vec<_> = paths.map(|path| holder_of(path).display().to_string()).collect();
        if !files.is_empty() {
            tracing::warn!(files = files.join(" "), "Redis's data is not loaded now; `kvorum import` loads it");
        }
    }

    /// The files that Redis may load, with the one that it prefers first.
    fn loadable(&self) -> impl Iterator<Item = &Path> {
        self.append_only.as_deref().filter(|_| self.appendonly != Some(false)).into_iter().chain(self.dump.as_deref())
    }
}

/// The file itself, or the directory that holds a manifest and its files.
pub fn holder_of(path: &Path) -> &Path {
    let is_manifest = path.extension().is_some_and(|extension| extension == "manifest");
    path.parent().filter(|_| is_manifest).unwrap_or(path)
}

fn advice(path: &Path) -> String {
    format!(
        "Move {} away and start the node. If you need its keys, load it with `kvorum import` before applications connect",
        holder_of(path).display()
    )
}

/// A directory that cannot be listed may have contents.
fn has_contents(path: &Path) -> bool {
    match path.read_dir() {
        Ok(mut entries) => entries.next().is_some(),
        Err(_) => path.metadata().is_ok_and(|found| found.is_dir() || found.len() > 0),
    }
}
