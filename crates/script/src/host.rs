//! What a running script needs from the server, and why the server may stop it.

use kvorum_protocol::{Args, Reply};
use thiserror::Error;

/// The server's side of a running script.
pub trait Host {
    /// Runs one command and appends one reply, possibly an error, in `reply.protocol()`. `args` is never empty.
    ///
    /// The host refuses unknown commands, a wrong arity, commands that scripts may not call, writes in read-only
    /// scripts, writes without memory and keys of other slots.
    fn call(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<(), Stop>;

    /// Decides whether the script goes on. Called after every few thousand Lua instructions, so it must be quick.
    fn poll(&mut self) -> Result<(), Stop>;

    /// How much the script may allocate from now on, if the host limits that beside [`Limits`]. The script needs
    /// `bytes` at once. Called after every hundred Lua instructions or so.
    fn reserve(&mut self, _bytes: usize) -> Option<usize> {
        None
    }

    /// Answers `redis.acl_check_cmd`. `args` is never empty.
    fn permission(&mut self, _args: &Args<'_>) -> Permission {
        Permission::Granted
    }
}

/// Whether the script's user may run a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    Granted,
    Denied,
    UnknownCommand,
}

/// Why a script was ended from outside. A script cannot catch a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Stop {
    #[error("ERR Script exceeded script-time-limit-ms and was stopped. None of its writes were kept.")]
    TimeLimit,
    #[error("ERR Script exceeded script-memory-limit and was stopped. None of its writes were kept.")]
    MemoryLimit,
    #[error("ERR Script killed by user with SCRIPT KILL or FUNCTION KILL. None of its writes were kept.")]
    Killed,
    /// The host gave up this run, usually to start another.
    #[error("TRYAGAIN Script was interrupted. None of its writes were kept.")]
    Abandoned,
}

impl Stop {
    pub fn reply(&self, reply: &mut Reply) {
        reply.error(&self.to_string());
    }
}

/// The limits that the engine enforces itself. Time is the host's to limit.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How much one run may add to its interpreter's heap. Also limits the script's reply and each command it sends.
    pub memory_bytes: usize,
}

/// The host of code that can call no commands: a library that is being loaded, or the compiler.
pub(super) struct PollOnly<'a>(pub &'a mut dyn FnMut() -> Result<(), Stop>);

impl Host for PollOnly<'_> {
    fn call(&mut self, _: &Args<'_>, reply: &mut Reply) -> Result<(), Stop> {
        reply.error("ERR redis.call/pcall can only be called inside a script invocation");
        Ok(())
    }

    fn poll(&mut self) -> Result<(), Stop> {
        self.0()
    }
}
