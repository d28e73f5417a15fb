//! What init systems and start scripts expect of a server: `daemonize`, `pidfile` and `supervised`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};

use socket2::{Domain, SockAddr, Socket, Type};

use crate::daemon::logging::open_log_file;
use crate::{Config, Supervised};

/// In the environment of a node that runs in the background. Its standard output is a pipe to the waiting command.
const IN_BACKGROUND: &str = "_KVORUM_IN_BACKGROUND";
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// The running node as its supervisor sees it. Dropping it removes the pid file.
pub struct Service {
    pid_file: Option<PathBuf>,
    logfile: Option<PathBuf>,
    notifies: bool,
    has_reported: bool,
}

/// With `daemonize yes`, runs the node in a new process, and returns the exit status for this one once the node has
/// started or failed. `None` if this process is to run the node.
pub fn start_in_background(config: &Config, flags: &[String]) -> io::Result<Option<ExitCode>> {
    if is_in_background() {
        // Leaves the terminal's session. This fails, harmlessly, in a node that has restarted itself.
        let _ = rustix::process::setsid();
        return Ok(None);
    }
    // A supervisor would take the end of this process for the end of the node.
    if !config.daemonize || config.exit_with_parent || is_supervised(config) {
        return Ok(None);
    }
    let mut command = kvorum_runtime::platform::own_program()?;
    command.arg(if config.is_proxy { "proxy" } else { "server" });
    command.args(flags).env(IN_BACKGROUND, "1").stdin(Stdio::null()).stdout(Stdio::piped());
    let mut node = command.spawn()?;
    if node.stdout.take().expect("standard output was piped").read_exact(&mut [0]).is_ok() {
        return Ok(Some(ExitCode::SUCCESS));
    }
    // The node has printed its error to the standard error that both processes share.
    let code = node.wait()?.code().and_then(|code| u8::try_from(code).ok());
    Ok(Some(code.map_or(ExitCode::FAILURE, ExitCode::from)))
}

impl Service {
    /// Writes the pid file. § Call it with the data directory locked, so that a second start leaves the file alone.
    pub fn begin(config: &Config) -> Self {
        let pid_file = config.pidfile.clone().filter(|path| {
            let written = fs::write(path, pid_line());
            // Redis goes on too, and its stock file names a path that only root can write.
            written
                .inspect_err(|error| tracing::warn!(path = %path.display(), %error, "cannot write the pidfile"))
                .is_ok()
        });
        Self { pid_file, logfile: config.logfile.clone(), notifies: is_supervised(config), has_reported: false }
    }

    /// Tells systemd, or the command that waits for a background node, that the start has succeeded. Only the first
    /// call counts.
    pub fn report_started(&mut self) {
        if std::mem::replace(&mut self.has_reported, true) {
            return;
        }
        if self.notifies
            && let Err(error) = notify_systemd()
        {
            tracing::warn!(%error, "cannot tell systemd that the node has started");
        }
        if is_in_background()
            && let Err(error) = self.detach()
        {
            tracing::warn!(%error, "cannot detach from the terminal");
        }
    }

    /// Gives up the caller's standard streams, or a script that captures them would wait for the node to end.
    fn detach(&self) -> io::Result<()> {
        let nowhere = File::options().write(true).open("/dev/null")?;
        match self.logfile.as_deref().and_then(|path| open_log_file(path).ok()) {
            // For the message of a panic.
            Some(log) => rustix::stdio::dup2_stderr(log)?,
            None => {
                tracing::warn!("the node now runs in the background and discards its log; set logfile to keep it");
                rustix::stdio::dup2_stderr(&nowhere)?;
            }
        }
        // The waiting command may have been interrupted.
        let _ = io::stdout().write_all(b"\n");
        Ok(rustix::stdio::dup2_stdout(&nowhere)?)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Another server may have been given the same path since.
        let is_ours = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text == pid_line());
        if let Some(path) = self.pid_file.take().filter(is_ours) {
            let _ = fs::remove_file(path);
        }
    }
}

fn pid_line() -> String {
    format!("{}\n", std::process::id())
}

fn is_in_background() -> bool {
    std::env::var_os(IN_BACKGROUND).is_some()
}

fn is_supervised(config: &Config) -> bool {
    config.supervised != Supervised::No && std::env::var_os(NOTIFY_SOCKET).is_some_and(|path| !path.is_empty())
}

fn notify_systemd() -> io::Result<()> {
    let mut path = std::env::var_os(NOTIFY_SOCKET).unwrap_or_default().as_bytes().to_vec();
    // systemd writes the zero byte of an abstract address as `@`.
    if let Some(first @ b'@') = path.first_mut() {
        *first = 0;
    }
    let socket = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
    socket.send_to(b"READY=1", &SockAddr::unix(OsStr::from_bytes(&path))?).map(drop)
}
