//! The `redis` table that scripts and functions share. Hot path.
//!
//! These are Rust functions, not Lua wrappers, because `return redis.call(...)` to a Lua function would be a tail
//! call, and an error would lose the script's line. The price is that a command's arguments share Lua's limit of 8000
//! stack slots per C function with the few slots that mlua needs.

use std::io::Write;

use mlua::{Lua, MultiValue, Value};

use crate::protocol::{ArgRange, Protocol, double_text};
use crate::script::bridge::{BYTES_PER_WORK, Bridge, Exchange, Question};
use crate::script::failure::raise;
use crate::script::host::{Permission, Stop};
use crate::script::program::sha_of;
use crate::script::sandbox::{Context, Exports};
use crate::script::to_lua::{self, field_table};

/// The Redis version whose scripting API this is.
const VERSION: [u32; 3] = [7, 4, 0];
/// Bytes of one `redis.log` message. The rest is cut off.
const LOG_BYTES_MAX: usize = 4096;
/// A command's cost to the host is unknown, so the host is polled after every few.
const CALL_WORK: usize = 512;
const CONSTANTS: [(&str, u32); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", VERSION[0] << 16 | VERSION[1] << 8 | VERSION[2]),
];

pub fn export(redis: &Exports<'_>) -> mlua::Result<()> {
    for (name, value) in CONSTANTS {
        redis.table.raw_set(name, value)?;
    }
    redis.table.raw_set("REDIS_VERSION", VERSION.map(|part| part.to_string()).join("."))?;
    redis.add("call", |lua, context, words| call(lua, &context.bridge, words)?.map_err(raise))?;
    redis.add("pcall", |lua, context, words| {
        call(lua, &context.bridge, words)?.or_else(|error| field_table(lua, "err", &error))
    })?;
    redis.add("acl_check_cmd", acl_check_cmd)?;
    redis.add("error_reply", error_reply)?;
    redis.add("status_reply", |lua, _, args: MultiValue| match only(&args) {
        Some(Value::String(text)) => field_table(lua, "ok", &text.as_bytes()),
        _ => field_table(lua, "err", WRONG_ARGUMENTS),
    })?;
    redis.add("sha1hex", sha1hex)?;
    redis.add("log", log)?;
    redis.add("setresp", setresp)?;
    redis.add("set_repl", set_repl)
}

const WRONG_ARGUMENTS: &[u8] = b"ERR wrong number or type of arguments";

/// The inner error is the command's error reply.
fn call(lua: &Lua, bridge: &Bridge, words: MultiValue) -> mlua::Result<Result<Value, Vec<u8>>> {
    let mut exchange = match encode(bridge, words)? {
        Ok(exchange) => bridge.ask(Question::Call, exchange)?,
        Err(problem) => return Ok(Err(problem.into())),
    };
    bridge.check_heap(lua, exchange.reply.total_len())?;
    exchange.reply.fill_in();
    let reply = exchange.reply.buffer();
    let outcome = match reply.strip_prefix(b"-") {
        Some(error) => Err(with_code(error)),
        None => Ok(to_lua::read(lua, bridge, reply)?),
    };
    bridge.spend(CALL_WORK + (exchange.bytes.len() + reply.len()) / BYTES_PER_WORK)?;
    bridge.recycle(exchange);
    Ok(outcome)
}

fn encode(bridge: &Bridge, words: MultiValue) -> mlua::Result<Result<Box<Exchange>, &'static str>> {
    if words.is_empty() {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut exchange = bridge.exchange();
    let Exchange { bytes, ranges, .. } = &mut *exchange;
    for word in words {
        let start = ranges.last().map_or(0, |range| range.end);
        match word {
            Value::String(text) => {
                let text = text.as_bytes();
                bridge.check_buffer(bytes.len() + text.len())?;
                bytes.extend_from_slice(&text);
            }
            Value::Integer(number) if number.unsigned_abs() <= 1 << 62 => write!(bytes, "{number}")?,
            Value::Integer(number) => bytes.extend_from_slice(double_text(number as f64).as_bytes()),
            // Adding zero turns -0 into 0.
            Value::Number(number) => bytes.extend_from_slice(double_text(number + 0.0).as_bytes()),
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        }
        let end = u32::try_from(bytes.len()).map_err(|_| bridge.stop(Stop::MemoryLimit))?;
        ranges.push(ArgRange { start, end });
    }
    Ok(Ok(exchange))
}

