//! The `redis` table that scripts and functions share. Hot path.
//!
//! These are Rust functions, not Lua wrappers, because `return redis.call(...)` to a Lua function would be a tail
//! call, and an error would lose the script's line. Those that scripts call often work on the stack (`stack.rs`).

use kvorum_protocol::Protocol;
use mlua::{Lua, MultiValue, Value};

use crate::bridge::{Bridge, CALL_WORK, Exchange, Question};
use crate::builder::Builder;
use crate::failure::raise;
use crate::host::Permission;
use crate::program::sha_of;
use crate::sandbox::{Context, Exports};
use crate::stack::{self, Stack, Step};
use crate::to_lua;

/// The Redis version whose scripting API this is. Scripts are told this one, unless the node announces another.
pub const VERSION: [u8; 3] = [7, 4, 0];
/// Bytes of one `redis.log` message. The rest is cut off.
const LOG_BYTES_MAX: usize = 4096;
const CONSTANTS: [(&str, u32); 9] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
];

pub fn export(redis: &Exports<'_>, [major, minor, patch]: [u8; 3]) -> mlua::Result<()> {
    for (name, value) in CONSTANTS {
        redis.table.raw_set(name, value)?;
    }
    redis.table.raw_set("REDIS_VERSION", format!("{major}.{minor}.{patch}"))?;
    redis.table.raw_set("REDIS_VERSION_NUM", u32::from_be_bytes([0, major, minor, patch]))?;
    redis.add_on_stack("call", |bridge, stack| call(bridge, stack, |_, error| Err(raise(error))))?;
    redis.add_on_stack("pcall", |bridge, stack| {
        call(bridge, stack, |builder, error| field_table(builder, "err", error))
    })?;
    redis.add_on_stack("acl_check_cmd", acl_check_cmd)?;
    redis.add_on_stack("error_reply", |bridge, stack| {
        reply_table(bridge, stack, "err", |text| with_code(text.strip_prefix(b"-").unwrap_or(text)))
    })?;
    redis.add_on_stack("status_reply", |bridge, stack| reply_table(bridge, stack, "ok", <[u8]>::to_vec))?;
    redis.add("sha1hex", sha1hex)?;
    redis.add("log", log)?;
    redis.add("setresp", setresp)?;
    redis.add("set_repl", set_repl)
}

/// `failed` gets the command's error reply.
fn call(
    bridge: &Bridge,
    stack: Stack<'_>,
    failed: fn(&mut Builder<'_>, Vec<u8>) -> mlua::Result<()>,
) -> mlua::Result<()> {
    let mut exchange = match ask(bridge, Question::Call, &stack)? {
        Ok(exchange) => exchange,
        Err(problem) => return failed(&mut Builder::new(stack, bridge), problem.into()),
    };
    if !exchange.is_short() {
        bridge.check_heap(stack.heap_bytes(), exchange.reply.total_len())?;
    }
    exchange.reply.fill_in();
    let outcome = {
        let builder = &mut Builder::new(stack, bridge);
        let reply = exchange.reply.buffer();
        match reply.strip_prefix(b"-") {
            Some(error) => failed(builder, with_code(error)),
            None => to_lua::push(builder, reply).and_then(|()| builder.flush()),
        }
    };
    exchange.recycle();
    outcome
}

/// Sends the arguments to the host. The inner error says why they make no command.
fn ask(bridge: &Bridge, question: Question, stack: &Stack<'_>) -> mlua::Result<Result<Box<Exchange>, &'static str>> {
    if stack.argument_count() == 0 {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut exchange = bridge.exchange();
    for position in 1..=stack.argument_count() {
        if !bridge.add_word(&mut exchange, &stack.argument(position)?)? {
            return Ok(Err("ERR Lua redis lib command arguments must be strings or integers"));
        }
    }
    bridge.ask(question, &mut exchange)?;
    Ok(Ok(exchange))
}

/// Leaves the table `{[field] = text}` on the stack.
fn field_table(builder: &mut Builder<'_>, field: &'static str, text: Vec<u8>) -> mlua::Result<()> {
    builder.wrapped(field, |builder| builder.push(Step::String(text.into())))?;
    builder.flush()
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

fn acl_check_cmd(bridge: &Bridge, mut stack: Stack<'_>) -> mlua::Result<()> {
    match ask(bridge, Question::Permission, &stack)?.map_err(raise)?.permission {
        Some(Permission::Granted) => stack.apply(&[Step::Boolean(true)]),
        Some(Permission::Denied) => stack.apply(&[Step::Boolean(false)]),
        Some(Permission::UnknownCommand) | None => Err(raise("ERR Invalid command passed to redis.acl_check_cmd()")),
    }
}

/// `redis.error_reply` or `redis.status_reply`. `text_of` makes the field's value from the only argument.
fn reply_table(
    bridge: &Bridge,
    stack: Stack<'_>,
    field: &'static str,
    text_of: fn(&[u8]) -> Vec<u8>,
) -> mlua::Result<()> {
    let (field, text) = match stack.argument(1)? {
        stack::Value::String(text) if stack.argument_count() == 1 => (field, text_of(text)),
        _ => ("err", b"ERR wrong number or type of arguments".to_vec()),
    };
    field_table(&mut Builder::new(stack, bridge), field, text)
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
        let available = LOG_BYTES_MAX - message.len();
        message.extend(separator.into_iter().chain(part.as_bytes().iter()).take(available));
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
