//! Keyspace notifications: both servers must publish the same events, in the same order, for the same commands.

use crate::harness::oracle::Version::{self, Redis, Valkey};
use crate::harness::random_commands::reply::{Reply, show};
use crate::harness::random_commands::template::Request;
use crate::harness::{Connection, skip};

/// Older oracles name or order some events differently.
const SINCE: &[Version] = &[Redis(7, 4), Valkey(9, 0)];
/// The request whose message follows the last event of a pipeline.
pub const END: [&str; 3] = ["PUBLISH", "__keyevent@0__:end", ""];

/// A connection to Kvorum and a connection to the oracle, subscribed to all events.
pub struct Subscribers {
    connections: [Connection; 2],
    oracle: Version,
}

impl Subscribers {
    /// `None` if the oracle is too old.
    pub fn start(mut connections: [Connection; 2], oracle: Version) -> Option<Self> {
        if !SINCE.iter().any(|oldest| oracle.is_at_least(*oldest)) {
            skip(&format!("one of {SINCE:?} instead of {oracle:?}, to compare events"));
            return None;
        }
        for connection in &mut connections {
            let flags = ["CONFIG", "SET", "notify-keyspace-events", "Eg$lshztn"];
            assert_eq!(connection.call(&flags).expect("answers").text(), "OK");
            connection.call(&["PSUBSCRIBE", "__keyevent@0__:*"]).expect("answers");
        }
        Some(Self { connections, oracle })
    }

    /// Each server's events up to [`END`], without those on the keys of disputed requests.
    pub fn receive(&mut self, requests: &[Request]) -> [Vec<String>; 2] {
        let disputed: Vec<_> = requests.iter().filter(|request| is_disputed(request, self.oracle)).flatten().collect();
        self.connections.each_mut().map(|connection| {
            let mut events = Vec::new();
            loop {
                let message = Reply::read(connection.reader());
                let [_, _, channel, key] = &message.items[..] else { panic!("not a message: {message}") };
                if channel.text == END[1].as_bytes() {
                    return events;
                }
                if !disputed.contains(&&key.text) {
                    let name = channel.text.rsplit(|byte| *byte == b':').next().unwrap_or_default();
                    events.push(format!("{} {}", name.escape_ascii(), show(&key.text)));
                }
            }
        })
    }
}

/// Whether this oracle publishes other events for the request than Kvorum means to. Kvorum follows Redis 7.4.
fn is_disputed(request: &Request, oracle: Version) -> bool {
    let is_past = |word: &Vec<u8>| matches!(&word[..], b"-1" | b"0" | b"1");
    let has_past_option =
        request.windows(2).any(|pair| pair[0].to_ascii_lowercase().ends_with(b"xat") && is_past(&pair[1]));
    let is_past_expire = request[0].windows(6).any(|part| part == b"EXPIRE") && request.get(2).is_some_and(is_past);
    match (&request[0][..], oracle) {
        // Redis publishes `expire` ahead of `set`.
        (b"MSETEX", Redis(..)) => true,
        (b"SET" | b"HSETEX", Redis(8.., _)) => has_past_option,
        (_, Redis(..)) => false,
        // Valkey publishes `expired` and `hexpired` where Redis has `del` and `hdel`.
        (_, Valkey(..)) => {
            has_past_option
                || is_past_expire
                || request[0] == b"RESTORE" && request.get(2).is_some_and(|ttl| ttl == b"1")
        }
    }
}