/// Trims line breaks, and gives an error of one word the code ERR.
fn with_code(mut text: &[u8]) -> Vec<u8> {
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
}

fn only(args: &MultiValue) -> Option<&Value> {
    args.front().filter(|_| args.len() == 1)
}

fn acl_check_cmd(_: &Lua, context: &Context, words: MultiValue) -> mlua::Result<bool> {
    let exchange = encode(&context.bridge, words)?.map_err(raise)?;
    match context.bridge.ask(Question::Permission, exchange)?.permission {
        Some(Permission::Granted) => Ok(true),
        Some(Permission::Denied) => Ok(false),
        Some(Permission::UnknownCommand) | None => Err(raise("ERR Invalid command passed to redis.acl_check_cmd()")),
    }
}

fn error_reply(lua: &Lua, _: &Context, args: MultiValue) -> mlua::Result<Value> {
    let Some(Value::String(text)) = only(&args) else { return field_table(lua, "err", WRONG_ARGUMENTS) };
    let text = text.as_bytes();
    field_table(lua, "err", &with_code(text.strip_prefix(b"-").unwrap_or(&text)))
}

fn sha1hex(lua: &Lua, context: &Context, args: MultiValue) -> mlua::Result<mlua::LuaString> {
    let value = only(&args).ok_or_else(|| raise("ERR wrong number of arguments"))?;
    let text = lua.coerce_string(value.clone())?.map(|text| text.as_bytes());
    let text = text.as_deref().unwrap_or_default();
    context.bridge.spend(text.len())?;
    lua.create_string(sha_of(text))
}

fn log(lua: &Lua, context: &Context, mut args: MultiValue) -> mlua::Result<()> {
    let level = args.pop_front().filter(|_| !args.is_empty());
    let level = level.ok_or_else(|| raise("ERR redis.log() requires two arguments or more."))?;
    let level = lua.coerce_number(level)?.ok_or_else(|| raise("ERR First argument must be a number (log level)."))?;
    let mut message = Vec::new();
    for part in args {
        let Some(part) = lua.coerce_string(part)? else { continue };
        let separator = (!message.is_empty()).then_some(&b' ');
        let room = LOG_BYTES_MAX - message.len();
        message.extend(separator.into_iter().chain(part.as_bytes().iter()).take(room));
    }
    // Debug formatting escapes line breaks, so that a script cannot forge a log line.
    let text = String::from_utf8_lossy(&message);
    match level as i64 {
        0 | 1 => tracing::debug!(?text, "a script logged"),
        2 => tracing::info!(?text, "a script logged"),
        3 => tracing::warn!(?text, "a script logged"),
        _ => return Err(raise("ERR Invalid log level.")),
    }
    context.bridge.spend(CALL_WORK)
}

fn setresp(lua: &Lua, context: &Context, args: MultiValue) -> mlua::Result<()> {
    let version = only(&args).ok_or_else(|| raise("ERR redis.setresp() requires one argument."))?;
    context.bridge.set_protocol(match lua.coerce_number(version.clone())?.unwrap_or_default() as i64 {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => return Err(raise("ERR RESP version must be 2 or 3.")),
    });
    Ok(())
}

/// Only checks its argument: every write is replicated.
fn set_repl(lua: &Lua, _: &Context, args: MultiValue) -> mlua::Result<()> {
    let flags = only(&args).ok_or_else(|| raise("ERR redis.set_repl() requires one argument."))?;
    match lua.coerce_number(flags.clone())?.unwrap_or_default() as i64 {
        0..=3 => Ok(()),
        _ => Err(raise("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")),
    }
}
