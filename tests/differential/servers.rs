//! Sends the same requests to Kvorum and to the oracle, and compares the replies, the events and the contents.

use std::collections::VecDeque;

use super::events::{self, Subscribers};
use crate::harness::random_commands::cases::Family;
use crate::harness::random_commands::reply::{Compare, Reply, exact, unordered};
use crate::harness::random_commands::template::{Request, Templates, show_request};
use crate::harness::{Connection, encode};

pub const SEED: u64 = 1;
/// A failure shows this many commands, which covers a pipeline.
const HISTORY_MAX: usize = 30;

/// Kvorum and the oracle.
pub struct Servers {
    pub connections: [Connection; 2],
    pub subscribers: Option<Subscribers>,
    /// The last requests drawn from templates.
    pub history: VecDeque<Request>,
    /// The variables that repeat this run.
    pub replay: String,
}

impl Servers {
    pub fn compare_pipeline(&mut self, pipeline: Vec<(Request, impl Fn(&mut Reply))>) {
        self.send(&pipeline.iter().flat_map(|(request, _)| encode(request)).collect::<Vec<_>>());
        for (request, compare) in pipeline {
            self.receive(&request, compare);
            if self.history.len() == HISTORY_MAX {
                self.history.pop_front();
            }
            self.history.push_back(request);
        }
    }

    pub fn compare_events(&mut self, requests: &[Request]) {
        let Some(subscribers) = &mut self.subscribers else { return };
        self.connections.iter_mut().for_each(|connection| drop(connection.call(&events::END).expect("answers")));
        let [ours, theirs] = subscribers.receive(requests);
        let same = ours.iter().zip(&theirs).take_while(|(ours, theirs)| ours == theirs).count();
        assert!(
            ours == theirs,
            "replay with {}; the events differ for\n{}\nboth: {}\nthen Kvorum: {}\nthen the oracle: {}",
            self.replay,
            requests.iter().map(show_request).collect::<Vec<_>>().join("\n"),
            ours[..same].join(", "),
            ours[same..].join(", "),
            theirs[same..].join(", "),
        );
    }

    pub fn compare_contents(&mut self, family: &Family, templates: &mut Templates) {
        let mut call = |template, key: &[u8], compare: Compare| {
            let request = templates.expand(template, key);
            self.send(&encode(&request));
            self.receive(&request, compare)
        };
        for key in call("KEYS *", b"", unordered).items {
            call("PEXPIRETIME $same", &key.text, exact);
            let value_type = call("TYPE $same", &key.text, exact).text;
            for (_, template, compare) in family.contents.iter().filter(|(name, ..)| name.as_bytes() == value_type) {
                call(template, &key.text, *compare);
            }
        }
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.connections.iter_mut().for_each(|connection| connection.send_raw(bytes).expect("sends"));
    }

    /// Reads both replies to `request`, which must agree.
    pub fn receive(&mut self, request: &Request, compare: impl Fn(&mut Reply)) -> Reply {
        let mut replies = self.connections.each_mut().map(|connection| Reply::read(connection.reader()));
        replies.iter_mut().for_each(compare);
        let [ours, theirs] = replies;
        assert!(
            ours == theirs,
            "replay with {}; after\n{}\nthe replies differ to\n{}\nKvorum: {ours}\noracle: {theirs}\nfirst at {}",
            self.replay,
            self.history.iter().map(show_request).collect::<Vec<_>>().join("\n"),
            show_request(request),
            ours.first_difference(&theirs),
        );
        ours
    }
}
