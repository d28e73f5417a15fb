//! Plain clients that know every reply in advance. An error, another reply or a closed connection fails the run.

use tokio::sync::oneshot::error::TryRecvError;

use crate::bank_clients::answers_of;
use crate::kept_connection::{KeptConnection, Replies};
use crate::world::World;

pub const CLOSED: &str = "(closed)";
const ANSWER_MS_MAX: u64 = 30_000;
/// The mean pause between a client's requests.
const PAUSE_MS: u64 = 8;

/// The keys of [`WORKLOADS`].
pub const KEYS: [&str; 8] = ["piped", "planned", "evaluated", "scripted", "left", "right", "stream", "queue"];

/// Gives a client's pipeline number `n`, from 1, and its replies.
type Workload = fn(u64) -> (String, String);

/// The last two are the queue's producer and consumer.
const WORKLOADS: [Workload; 8] = [
    |n| {
        let pipeline = "STRLEN piped ; APPEND piped x ; SET piped a b ; STRLEN piped ; APPEND piped x ; STRLEN piped";
        (pipeline.to_owned(), format!("{} ; {1} ; ERR syntax error ; {1} ; {2} ; {2}", 2 * n - 2, 2 * n - 1, 2 * n))
    },
    |n| ("MULTI ; INCR planned ; EXEC".to_owned(), format!("OK ; QUEUED ; {n}")),
    |n| ("MULTI ; INCR evaluated ; GET evaluated ; EXEC".to_owned(), format!("OK ; QUEUED ; QUEUED ; {n} {n}")),
    |n| ("EVAL return(redis.call('INCR',KEYS[1])) 1 scripted".to_owned(), n.to_string()),
    |_| ("INCR left ; INCR right ; DEL left right".to_owned(), "1 ; 1 ; 2".to_owned()),
    |n| (format!("XADD stream MAXLEN 1 {n}-0 field value"), format!("{n}-0")),
    |n| (format!("EVAL redis.call('RPUSH',KEYS[1],ARGV[1])return(0) 1 queue {n}"), "0".to_owned()),
    |n| ("BLPOP queue 0".to_owned(), format!("queue {n}")),
];

/// One connection. ` ; ` separates the commands of a pipeline, and their replies.
pub struct ExactClient {
    connection: KeptConnection,
    /// The pipeline under way, and the replies that it must get.
    awaited: Option<(String, String, Replies)>,
    sent_count: u64,
}

/// A client for each workload.
pub struct ExactLoad([ExactClient; WORKLOADS.len()]);

impl ExactClient {
    pub fn at(origin: usize, world: &World) -> Self {
        let connection = KeptConnection::open(&world.machines[origin]).expect("the origin is up");
        Self { connection, awaited: None, sent_count: 0 }
    }

    pub fn send(&mut self, pipeline: &str, expected: &str) {
        let words = |command: &str| command.split(' ').map(str::to_owned).collect();
        let replies = self.connection.send(&pipeline.split(" ; ").map(words).collect::<Vec<_>>());
        self.awaited = Some((pipeline.to_owned(), expected.to_owned(), replies));
        self.sent_count += 1;
    }

    /// Waits for the replies, and checks them.
    pub fn finish(&mut self, world: &mut World) -> Result<(), String> {
        for _ in 0..ANSWER_MS_MAX {
            if self.poll(world)? {
                return Ok(());
            }
            world.step(false)?;
        }
        Err(format!("no reply to {:?}", self.awaited.as_ref().map(|(pipeline, ..)| pipeline)))
    }

    pub fn call(&mut self, pipeline: &str, expected: &str, world: &mut World) -> Result<(), String> {
        self.send(pipeline, expected);
        self.finish(world)
    }

    /// Checks the replies if they have come. Returns whether the client is idle.
    fn poll(&mut self, world: &World) -> Result<bool, String> {
        let Some((pipeline, expected, replies)) = &mut self.awaited else { return Ok(true) };
        let found = match replies.try_recv() {
            Ok(bytes) => {
                let answers = answers_of(&bytes, pipeline.split(" ; ").count())?.into_iter();
                let texts: Vec<_> =
                    answers.map(|answer| answer.map_or_else(|error| error, |words| words.join(" "))).collect();
                texts.join(" ; ")
            }
            Err(TryRecvError::Closed) => CLOSED.to_owned(),
            Err(TryRecvError::Empty) => return Ok(false),
        };
        if found != *expected {
            return Err(format!("at {} ms: {pipeline} got {found}, not {expected}", world.now_ms));
        }
        self.awaited = None;
        Ok(true)
    }
}

impl ExactLoad {
    pub fn at(origin: usize, world: &World) -> Self {
        Self(WORKLOADS.map(|_| ExactClient::at(origin, world)))
    }

    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        for (client, workload) in self.0.iter_mut().zip(WORKLOADS) {
            if client.poll(world)? && world.chance.below(PAUSE_MS) == 0 {
                let (pipeline, expected) = workload(client.sent_count + 1);
                client.send(&pipeline, &expected);
            }
        }
        world.step(false)
    }

    /// Every client gets its last replies, and the consumer every element.
    pub fn finish(mut self, world: &mut World) -> Result<(), String> {
        let element_count = self.0[WORKLOADS.len() - 2].sent_count + 1;
        for (index, (client, workload)) in self.0.iter_mut().zip(WORKLOADS).enumerate() {
            client.finish(world)?;
            let last = if index == WORKLOADS.len() - 1 { element_count } else { client.sent_count + 1 };
            for (pipeline, expected) in (client.sent_count + 1..=last).map(workload) {
                client.call(&pipeline, &expected, world)?;
            }
        }
        self.0[0].call("LLEN queue", "0", world)
    }
}
