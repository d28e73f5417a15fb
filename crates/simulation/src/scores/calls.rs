//! The boards, and the commands on them.

use std::sync::Arc;

use kvorum_group::Group;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::GroupId;

use crate::world::World;

/// The long members make a board larger than what apply copies without a claim (`copies.rs`).
pub(super) const LONG_MEMBER_COUNT: usize = 48;
const LONG_MEMBER_BYTES: usize = 8 << 10;
/// A read of this many members is a job, and a deletion of this many may copy all of a board. Two such reads still fit
/// into a batch with other steps.
const MANY_MEMBERS: usize = 100;
const ABSENT_MEMBER: &str = "-";
const INCREMENT_SCRIPT: &str = "return redis.call('ZINCRBY', KEYS[1], 1, ARGV[1])";

#[derive(Debug, Clone)]
pub struct Board {
    pub key: String,
    pub group: GroupId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Increment,
    /// An increment in a transaction that also reads, and so is evaluated.
    Transaction,
    /// An increment in a script.
    Script,
    /// A deletion of many absent members. It has the worst case of a real trim, and leaves the board as it is.
    Trim,
    ShortRead,
    /// A read that is a job. It replies with the same scores as a short read.
    LongRead,
}

#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub kind: Kind,
    pub board: usize,
}

impl Board {
    /// One board for each group.
    pub fn all(world: &World) -> Vec<Self> {
        let board_of = |group| {
            let is_owned = |key: &String| world.owner(KeySlot::of_key(key.as_bytes()).slot()) == Some(group);
            let key = (0..1000).map(|number| format!("board{number}")).find(is_owned);
            Self { key: key.expect("every group owns many slots"), group }
        };
        world.seen()[0].control.replicas.topology().groups().keys().copied().map(board_of).collect()
    }

    pub fn fill(&self, world: &mut World) -> Result<(), String> {
        let mut words = vec!["ZADD".to_owned(), self.key.clone()];
        for number in 0..LONG_MEMBER_COUNT {
            words.extend(["0".to_owned(), format!("{number:x<LONG_MEMBER_BYTES$}")]);
        }
        world.ask(&words.iter().map(String::as_bytes).collect::<Vec<_>>()).map(drop)
    }

    /// The node must be up.
    pub fn replica_at(&self, node: usize, world: &World) -> Arc<Group> {
        let shared = world.machines[node].shared().expect("the node is up");
        shared.local.control.replicas.group(self.group).expect("every node has a replica")
    }
}

impl Kind {
    pub fn increments(self) -> bool {
        matches!(self, Self::Increment | Self::Transaction | Self::Script)
    }

    /// A write raises the counter `own`, and a read names the counters `read`. The last command's reply begins with
    /// their scores.
    pub(super) fn commands(self, key: &str, own: usize, read: &[usize]) -> Vec<Vec<String>> {
        let command = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let naming = |name: &str, counters: &[usize], member_count: usize| {
            let absent = std::iter::repeat(ABSENT_MEMBER.to_owned());
            let members = counters.iter().map(usize::to_string).chain(absent).take(member_count);
            vec![command(&[name, key]).into_iter().chain(members).collect()]
        };
        let member = own.to_string();
        let increment = command(&["ZINCRBY", key, "1", &member]);
        match self {
            Self::Increment => vec![increment],
            Self::Transaction => vec![command(&["MULTI"]), increment, command(&["ZCARD", key]), command(&["EXEC"])],
            Self::Script => vec![command(&["EVAL", INCREMENT_SCRIPT, "1", key, &member])],
            Self::Trim => naming("ZREM", &[], MANY_MEMBERS),
            Self::ShortRead => naming("ZMSCORE", read, read.len()),
            Self::LongRead => naming("ZMSCORE", read, MANY_MEMBERS),
        }
    }
}
