//! Builds the globals that scripts see. The functions that need Rust are made here; `sandbox.lua` chooses among Lua's
//! own, guards them and makes everything read-only.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, LuaString, RegistryKey, Table, Value};
use parking_lot::Mutex;

use crate::bridge::Bridge;
use crate::compile::Compiler;
use crate::failure::{BUILTIN_CHUNK, Failure, Failures};
use crate::libraries::SharedSettings;
use crate::random::Random;
use crate::register::Registrations;
use crate::stack::{self, Stack};
use crate::{api, libraries, random, register, strings};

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
    pub run_script: RegistryKey,
    pub run_function: RegistryKey,
    pub run_library: RegistryKey,
    /// The error handler for those three.
    pub(crate) uncaught: RegistryKey,
    /// Releases the keys and arguments of a script that has not returned. Returns how many protected calls and resumes
    /// have ever begun without succeeding.
    pub(crate) leave: Function,
    pub(crate) json_settings: SharedSettings,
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
        let context = Arc::clone(self.context);
        self.table.raw_set(name, self.lua.create_function(move |lua, args| function(lua, &context, args))?)
    }

    /// Adds a function that takes its arguments from the stack and leaves its results there.
    pub(crate) fn add_on_stack(
        &self,
        name: &str,
        function: impl Fn(&Bridge, Stack<'_>) -> mlua::Result<()> + Send + Sync + 'static,
    ) -> mlua::Result<()> {
        self.add_on_stack_with_context(name, move |context, stack| function(&context.bridge, stack))
    }

    pub(crate) fn add_on_stack_with_context(
        &self,
        name: &str,
        function: impl Fn(&Context, Stack<'_>) -> mlua::Result<()> + Send + Sync + 'static,
    ) -> mlua::Result<()> {
        let context = Arc::clone(self.context);
        self.table.raw_set(name, stack::function(self.lua, move |stack| function(&context, stack))?)
    }
}

impl Sandbox {
    pub fn install(lua: &Lua, context: &Arc<Context>, redis_version: [u8; 3]) -> mlua::Result<Self> {
        stack::install(lua)?;
        let stock = lua.globals();
        let compiler = Compiler { load: stock.raw_get("load")? };
        let redis = Exports::new(lua, context)?;
        api::export(&redis, redis_version)?;
        let native = Exports::new(lua, context)?;
        export_builtins(&native, compiler.clone())?;
        strings::export(&native)?;
        random::export(&native)?;
        register::export(&native)?;
        let extensions = lua.create_table()?;
        let json_settings = libraries::install(lua, context, &extensions)?;
        let uncaught = native.table.raw_get("uncaught")?;

        let chunk = lua.load(include_str!("sandbox.lua")).set_name(format!("={BUILTIN_CHUNK}"));
        let (globals, run_script, run_function, run_library, leave) =
            chunk.call((stock, native.table, redis.table, extensions))?;
        // Every chunk that is compiled from now on, and every coroutine, inherits these globals.
        lua.set_globals(globals)?;
        Ok(Self { run_script, run_function, run_library, uncaught, leave, json_settings, compiler })
    }
}

fn export_builtins(native: &Exports<'_>, compiler: Compiler) -> mlua::Result<()> {
    static CLOCK_START: LazyLock<Instant> = LazyLock::new(Instant::now);
    native.add("clock", |_, _, ()| Ok(CLOCK_START.elapsed().as_secs_f64()))?;
    native.add("spend", |_, context, work: f64| context.bridge.spend(work as usize))?;
    native
        .add("check_heap", |lua, context, bytes: f64| context.bridge.check_heap(lua.used_memory(), bytes as usize))?;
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
