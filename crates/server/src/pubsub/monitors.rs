//! MONITOR: this node's monitors, and the lines that they get. Monitors on peers in plain mode get the lines too.
//!
//! ```text
//! +1700000000.000123 [0 127.0.0.1:50000] "set" "key" "a\r\n"
//! ```

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_command::Flag;
use kvorum_config::ConfigTable;
use kvorum_protocol::Args;
use parking_lot::RwLock;

use crate::clients::{Client, Push};
use crate::pubsub::feeds::RemoteListeners;
use crate::stats::is_secret;

/// A line shows about so many bytes of a command's arguments, and says how much is left out.
const SHOWN_BYTES_MAX: usize = 1 << 20;

/// Who has run a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Client(SocketAddr),
    Lua,
}

#[derive(Debug)]
pub struct Monitors {
    has_clients: AtomicBool,
    remote: Arc<RemoteListeners>,
    clients: RwLock<Vec<Arc<Client>>>,
    parameters: Arc<ConfigTable>,
}

impl Monitors {
    pub fn new(parameters: Arc<ConfigTable>, remote: Arc<RemoteListeners>) -> Self {
        Self { has_clients: AtomicBool::new(false), remote, clients: RwLock::default(), parameters }
    }

    /// Whether this node's commands have to be shown.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.has_clients() || self.remote.has_monitors()
    }

    #[inline]
    pub fn has_clients(&self) -> bool {
        self.has_clients.load(Ordering::Relaxed)
    }

    pub fn add(&self, client: &Arc<Client>) {
        let mut clients = self.clients.write();
        clients.push(client.clone());
        client.set_monitor(true);
        self.has_clients.store(true, Ordering::Relaxed);
    }

    /// No line is posted to the client after this returns.
    pub fn remove(&self, client: &Client) {
        if client.is_monitor() {
            let mut clients = self.clients.write();
            clients.retain(|other| other.id != client.id);
            client.set_monitor(false);
            self.has_clients.store(!clients.is_empty(), Ordering::Relaxed);
        }
    }

    /// Shows a command to all monitors, unless it is an administrative one: those can carry secrets.
    pub fn feed(&self, source: Source, database: u8, args: &Args<'_>) {
        let is_shown = |row: &kvorum_command::Row| !row.has(Flag::Admin) && !row.has(Flag::SkipMonitor);
        if self.is_in_use() && kvorum_command::table::resolve(args).is_ok_and(is_shown) {
            self.show(source, database, args);
        }
    }

    /// Shows any command. The commands that run scripts skip [`Self::feed`], so as to come before those that they call.
    pub fn show(&self, source: Source, database: u8, args: &Args<'_>) {
        if !self.is_in_use() {
            return;
        }
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
        let mut line = format!("+{}.{:06} [{database} ", now.tv_sec, now.tv_nsec / 1000).into_bytes();
        match source {
            Source::Client(address) => write!(line, "{address}]").expect("writing to a Vec cannot fail"),
            Source::Lua => line.extend_from_slice(b"lua]"),
        }
        append_words(args, &mut line);
        line.extend_from_slice(b"\r\n");
        self.show_here(&line);
        self.remote.show(&line);
    }

    /// Posts a finished line to this node's monitors.
    pub fn show_here(&self, line: &[u8]) {
        let mut push = Push::new(&self.parameters, |reply| reply.append_raw(line));
        self.clients.read().iter().for_each(|client| client.push_to_listener(&mut push));
    }
}

fn append_words(args: &Args<'_>, line: &mut Vec<u8>) {
    let mut available = SHOWN_BYTES_MAX;
    for (index, word) in args.iter().enumerate() {
        line.extend_from_slice(b" \"");
        if available == 0 {
            write!(line, "... ({} more arguments)\"", args.len() - index).expect("writing to a Vec cannot fail");
            return;
        }
        let word = if is_secret(args, index) { b"(redacted)" } else { word };
        let (shown, rest) = word.split_at(word.len().min(available));
        shown.iter().for_each(|byte| append_escaped(*byte, line));
        if !rest.is_empty() {
            write!(line, "... ({} more bytes)", rest.len()).expect("writing to a Vec cannot fail");
        }
        line.push(b'"');
        available = available.saturating_sub(word.len() + 1);
    }
}

fn append_escaped(byte: u8, line: &mut Vec<u8>) {
    match byte {
        0x07 => line.extend_from_slice(b"\\a"),
        0x08 => line.extend_from_slice(b"\\b"),
        b'\'' => line.push(byte),
        _ => line.extend(byte.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn shown(words: &[&[u8]]) -> String {
        let mut line = Vec::new();
        append_words(&OwnedArgs::from_words(words).args(), &mut line);
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn words_are_quoted_and_escaped_as_in_redis() {
        let line = shown(&[b"echo", b"a '\0\n\r\t\x07\x08\x7f\xff\"\\", b""]);
        assert_eq!(line, r#" "echo" "a '\x00\n\r\t\a\b\x7f\xff\"\\" """#);
    }

    #[test]
    fn a_large_command_is_cut_and_says_so() {
        let line = shown(&[b"set", &vec![b'k'; SHOWN_BYTES_MAX + 6], b"value", b"nx"]);
        assert!(line.ends_with(r#"kk... (10 more bytes)" "... (2 more arguments)""#));
        assert!(line.len() < SHOWN_BYTES_MAX + 100);
    }
}
