//! Errors inside Lua: what `pcall`, `xpcall` and `coroutine.resume` hand to a script, and what a client is told.
//!
//! An error from a Rust callback travels through Lua as an mlua userdata. § Every place that catches errors passes
//! them through [`Failures::caught`], which raises a stop again and turns the rest into the values that Redis raises.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use mlua::{Lua, Value};
use thiserror::Error;

use crate::bridge::Bridge;
use crate::error::error_text;
use crate::host::Stop;

/// The chunk name of `sandbox.lua`. Positions in it mean nothing to a script's author and are left out of messages.
pub const BUILTIN_CHUNK: &str = "builtin";
/// How the chunk names of scripts and libraries begin.
const CLIENT_CHUNK: &str = "user_";
/// Lua's message for a failed allocation, which is all that `pcall` tells of one.
const OUT_OF_MEMORY: &[u8] = b"not enough memory";
/// Stack frames searched for the script's own line.
const FRAMES_MAX: usize = 8;
/// Bytes of a script's error that reach the client.
const ERROR_BYTES_MAX: usize = 1 << 20;

/// An error of the `redis` API: a complete error reply, which a script sees as the table `{err = ...}`.
#[derive(Debug, Error)]
#[error("{}", String::from_utf8_lossy(.0))]
pub struct Raised(pub Vec<u8>);

pub fn raise(text: impl Into<Vec<u8>>) -> mlua::Error {
    mlua::Error::external(Raised(text.into()))
}

/// The error of a standard library function for its argument number `position`.
pub fn bad_argument(function: &str, position: usize, problem: &str) -> mlua::Error {
    mlua::Error::runtime(format!("bad argument #{position} to '{function}' ({problem})"))
}

/// An error that ended a script.
pub struct Failure {
    /// The error reply, without the position.
    pub text: String,
    /// As `@user_script:3`. Unknown if the script's frame was replaced by a tail call to a Lua function.
    pub position: Option<String>,
}

#[derive(Default)]
pub struct Failures {
    has_overflowed: AtomicBool,
    caught_count: AtomicU64,
}

impl Failures {
    /// Whether a stack may have overflowed. At the stack's limit even a finalizer fails, at a point where mlua does not
    /// expect an error, so the interpreter is not used again.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed.load(Relaxed)
    }

    /// How many errors have been passed to [`Self::caught`].
    pub(crate) fn caught_count(&self) -> u64 {
        self.caught_count.load(Relaxed)
    }

    /// The value that a script sees of `error`. Fails if the script may not catch the error.
    pub fn caught(&self, lua: &Lua, bridge: &Bridge, error: Value) -> mlua::Result<Value> {
        self.caught_count.fetch_add(1, Relaxed);
        self.visible(lua, bridge, error, "")
    }

    /// Describes an error that the script did not catch. Called before the stack unwinds, to find the line.
    pub fn uncaught(&self, lua: &Lua, bridge: &Bridge, error: Value) -> mlua::Result<Failure> {
        let frame = (1..=FRAMES_MAX).find_map(|level| {
            lua.inspect_stack(level, |frame| {
                let source = frame.source();
                let name = source.short_src.filter(|name| name.starts_with(CLIENT_CHUNK))?;
                let line = frame.current_line()?;
                Some((format!("{name}:{line}: "), format!("{}:{line}", source.source?)))
            })?
        });
        let (prefix, position) = frame.unzip();
        let text = match self.visible(lua, bridge, error, prefix.as_deref().unwrap_or_default())? {
            Value::Table(table) => match lua.coerce_string(table.raw_get("err")?)? {
                Some(text) => bounded_text(&text.as_bytes()),
                None => "ERR unknown error".to_owned(),
            },
            other => match lua.coerce_string(other.clone())? {
                Some(text) => format!("ERR {}", bounded_text(&text.as_bytes())),
                None => format!("ERR {}", other.to_string()?),
            },
        };
        Ok(Failure { text, position })
    }

    /// `prefix` replaces a position inside `sandbox.lua`.
    fn visible(&self, lua: &Lua, bridge: &Bridge, error: Value, prefix: &str) -> mlua::Result<Value> {
        // § Any error of a stopped run other than the stop itself may be an overflow.
        if bridge.is_stopped() && !matches!(&error, Value::Error(error) if error.downcast_ref::<Stop>().is_some()) {
            self.has_overflowed.store(true, Relaxed);
        }
        bridge.check()?;
        let error = match error {
            Value::Error(error) => from_rust(lua, bridge, &error)?,
            other => other,
        };
        let Value::String(message) = &error else { return Ok(error) };
        let message = message.as_bytes();
        if *message == *OUT_OF_MEMORY {
            return Err(bridge.stop(Stop::MemoryLimit));
        }
        if message.ends_with(b"stack overflow") || *message == *b"error in error handling" {
            self.has_overflowed.store(true, Relaxed);
        }
        match without_builtin_position(&message) {
            Some(rest) => lua.create_string([prefix.as_bytes(), rest].concat()).map(Value::String),
            None => Ok(error.clone()),
        }
    }
}

/// The text for [`kvorum_protocol::Reply::error`], cut off at `ERROR_BYTES_MAX`.
pub fn bounded_text(bytes: &[u8]) -> String {
    error_text(&bytes[..bytes.len().min(ERROR_BYTES_MAX)])
}

fn from_rust(lua: &Lua, bridge: &Bridge, mut error: &mlua::Error) -> mlua::Result<Value> {
    let mut position = None;
    while let mlua::Error::CallbackError { traceback, cause } = error {
        // As in Lua, the error of a function that `pcall` calls directly has no position.
        position = traceback.split("'pcall'").next().and_then(caller_position).or(position);
        error = cause;
    }
    if let Some(Raised(text)) = error.downcast_ref() {
        return lua.create_table_from([("err", lua.create_string(text)?)]).map(Value::Table);
    }
    let message = match error {
        mlua::Error::MemoryError(_) => return Err(bridge.stop(Stop::MemoryLimit)),
        mlua::Error::StackError => "stack overflow".to_owned(),
        mlua::Error::RuntimeError(message) => message.split("\nstack traceback:").next().unwrap_or_default().to_owned(),
        other => other.to_string(),
    };
    let message = match position {
        Some(position) if !message.starts_with(position) => format!("{position}: {message}"),
        Some(_) | None => message,
    };
    lua.create_string(message).map(Value::String)
}

/// The innermost position in a script's own code, such as `user_script:3`.
fn caller_position(traceback: &str) -> Option<&str> {
    let positions = traceback.lines().filter_map(|line| Some(line.trim_start().split_once(": in ")?.0));
    positions.take(FRAMES_MAX).find(|position| position.starts_with(CLIENT_CHUNK))
}

fn without_builtin_position(message: &[u8]) -> Option<&[u8]> {
    let rest = message.strip_prefix(BUILTIN_CHUNK.as_bytes())?.strip_prefix(b":")?;
    rest[rest.iter().take_while(|byte| byte.is_ascii_digit()).count()..].strip_prefix(b": ")
}
