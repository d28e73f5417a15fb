//! How each command keeps from holding a worker for long. `bench/sweep/stalls.py` checks these statements.
//!
//! § A worker also sends heartbeats. So a command's work is bounded by its request, or yields in steps, or moves to
//! another thread.

use crate::spec::node_command::{NodeCommand, SearchCommand};
use crate::spec::row::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// The work does not grow with the stored data, apart from sending the values that the request names.
    Request,
    /// The work grows with the data, and the worker's other tasks run between its steps.
    Steps,
    /// The work grows with the data, and runs on another thread when it is long.
    Thread,
}

impl Work {
    pub fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Steps => "steps",
            Self::Thread => "thread",
        }
    }

    pub(super) fn of_write(duration: Duration) -> Self {
        match duration {
            Duration::Short | Duration::Edits => Self::Request,
            Duration::Long | Duration::LongBeyond(_) | Duration::ByPath | Duration::ByTrim | Duration::BySeries => {
                Self::Thread
            }
        }
    }

    pub(super) fn of_node(command: NodeCommand) -> Self {
        use NodeCommand as C;
        match command {
            C::Search(SearchCommand::AliasAdd | SearchCommand::AliasUpdate | SearchCommand::AliasDelete) => {
                Self::Request
            }
            C::Search(SearchCommand::List) => Self::Request,
            C::Keys | C::Scan | C::Clusterscan | C::Randomkey | C::HotKeys(_) | C::Cluster(_) | C::Memory(_) => {
                Self::Steps
            }
            C::Flushall | C::Flushdb | C::Debug | C::Search(_) | C::Labels(_) => Self::Thread,
            C::Transaction(_) | C::Eval(_) | C::Script(_) | C::Function(_) => Self::Thread,
            C::Save | C::Bgsave | C::Bgrewriteaof | C::Sync | C::Replicaof | C::Standby => Self::Thread,
            C::Dbsize | C::Watch | C::Unwatch | C::Wait | C::Publish(_) | C::Pubsub(_) => Self::Request,
            C::Ping | C::Echo | C::Hello | C::Auth | C::Select | C::Quit | C::Reset | C::Client(_) => Self::Request,
            C::Readonly | C::Readwrite | C::Asking | C::Migrate | C::Monitor | C::Replconf | C::Role => Self::Request,
            C::Info | C::Time | C::Lastsave | C::Shutdown | C::Acl(_) | C::Config(_) | C::Command(_) => Self::Request,
            C::Slowlog(_) | C::Latency(_) | C::Help | C::Lolwut | C::ModuleList | C::ModuleChange => Self::Request,
            C::Failover => Self::Request,
        }
    }
}
