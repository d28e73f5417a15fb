//! The `redis` table that scripts and functions share. Hot path.
//!
//! These are Rust functions, not Lua wrappers, because `return redis.call(...)` to a Lua function would be a tail
//! call, and an error would lose the script's line. `direct.rs` answers most calls, and passes the others on to here.

use mlua::{Lua, MultiValue, Value};

use crate::protocol::Protocol;
use crate::script::bridge::{Bridge, CALL_WORK, Question, Word};
use crate::script::failure::raise;
use crate::script::host::Permission;
use crate::script::program::sha_of;
use crate::script::sandbox::{Context, Exports};
use crate::script::to_lua::{self, field_table};

/// The Redis version whose scripting API this is.
const VERSION: [u32; 3] = [7, 4, 0];
/// Bytes of one `redis.log` message. The rest is cut off.
const LOG_BYTES_MAX: usize = 4096;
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
    add_call(redis, "call", |_, error| Err(raise(error)))?;
    add_call(redis, "pcall", |lua, error| field_table(lua, "err", &error))?;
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

/// `failed` gets the command's error reply.
fn add_call(redis: &Exports<'_>, name: &str, failed: fn(&Lua, Vec<u8>) -> mlua::Result<Value>) -> mlua::Result<()> {
    let finish = move |lua: &Lua, context: &Context, ()| {
        let mut exchange = context.bridge.answer()?;
        context.bridge.check_heap(lua, exchange.reply.total_len())?;
        exchange.reply.fill_in();
        let reply = exchange.reply.buffer();
        match reply.strip_prefix(b"-") {
            Some(error) => failed(lua, with_code(error)),
            None => to_lua::read(lua, &context.bridge, reply),
        }
    };
    let run = move |lua: &Lua, context: &Context, words| match ask(&context.bridge, Question::Call, words)? {
        Ok(()) => finish(lua, context, ()),
        Err(problem) => failed(lua, problem.into()),
    };
    redis.add_call(name, run, finish)
}

/// The inner error says why the words make no command.
fn ask(bridge: &Bridge, question: Question, words: MultiValue) -> mlua::Result<Result<(), &'static str>> {
    if words.is_empty() {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut exchange = bridge.exchange();
    for word in words {
        match word {
            Value::String(text) => bridge.add_word(&mut exchange, Word::Text(&text.as_bytes()))?,
            Value::Integer(number) => bridge.add_word(&mut exchange, Word::Number(number as f64))?,
            Value::Number(number) => bridge.add_word(&mut exchange, Word::Number(number))?,
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        }
    }
    bridge.ask(question, exchange);
    Ok(Ok(()))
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
    ask(&context.bridge, Question::Permission, words)?.map_err(raise)?;
    match context.bridge.answer()?.permission {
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
