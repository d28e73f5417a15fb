//! The commands that a transaction has queued.
//!
//! § A transaction may hold more than a million commands, and workers also answer heartbeats. So what a worker needs to
//! know about the commands is summed up as they are queued, and a long list is freed on another thread.

use kvorum_command::{NodeCommand, Row, Run, WorstCase, request_worst_case};
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::task;

/// What a queued command or a watched key counts for beside its bytes, and what each word of a command does.
pub(super) const OVERHEAD_BYTES: usize = 128;
const WORD_OVERHEAD_BYTES: usize = 8;
/// Work on so many bytes of commands or replies is too long for a worker.
const LONG_BYTES_MIN: usize = 256 << 10;

/// A command that runs later than its request is in the read buffer.
#[derive(Debug)]
pub struct Queued {
    pub row: &'static Row,
    pub args: OwnedArgs,
}

#[derive(Debug, Default)]
pub struct QueuedList {
    commands: Vec<Queued>,
    rows: Vec<&'static Row>,
    bytes: usize,
    worst_case: WorstCase,
}

impl Queued {
    pub fn is_script(&self) -> bool {
        matches!(self.row.run, Run::Node(NodeCommand::Eval(_)))
    }

    pub fn new(row: &'static Row, args: &Args<'_>) -> Self {
        Self { row, args: OwnedArgs::copy(args) }
    }

    pub fn bytes_of(args: &Args<'_>) -> usize {
        OVERHEAD_BYTES + args.iter().map(|word| word.len() + WORD_OVERHEAD_BYTES).sum::<usize>()
    }
}

impl QueuedList {
    pub fn push(&mut self, command: Queued) {
        if !self.rows.iter().any(|row| std::ptr::eq(*row, command.row)) {
            self.rows.push(command.row);
        }
        self.bytes += Queued::bytes_of(&command.args.args());
        let args = command.args.args();
        self.worst_case = self.worst_case.then(request_worst_case(command.row, args.iter().skip(1).map(<[u8]>::len)));
        self.commands.push(command);
    }

    /// The rows of the commands, each once.
    pub fn rows(&self) -> &[&'static Row] {
        &self.rows
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bound of the commands' ops, as far as their requests show it.
    pub fn worst_case(&self) -> WorstCase {
        self.worst_case
    }
}

impl std::ops::Deref for QueuedList {
    type Target = [Queued];

    fn deref(&self) -> &[Queued] {
        &self.commands
    }
}

impl Drop for QueuedList {
    fn drop(&mut self) {
        if self.bytes >= LONG_BYTES_MIN {
            let commands = std::mem::take(&mut self.commands);
            task::drop_elsewhere(commands);
        }
    }
}

/// Runs `work`, which goes through about `bytes` bytes: at once if they are few, or else on another thread. `None` if
/// that thread has failed.
pub async fn offload_if_long<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if bytes < LONG_BYTES_MIN { Some(work()) } else { kvorum_raft::blocking(work).await.ok() }
}
