//! The slow log: the last commands that took long, newest first (SLOWLOG GET).
//!
//! The time counted is what this node spent on the command, not what its group took to commit it: as in Redis, waiting
//! is not work. Arguments are cut as Redis cuts them.

use std::collections::VecDeque;
use std::net::SocketAddr;

use kvorum_command::{AclCommand, NodeCommand, table};
use kvorum_protocol::Args;
use kvorum_runtime::clock::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Arguments kept per command, and bytes kept per argument; Redis's numbers.
const ARG_COUNT_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;
/// The parameters whose values nobody is shown.
const SECRETS: [&[u8]; 9] = [
    b"requirepass",
    b"standby-of",
    b"sentinel-password",
    b"masterauth",
    b"masteruser",
    b"primaryauth",
    b"primaryuser",
    b"tls-key-file-pass",
    b"tls-client-key-file-pass",
];
/// § The most memory of the log, whatever `slowlog-max-len` says, and the same as a part of the node's limit.
const BYTES_MAX: u64 = 32 << 20;
const LIMIT_PART: u64 = 64;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SlowEntry {
    pub id: u64,
    pub at: Timestamp,
    pub usec: u64,
    pub args: Vec<Box<[u8]>>,
    pub addr: SocketAddr,
    pub name: Box<[u8]>,
}

/// The newest entries of one log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SlowPage {
    pub entries: Vec<SlowEntry>,
    /// How many entries the log has.
    pub len: usize,
}

#[derive(Debug)]
pub struct SlowLog(Mutex<Ring>);

#[derive(Debug, Default)]
struct Ring {
    entries: VecDeque<SlowEntry>,
    next_id: u64,
    bytes: usize,
    bytes_max: usize,
}

/// One command that was slow.
#[derive(Debug)]
pub struct SlowCommand<'a> {
    pub args: Args<'a>,
    pub usec: u64,
    pub addr: SocketAddr,
    pub name: Box<[u8]>,
}

impl SlowEntry {
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.name.len()
            + self.args.iter().map(|word| size_of::<Box<[u8]>>() + word.len()).sum::<usize>()
    }
}

impl SlowLog {
    pub fn new(limit_bytes: u64) -> Self {
        Self(Mutex::new(Ring { bytes_max: BYTES_MAX.min(limit_bytes / LIMIT_PART) as usize, ..Ring::default() }))
    }

    pub fn push(&self, command: SlowCommand<'_>, entry_count_max: usize) {
        let mut ring = self.0.lock();
        let id = ring.next_id;
        ring.next_id += 1;
        ring.entries.push_front(SlowEntry {
            id,
            at: Timestamp::wall_now(),
            usec: command.usec,
            args: cut(&command.args),
            addr: command.addr,
            name: command.name,
        });
        ring.bytes += ring.entries[0].bytes();
        while ring.entries.len() > entry_count_max || ring.bytes > ring.bytes_max {
            ring.bytes -= ring.entries.pop_back().expect("an empty log is within both limits").bytes();
        }
    }

    /// The newest `count` entries, or as many as fit into `bytes_max`.
    pub fn newest(&self, count: usize, bytes_max: usize) -> SlowPage {
        let ring = self.0.lock();
        let mut bytes = 0;
        let fits = |entry: &&SlowEntry| {
            bytes += entry.bytes();
            bytes <= bytes_max
        };
        let entries = ring.entries.iter().take(count).take_while(fits).cloned().collect();
        SlowPage { entries, len: ring.entries.len() }
    }

