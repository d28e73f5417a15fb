//! A real Valkey or Redis as a child process, with nothing on disk.

use std::io::ErrorKind;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::{Connection, eventually, free_ports, skip};

/// The programs that `.ci/install` provides. Releases differ in their error texts, corner cases
/// and file formats, so a program of another release counts as not installed.
const RELEASES: [(&str, &str); 4] =
    [("valkey-server", "9.1"), ("redis-server-7.4", "7.4"), ("redis-server-8.8", "8.8"), ("redis-server", "7.0")];

pub struct Oracle {
    child: Child,
    port: u16,
    _directory: tempfile::TempDir,
}

/// A server with its major and minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Redis(u32, u32),
    Valkey(u32, u32),
}

impl Version {
    pub fn is_at_least_one_of(self, since: &[Self]) -> bool {
        since.iter().any(|oldest| self.is_at_least(*oldest))
    }

    pub fn is_at_least(self, oldest: Self) -> bool {
        match (self, oldest) {
            (Self::Redis(major, minor), Self::Redis(oldest_major, oldest_minor))
            | (Self::Valkey(major, minor), Self::Valkey(oldest_major, oldest_minor)) => {
                (major, minor) >= (oldest_major, oldest_minor)
            }
            (Self::Redis(..), Self::Valkey(..)) | (Self::Valkey(..), Self::Redis(..)) => false,
        }
    }
}

impl Oracle {
    /// The installed oracles, the main one first. Empty without the main one, since the others only fill its
    /// gaps. A main oracle that `KVORUM_ORACLE` names must exist, and may be of any release.
    pub fn start_all() -> Vec<Self> {
        let main = match std::env::var("KVORUM_ORACLE") {
            Ok(program) => Some(Self::start_program(&program, &[]).expect("KVORUM_ORACLE names a program")),
            Err(_) => Self::start_known("valkey-server", &[]),
        };
        let further =
            ["redis-server-7.4", "redis-server-8.8"].into_iter().filter_map(|name| Self::start_known(name, &[]));
        main.map_or_else(Vec::new, |main| [main].into_iter().chain(further).collect())
    }

    /// Starts a program of [`RELEASES`], or says that its tests are skipped.
    pub fn start_known(program: &str, flags: &[&str]) -> Option<Self> {
        let (_, release) = RELEASES.iter().find(|(name, _)| *name == program).expect("a listed program");
        // Asked before the start, because another release may refuse the flags or the files that they name.
        let printed = Command::new(program).arg("--version").output().map(|output| output.stdout).unwrap_or_default();
        if !String::from_utf8_lossy(&printed).contains(&format!(" v={release}.")) {
            skip(&format!("`{program}` in release {release}"));
            return None;
        }
        Self::start_program(program, flags)
    }

    /// The first of `oracles` that is at least one of the versions in `since`. If there is none, says that `subject` is
    /// skipped.
    pub fn first_since<'a>(oracles: &'a [Self], since: &[Version], subject: &str) -> Option<&'a Self> {
        let found = oracles.iter().find(|oracle| oracle.version().is_at_least_one_of(since));
        if found.is_none() {
            skip(&format!("one of {since:?}, for {subject}"));
        }
        found
    }

    /// `None` if the program is not installed.
    pub fn start_program(program: &str, flags: &[&str]) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a directory");
        let port = free_ports(1)[0];
        let spawned = Command::new(program)
            .args(["--port", &port.to_string(), "--save", "", "--bind", "127.0.0.1"])
            .args(flags)
            .current_dir(&directory)
            .stdout(Stdio::null())
            .spawn();
        let oracle = match spawned {
            Ok(child) => Self { child, port, _directory: directory },
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => panic!("{program}: {error}"),
        };
        eventually(Duration::from_secs(20), || format!("{program} accepts"), || Connection::open(port).is_ok());
        Some(oracle)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn version(&self) -> Version {
        let info = self.connect().call(&["INFO", "server"]).expect("answers").text();
        let field = |name: &str| {
            let mut numbers = info.lines().find_map(|line| line.strip_prefix(name))?.split('.').map(str::parse);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        };
        // Valkey also reports a `redis_version`.
        match (field("valkey_version:"), field("redis_version:")) {
            (Some((major, minor)), _) => Version::Valkey(major, minor),
            (None, Some((major, minor))) => Version::Redis(major, minor),
            (None, None) => panic!("no version in {info}"),
        }
    }

    pub fn connect(&self) -> Connection {
        Connection::open(self.port).expect("it accepts")
    }
}

impl Drop for Oracle {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
