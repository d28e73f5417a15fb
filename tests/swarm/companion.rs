//! A client's second connection, which blocks, subscribes or tracks a key. The client's next pipeline holds the
//! *triggers* that the companion waits for.

use super::plan::Habit;
use super::units::words;
use super::verdicts::refusal_in;
use super::wire::{End, Pace, Wire};
use crate::harness::host::VIOLATION;
use crate::harness::random::Random;
use crate::harness::random_commands::reply::Reply;
use crate::harness::random_commands::template::Request;

/// The commands with keys that only a companion's round sends.
pub const COMMANDS: [&str; 3] = ["spublish", "ssubscribe", "sunsubscribe"];

pub struct Companion<'a> {
    pub wire: Wire<'a>,
    habit: Habit,
    /// The name of the list, channel or tracked key.
    key: Vec<u8>,
    pub triggers: Vec<Request>,
    /// The request that ends a subscription.
    farewell: Option<Request>,
}

impl<'a> Companion<'a> {
    /// `None` if the server has refused or closed.
    pub fn start(mut wire: Wire<'a>, habit: Habit, key: Vec<u8>, random: &mut Random) -> Option<Self> {
        let on_key = |name: &str, rest: &[&str]| [words(&[name]), vec![key.clone()], words(rest)].concat();
        let mut farewell = None;
        let triggers = match habit {
            Habit::Blocks => {
                wire.send(&on_key("BLPOP", &["0"])).ok()?;
                vec![on_key("RPUSH", &["element"])]
            }
            Habit::Subscribes => {
                let [subscribe, publish, unsubscribe] =
                    random.pick(&[["SUBSCRIBE", "PUBLISH", "UNSUBSCRIBE"], ["SSUBSCRIBE", "SPUBLISH", "SUNSUBSCRIBE"]]);
                wire.send(&on_key(subscribe, &[])).ok()?;
                wire.receive().ok().filter(|reply| reply.kind != b'-')?;
                farewell = Some(on_key(unsubscribe, &[]));
                ["0", "1", "2"].map(|message| on_key(publish, &[message])).into()
            }
            Habit::Tracks => {
                let requests = [words(&["HELLO", "3"]), words(&["CLIENT", "TRACKING", "ON"]), on_key("GET", &[])];
                let (replies, end) = wire.exchange(&requests.each_ref(), Pace::default());
                if end.is_some() || replies.iter().any(|reply| reply.kind == b'-') {
                    return None;
                }
                vec![on_key("SET", &["changed", "EX", "1"])]
            }
            Habit::ReadsSlowly | Habit::Leaves | Habit::ReadsAtReplicas => return None,
        };
        Some(Self { wire, habit, key, triggers, farewell })
    }

    /// Waits for what the triggers cause. They must all have been acknowledged.
    pub fn finish(&mut self, is_ordered: bool) -> Result<(), End> {
        if self.habit == Habit::Subscribes {
            return self.finish_subscription(is_ordered);
        }
        let reply =
            if self.habit == Habit::Blocks { self.wire.receive() } else { self.wire.receive_unless_disturbed() }?;
        let is_right = match (self.habit, &reply.items[..]) {
            (Habit::Blocks, [key, element]) => key.text == self.key && element.text == b"element",
            (Habit::Blocks, _) => refusal_in(&reply).is_some(),
            (_, [name, keys]) => name.text == b"invalidate" && keys.items.iter().all(|key| key.text == self.key),
            _ => false,
        };
        assert!(is_right, "{VIOLATION}a client that {:?} got {reply}", self.habit);
        Ok(())
    }

    fn finish_subscription(&mut self, is_ordered: bool) -> Result<(), End> {
        let text_of = |reply: Reply| reply.items.last().map(|item| item.text.clone()).unwrap_or_default();
        let mut messages = Vec::new();
        for _ in &self.triggers {
            messages.push(text_of(self.wire.receive_unless_disturbed()?));
        }
        if !is_ordered {
            messages.sort();
        }
        if self.wire.is_disturbed() {
            return Ok(());
        }
        assert_eq!(messages, [b"0", b"1", b"2"], "{VIOLATION}a subscriber got other messages");
        self.wire.send(self.farewell.as_ref().expect("a subscriber has a farewell"))?;
        let reply = self.wire.receive()?;
        let is_farewell = reply.items.first().is_some_and(|name| name.text.ends_with(b"unsubscribe"));
        assert!(is_farewell || refusal_in(&reply).is_some(), "{VIOLATION}a subscriber also got {reply}");
        Ok(())
    }
}