    pub fn len(&self) -> usize {
        self.0.lock().entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn reset(&self) {
        let mut ring = self.0.lock();
        ring.entries = VecDeque::new();
        ring.bytes = 0;
    }
}

fn cut(args: &Args<'_>) -> Vec<Box<[u8]>> {
    let kept = if args.len() > ARG_COUNT_MAX { ARG_COUNT_MAX - 1 } else { args.len() };
    let cut_or_hidden = |(index, word)| if is_secret(args, index) { (*b"(redacted)").into() } else { cut_word(word) };
    let mut words: Vec<Box<[u8]>> = args.iter().take(kept).enumerate().map(cut_or_hidden).collect();
    if kept < args.len() {
        words.push(format!("... ({} more arguments)", args.len() - kept).into_bytes().into());
    }
    words
}

/// Passwords are not shown, as in Redis.
pub fn is_secret(args: &Args<'_>, index: usize) -> bool {
    let Some(row) = args.get(0).and_then(table::lookup) else { return false };
    let row = args.get(1).and_then(|word| table::subcommand(row, word)).unwrap_or(row);
    let follows = |distance: usize, option: &[u8]| args[index - distance].eq_ignore_ascii_case(option);
    match row.node_command() {
        Some(NodeCommand::Auth) => index > 0,
        Some(NodeCommand::Acl(AclCommand::Setuser | AclCommand::Getuser | AclCommand::Deluser)) => index > 1,
        Some(NodeCommand::Acl(AclCommand::Dryrun)) => index > 3,
        Some(NodeCommand::Hello) => index > 2 && (follows(1, b"auth") || follows(2, b"auth")),
        Some(NodeCommand::Migrate) => {
            index > 5 && (follows(1, b"auth") || follows(1, b"auth2") || follows(2, b"auth2"))
        }
        Some(NodeCommand::Replicaof) => index > 2,
        Some(NodeCommand::Standby) => index > 1,
        Some(NodeCommand::Config(_)) => index > 2 && SECRETS.iter().any(|secret| follows(1, secret)),
        Some(_) | None => false,
    }
}

fn cut_word(word: &[u8]) -> Box<[u8]> {
    if word.len() <= ARG_BYTES_MAX {
        return word.into();
    }
    let mut kept = word[..ARG_BYTES_MAX].to_vec();
    kept.extend_from_slice(format!("... ({} more bytes)", word.len() - ARG_BYTES_MAX).as_bytes());
    kept.into()
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn push(log: &SlowLog, words: &[&[u8]], count_max: usize) {
        let words = OwnedArgs::from_words(words);
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        log.push(SlowCommand { args: words.args(), usec: 5, addr, name: Box::default() }, count_max);
    }

    #[test]
    fn the_newest_entries_are_kept_and_ids_go_on() {
        let log = SlowLog::new(u64::MAX);
        for _ in 0..3 {
            push(&log, &[b"GET", b"k"], 2);
        }
        assert_eq!(log.newest(10, usize::MAX).entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), [2, 1]);
        log.reset();
        assert!(log.is_empty());
    }

    #[test]
    fn long_commands_are_cut_as_redis_cuts_them() {
        let log = SlowLog::new(u64::MAX);
        let words = vec![&b"x"[..]; 40];
        push(&log, &words, 8);
        let entry = &log.newest(1, usize::MAX).entries[0];
        assert_eq!(entry.args.len(), 32);
        assert_eq!(&entry.args[31][..], b"... (9 more arguments)");
        push(&log, &[b"SET", &[b'v'; 200]], 8);
        assert!(log.newest(1, usize::MAX).entries[0].args[1].ends_with(b"... (72 more bytes)"));
    }

    #[test]
    fn passwords_are_not_kept() {
        let log = SlowLog::new(u64::MAX);
        let hidden: [(&[&[u8]], usize); 7] = [
            (&[b"AUTH", b"secret"], 1),
            (&[b"auth", b"default", b"secret"], 2),
            (&[b"HELLO", b"3", b"AUTH", b"default", b"secret", b"SETNAME", b"n"], 4),
            (&[b"CONFIG", b"SET", b"maxclients", b"9", b"requirepass", b"secret"], 5),
            (&[b"CONFIG", b"SET", b"masteruser", b"secret"], 3),
            (&[b"MIGRATE", b"h", b"1", b"k", b"0", b"9", b"AUTH", b"secret"], 7),
            (&[b"migrate", b"h", b"1", b"k", b"0", b"9", b"copy", b"auth2", b"secret", b"secret"], 9),
        ];
        for (words, secret) in hidden {
            push(&log, words, 10);
            let newest = log.newest(1, usize::MAX).entries.remove(0);
            assert_eq!(&*newest.args[secret], b"(redacted)");
            assert!(!newest.args.iter().any(|word| &**word == b"secret"));
        }
        push(&log, &[b"SET", b"auth", b"secret"], 10);
        assert_eq!(&*log.newest(1, usize::MAX).entries[0].args[2], b"secret");
    }
}
