//! The way from `redis.call` to the host and back, on Lua's C interface. Hot path.
//!
//! Through mlua, each argument and each part of a reply becomes a counted reference, and reaching a borrowed host takes
//! a second, protected call. So the common case is done here: arguments that are strings or numbers, and a short reply of
//! integers, strings and arrays. Everything else, and every error, is passed on to the functions in `api.rs`. A call of
//! GET then takes 0.6 µs in place of 1.1. Miri cannot run Lua's C code, so check changes here with valgrind.
//!
//! § A Lua error is a `longjmp`. No frame here owns anything that needs dropping while it calls a Lua function that
//! allocates.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::NonNull;
use std::sync::Arc;

use mlua::ffi::{self, lua_State};
use mlua::{Function, LightUserData, Lua};

use crate::protocol::parse_integer;
use crate::script::bridge::{Bridge, Question, Word};
use crate::script::host::Host;
use crate::script::sandbox::Context;

/// Each level takes a stack slot, of which a C function has twenty.
const DEPTH_MAX: usize = 8;
/// The upvalues of `call`.
const CONTEXT: c_int = ffi::lua_upvalueindex(1);
const RUN: c_int = ffi::lua_upvalueindex(2);
const FINISH: c_int = ffi::lua_upvalueindex(3);

thread_local! {
    /// Points to the `&mut dyn Host` of the innermost `lend_host` on this thread, unless that host is in use.
    static HOST: Cell<Option<NonNull<c_void>>> = const { Cell::new(None) };
}

/// Puts its value back into `HOST`.
struct Restore(Option<NonNull<c_void>>);

impl Drop for Restore {
    fn drop(&mut self) {
        HOST.set(self.0);
    }
}

/// Runs `body` with `host` within reach of [`with_host`]. No Lua error may leave `body`.
pub fn lend_host<T>(mut host: &mut dyn Host, body: impl FnOnce() -> T) -> T {
    let _restore = Restore(HOST.replace(Some(NonNull::from(&mut host).cast())));
    body()
}

/// `None` outside of [`lend_host`].
pub fn with_host<T>(work: impl FnOnce(&mut dyn Host) -> T) -> Option<T> {
    let taken = Restore(HOST.take());
    // SAFETY: the pointer is set only while `lend_host` runs on this thread and leaves its host alone. Taking it out
    // makes this the only reference, and `work` cannot keep that reference.
    let host = unsafe { taken.0?.cast::<&mut dyn Host>().as_mut() };
    Some(work(&mut **host))
}

/// Makes `redis.call` or `redis.pcall`. `run` does the whole job with the same arguments, and `finish` takes over when
/// the host has answered. § Both must hold `context`, which keeps it alive for as long as the result can be called.
pub fn make_call(lua: &Lua, context: &Arc<Context>, run: Function, finish: Function) -> mlua::Result<Function> {
    let upvalues = (LightUserData(Arc::as_ptr(context).cast_mut().cast()), run, finish);
    // SAFETY: `exec_raw` has pushed the three upvalues, and protects the call.
    unsafe { lua.exec_raw(upvalues, |state| ffi::lua_pushcclosure(state, call, 3)) }
}

unsafe extern "C-unwind" fn call(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with a valid state and the upvalues of `make_call`. The reply lies in the bridge's exchange,
    // which nothing touches before the next command: pushing values runs no code of the script.
    unsafe {
        let bridge = &(*ffi::lua_touserdata(state, CONTEXT).cast::<Context>()).bridge;
        if !ask(state, bridge) {
            ffi::lua_pushvalue(state, RUN);
            ffi::lua_insert(state, 1);
            ffi::lua_call(state, ffi::lua_gettop(state) - 1, 1);
            return 1;
        }
        ffi::lua_settop(state, 0);
        if bridge.short_reply().and_then(|reply| push_reply(state, &*reply, 0)).is_none() {
            ffi::lua_settop(state, 0);
            ffi::lua_pushvalue(state, FINISH);
            ffi::lua_call(state, 0, 1);
        }
        1
    }
}

/// Sends the arguments on the stack to the host. False if they make no command. This raises no Lua error.
unsafe fn ask(state: *mut lua_State, bridge: &Bridge) -> bool {
    let mut exchange = bridge.exchange();
    // SAFETY: the indexes are within the stack, which keeps the strings alive. Neither conversion allocates.
    let are_words = unsafe {
        (1..=ffi::lua_gettop(state)).all(|index| {
            let word = match ffi::lua_type(state, index) {
                ffi::LUA_TSTRING => {
                    let mut length = 0;
                    let start = ffi::lua_tolstring(state, index, &raw mut length);
                    Word::Text(std::slice::from_raw_parts(start.cast(), length))
                }
                ffi::LUA_TNUMBER => Word::Number(ffi::lua_tonumber(state, index)),
                _ => return false,
            };
            bridge.add_word(&mut exchange, word).is_ok()
        })
    };
    let is_command = are_words && !exchange.ranges.is_empty();
    if is_command {
        bridge.ask(Question::Call, exchange);
    }
    is_command
}

/// Pushes the first value of `reply`, as `to_lua.rs` would, and returns the rest. `None` if it is of another kind.
unsafe fn push_reply(state: *mut lua_State, reply: &[u8], depth: usize) -> Option<&[u8]> {
    let end = reply.iter().position(|byte| *byte == b'\r').filter(|_| depth < DEPTH_MAX)?;
    let ((kind, line), mut rest) = (reply[..end].split_first()?, reply.get(end + 2..)?);
    // SAFETY: the state is valid, and the depth keeps to the free stack slots.
    unsafe {
        match kind {
            b':' => ffi::lua_pushnumber(state, parse_integer(line)? as f64),
            b'$' | b'*' if line == b"-1" => ffi::lua_pushboolean(state, 0),
            b'$' => {
                let (text, behind) = rest.split_at_checked(usize::try_from(parse_integer(line)?).ok()?)?;
                ffi::lua_pushlstring_(state, text.as_ptr().cast(), text.len());
                rest = behind.get(2..)?;
            }
            b'+' => {
                ffi::lua_createtable(state, 0, 1);
                ffi::lua_pushlstring_(state, line.as_ptr().cast(), line.len());
                ffi::lua_setfield(state, -2, c"ok".as_ptr());
            }
            b'*' => {
                let count = c_int::try_from(parse_integer(line)?).ok().filter(|count| *count as usize <= rest.len())?;
                ffi::lua_createtable(state, count, 0);
                for index in 1..=count {
                    rest = push_reply(state, rest, depth + 1)?;
                    ffi::lua_rawseti_(state, -2, index);
                }
            }
            _ => return None,
        }
    }
    Some(rest)
}
