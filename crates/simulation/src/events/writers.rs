//! Clients that send one pipeline after another. Each pipeline has keys of its own, and begins with the SET of a
//! *marker*, by which a subscriber's events can be compared with what the writers were told.

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::random::simulated::Chance;
use tokio::sync::oneshot::error::TryRecvError;

use crate::kept_connection::{KeptConnection, Replies};
use crate::queue_calls::pick;
use crate::world::World;

const WRITER_COUNT: usize = 6;
/// The mean pause between a writer's pipelines.
const PAUSE_MS: u64 = 40;
const TAG_COUNT: u64 = 8;

/// Commands are divided by semicolons. `#` becomes a prefix with a hash tag, and `%` a prefix without.
const PIPELINES: [&str; 7] = [
    // Runs of ops, which leaders and followers divide differently. Some of their ops have no event.
    "RPUSH #l a; RPUSH #l b; RPUSH #l c; LLEN #l; RPUSH #l d; RPUSH #l e; LPOP #l 5",
    "HSET #h a 1; HSET #h b 2; HSET #h a 3; SADD #s a; SADD #s a; SADD #s b; SPOP #s; DEL #h #s",
    "ZADD #z 1 a; ZADD #z 1 a; ZADD #z 2 b; ZADD #z 3 a; ZUNIONSTORE #u 1 #z; ZPOPMIN #z 2; UNLINK #u",
    // A miss is recorded only by the replica that keeps the reply.
    "MULTI; INCR #a; GETDEL #missing; RENAME #a #b; APPEND #b x; GETDEL #b; EXEC",
    "EVAL redis.call('setrange',KEYS[1],1,'x')redis.call('copy',KEYS[1],KEYS[2])redis.call('del',unpack(KEYS)) 2 #a #b",
    "SET #a x PX 1; HSET #h f v; HPEXPIRE #h 30 FIELDS 1 f; SET #b x PX 50; APPEND #a y; PEXPIRE #a 20",
    "MSET %a 1 %b 2 %c 3; XADD #x * f v; DEL %a %b %c #x",
];

/// The events that only some of the pipelines cause. A run must have heard them all.
pub const EVENT_NAMES: [&str; 9] =
    ["rpush", "spop", "zpopmin", "rename_to", "copy_to", "expired", "hexpired", "xadd", "new"];

#[derive(Default)]
pub struct Writers {
    writers: [Writer; WRITER_COUNT],
    pub pipeline_count: u64,
    /// The numbers of the pipelines whose markers are acknowledged.
    pub acknowledged: Vec<u64>,
}

#[derive(Default)]
struct Writer {
    connection: Option<KeptConnection>,
    /// The number of the pipeline that is not answered yet, and its replies.
    waiting: Option<(u64, Replies)>,
}

impl Writers {
    pub fn are_idle(&self) -> bool {
        self.writers.iter().all(|writer| writer.waiting.is_none())
    }

    /// Some of the idle writers send a pipeline.
    pub fn send(&mut self, world: &mut World) {
        for (index, writer) in self.writers.iter_mut().enumerate() {
            if writer.waiting.is_some() || world.chance.below(PAUSE_MS) > 0 {
                continue;
            }
            if writer.connection.as_ref().is_none_or(KeptConnection::is_closed) {
                writer.connection = KeptConnection::open(&world.machines[index % world.scenario.nodes]);
            }
            let Some(connection) = &writer.connection else { continue };
            let number = self.pipeline_count;
            self.pipeline_count += 1;
            let text = format!("SET {} x PX 100; {}", marker_of(number), pick(&PIPELINES, &mut world.chance));
            let text = text.replace('#', &prefix_of(number)).replace('%', &format!("{number}:"));
            let words_of = |command: &str| command.split_whitespace().map(str::to_owned).collect();
            writer.waiting = Some((number, connection.send(&text.split(';').map(words_of).collect::<Vec<_>>())));
        }
    }

    pub fn take_replies(&mut self) {
        for writer in &mut self.writers {
            let Some((number, replies)) = &mut writer.waiting else { continue };
            match replies.try_recv() {
                Err(TryRecvError::Empty) => continue,
                Err(TryRecvError::Closed) => writer.connection = None,
                Ok(replies) if replies.starts_with(b"+OK") => self.acknowledged.push(*number),
                Ok(_) => (),
            }
            writer.waiting = None;
        }
    }
}

pub fn marker_of(pipeline_number: u64) -> String {
    format!("{}marker", prefix_of(pipeline_number))
}

/// One of the slots that most writes go to.
pub fn draw_slot(chance: &mut Chance) -> Slot {
    KeySlot::of_key(prefix_of(chance.below(TAG_COUNT)).as_bytes()).slot()
}

fn prefix_of(pipeline_number: u64) -> String {
    format!("{{e{}}}{pipeline_number}:", pipeline_number % TAG_COUNT)
}
