//! The writers of a pair, one at each node. Most of their writes leave a trace if they are lost, repeated or reordered.

use std::collections::BTreeMap;

use tokio::sync::oneshot::error::TryRecvError;

use crate::client::take;
use crate::kept_connection::{KeptConnection, Replies};
use crate::world::World;

/// Of each kind of key.
pub const KEY_COUNT: usize = 6;
/// Together they take more than twice the `maxmemory` of the scripts that evict.
const CACHED_KEY_COUNT: u64 = 400;
const CACHED_BYTES_MAX: u64 = 800;
/// Above the size from which the hash secret orders a set.
const MEMBER_COUNT: usize = 200;
const PAUSE_MS_MEAN: u64 = 20;

#[derive(Default)]
pub struct Load {
    /// By side and node. A busy connection has the number of the counter that it raises.
    idle: BTreeMap<(usize, usize), KeptConnection>,
    busy: BTreeMap<(usize, usize), (KeptConnection, usize, Replies)>,
    /// The increments of each counter.
    pub acknowledged: [u64; KEY_COUNT],
    pub unknown: [u64; KEY_COUNT],
}

impl Load {
    pub fn fill_sets(world: &mut World) -> Result<(), String> {
        for number in 0..KEY_COUNT {
            let mut words = vec!["SADD".to_owned(), format!("set{number}")];
            words.extend((0..MEMBER_COUNT).map(|member| format!("m{member}")));
            world.ask(&words.iter().map(String::as_bytes).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    pub fn keys() -> impl Iterator<Item = String> {
        let kinds = ["counter", "text", "set", "brief", "copy"].into_iter();
        let kept = kinds.flat_map(|kind| (0..KEY_COUNT).map(move |number| format!("{kind}{number}")));
        kept.chain((0..CACHED_KEY_COUNT).map(|number| format!("cached{number}")))
    }

    pub fn is_idle(&self) -> bool {
        self.busy.is_empty()
    }

    pub fn write(&mut self, side: usize, world: &mut World) {
        for node in 0..world.machines.len() {
            if self.busy.contains_key(&(side, node)) || world.chance.below(PAUSE_MS_MEAN) > 0 {
                continue;
            }
            let kept = self.idle.remove(&(side, node)).filter(|connection| !connection.is_closed());
            let Some(connection) = kept.or_else(|| KeptConnection::open(&world.machines[node])) else { continue };
            let number = world.chance.below(KEY_COUNT as u64) as usize;
            let replies = connection.send(&draw_pipeline(number, world));
            self.busy.insert((side, node), (connection, number, replies));
        }
    }

    pub fn count_replies(&mut self) {
        for (place, (connection, number, mut replies)) in std::mem::take(&mut self.busy) {
            match replies.try_recv() {
                Ok(bytes) => {
                    self.acknowledged[number] += u64::from(take(&mut &bytes[..]).is_ok());
                    self.idle.insert(place, connection);
                }
                Err(TryRecvError::Closed) => self.unknown[number] += 1,
                Err(TryRecvError::Empty) => drop(self.busy.insert(place, (connection, number, replies))),
            }
        }
    }
}

fn draw_pipeline(number: usize, world: &mut World) -> Vec<Vec<String>> {
    let now_ms = world.now_ms;
    let next = (number + 1) % KEY_COUNT;
    let kind_count = if world.scenario.groups == Some(1) { 5 } else { 3 };
    let drawn = match world.chance.below(kind_count) {
        0 => format!("APPEND text{number} {}", now_ms % 10),
        1 => format!("SADD set{number} n{now_ms},SPOP set{number}"),
        2 => format!("INCR brief{number},PEXPIRE brief{number} 300 NX"),
        3 => format!("COPY text{next} copy{number} REPLACE,SMOVE set{number} set{next} m{}", now_ms % 200),
        _ => format!("MULTI,APPEND text{number} a,APPEND text{next} b,EXEC"),
    };
    let cached = world.chance.below(CACHED_KEY_COUNT);
    let value = "v".repeat(1 + world.chance.below(CACHED_BYTES_MAX) as usize);
    let commands = format!("INCR counter{number},{drawn},SET cached{cached} {value} EX 600");
    commands.split(',').map(|command| command.split(' ').map(str::to_owned).collect()).collect()
}
