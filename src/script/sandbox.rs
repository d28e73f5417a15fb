//! Builds the globals that scripts see. The functions that need Rust are made here; `sandbox.lua` chooses among Lua's
//! own, guards them and makes everything read-only.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};
use parking_lot::Mutex;

use crate::script::bridge::Bridge;
use crate::script::compile::Compiler;
use crate::script::failure::{BUILTIN_CHUNK, Failure, Failures};
use crate::script::random::Random;
use crate::script::register::Registrations;
use crate::script::{api, direct, libraries, random, register, strings};

/// Bytes of a `loadstring` chunk's name. Lua shows no more than this in messages.
const CHUNK_NAME_BYTES_MAX: usize = 80;

/// What an interpreter shares with its callbacks.
#[derive(Default)]
pub struct Context {
    pub bridge: Bridge,
    pub failures: Failures,
    /// Set by the error handler of the sandbox's entry points.
    pub failure: Mutex<Option<Failure>>,
    pub random: Mutex<Random>,
    /// `Some` while a library is being loaded.
    pub registrations: Mutex<Option<Registrations>>,
}

/// The ways into Lua. Each `run_` function selects its set of globals and calls its first argument.
pub struct Sandbox {
    pub run_script: Function,
    pub run_function: Function,
    pub run_library: Function,
    pub compiler: Compiler,
}

/// A Lua table that is being filled with Rust functions.
pub struct Exports<'a> {
    lua: &'a Lua,
    context: &'a Arc<Context>,
    pub table: Table,
}

impl<'a> Exports<'a> {
    fn new(lua: &'a Lua, context: &'a Arc<Context>) -> mlua::Result<Self> {
        Ok(Self { lua, context, table: lua.create_table()? })
    }

    pub fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, &Context, A) -> mlua::Result<R> + Send + 'static,
    ) -> mlua::Result<()> {
        self.table.raw_set(name, self.function(function)?)
    }

    /// See [`direct::make_call`].
    pub fn add_call(
        &self,
        name: &str,
        run: impl Fn(&Lua, &Context, MultiValue) -> mlua::Result<Value> + Send + 'static,
        finish: impl Fn(&Lua, &Context, ()) -> mlua::Result<Value> + Send + 'static,
    ) -> mlua::Result<()> {
        self.table
            .raw_set(name, direct::make_call(self.lua, self.context, self.function(run)?, self.function(finish)?)?)
    }

    fn function<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        function: impl Fn(&Lua, &Context, A) -> mlua::Result<R> + Send + 'static,
    ) -> mlua::Result<Function> {
        let context = Arc::clone(self.context);
        self.lua.create_function(move |lua, args| function(lua, &context, args))
    }
}

impl Sandbox {
    pub fn install(lua: &Lua, context: &Arc<Context>) -> mlua::Result<Self> {
        let stock = lua.globals();
        let compiler = Compiler { load: stock.raw_get("load")? };
        let redis = Exports::new(lua, context)?;
        api::export(&redis)?;
        let native = Exports::new(lua, context)?;
        export_builtins(&native, compiler.clone())?;
        strings::export(&native)?;
        random::export(&native)?;
        register::export(&native)?;
        let extensions = lua.create_table()?;
        libraries::install(lua, &extensions)?;

        let chunk = lua.load(include_str!("sandbox.lua")).set_name(format!("={BUILTIN_CHUNK}"));
        let (globals, run_script, run_function, run_library) =
            chunk.call((stock, native.table, redis.table, extensions))?;
        // Every chunk that is compiled from now on, and every coroutine, inherits these globals.
        lua.set_globals(globals)?;
        Ok(Self { run_script, run_function, run_library, compiler })
    }
}

fn export_builtins(native: &Exports<'_>, compiler: Compiler) -> mlua::Result<()> {
    static CLOCK_START: LazyLock<Instant> = LazyLock::new(Instant::now);
    native.add("clock", |_, _, ()| Ok(CLOCK_START.elapsed().as_secs_f64()))?;
    native.add("spend", |_, context, work: f64| context.bridge.spend(work as usize))?;
    native.add("check_heap", |lua, context, bytes: f64| context.bridge.check_heap(lua, bytes as usize))?;
    // § mlua notes the current coroutine when a callback begins, and restores the note when it ends. At the stack's
    // limit a failing finalizer can jump past that end. A callback around each resume restores the note in any case,
    // so that it never names a coroutine which has been freed.
    native.add("enclose", |_, _, body: Function| body.call::<()>(()))?;
    native.add("caught", |lua, context, error: Value| context.failures.caught(lua, &context.bridge, error))?;
    native.add("uncaught", |lua, context, error: Value| {
        if !context.bridge.is_stopped() {
            // A failure here would call this handler again. The interpreter describes the error then, without a line.
            let failure = context.failures.uncaught(lua, &context.bridge, error.clone()).ok();
            *context.failure.lock() = failure;
        }
        Ok(error)
    })?;
    native.add("compile", move |lua, context, (source, name): (LuaString, LuaString)| {
        let name = name.as_bytes();
        let name = String::from_utf8_lossy(&name[..name.len().min(CHUNK_NAME_BYTES_MAX)]);
        compiler.compile(lua, &context.bridge, &source.as_bytes(), &name)
    })
}
