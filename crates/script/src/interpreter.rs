//! One sandboxed Lua state and the programs that it has compiled. Hot path.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kvorum_protocol::Reply;
use mlua::{Function, Lua, LuaOptions, RegistryKey, StdLib};

use crate::bridge::TICK_INSTRUCTIONS;
use crate::builder::{Builder, STRING_HEADER_BYTES};
use crate::error::ScriptError;
use crate::failure::Failure;
use crate::host::{Host, Limits, Stop};
use crate::program::{FunctionInfo, Library, Program, Script};
use crate::sandbox::{Context, Sandbox};
use crate::stack::{self, Registered, Step, Value};
use crate::to_lua::ELEMENT_BYTES;
use crate::{shebang, to_reply};

/// An interpreter whose live heap is larger after a run is dropped instead of pooled.
const IDLE_HEAP_BYTES_MAX: usize = 64 << 20;
/// Heap growth after which a run is followed by a full collection, so that idle interpreters hold little garbage.
const IDLE_GARBAGE_BYTES_MAX: usize = 4 << 20;
/// The least number of compiled scripts at which those that left the cache are freed.
const SWEEP_COUNT_MIN: usize = 64;

pub struct Interpreter {
    sandbox: Sandbox,
    context: Arc<Context>,
    /// Both maps are keyed by a program's address, which the `Weak` keeps from being reused.
    scripts: BTreeMap<usize, (Weak<Script>, RegistryKey)>,
    libraries: BTreeMap<usize, (Weak<Library>, Vec<RegistryKey>)>,
    sweep_at_count: usize,
    flush_count: u64,
    collected_heap_bytes: usize,
    /// The heap after the last run.
    pub idle_bytes: usize,
    /// What its read-only globals announce.
    pub redis_version: [u8; 3],
    lua: Lua,
}

/// The outer error stops the run; the inner one is the client's mistake.
type Loaded<T> = mlua::Result<Result<T, ScriptError>>;

impl Interpreter {
    pub fn new(redis_version: [u8; 3]) -> Self {
        Self::build(redis_version).expect("no memory limit applies yet, and the sandbox's code is our own")
    }

    fn build(redis_version: [u8; 3]) -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        let context = Arc::new(Context::default());
        let sandbox = Sandbox::install(&lua, &context, redis_version)?;
        let hooked = Arc::clone(&context);
        stack::set_hook(&lua, TICK_INSTRUCTIONS, move |mut stack| hooked.bridge.tick(&mut stack))?;
        lua.gc_collect()?;
        Ok(Self {
            sandbox,
            context,
            scripts: BTreeMap::new(),
            libraries: BTreeMap::new(),
            sweep_at_count: SWEEP_COUNT_MIN,
            flush_count: 0,
            idle_bytes: 0,
            redis_version,
            collected_heap_bytes: lua.used_memory(),
            lua,
        })
    }

    pub fn heap_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// Frees compiled scripts if the cache has been flushed since the last call.
    pub fn note_flushes(&mut self, flush_count: u64) {
        if std::mem::replace(&mut self.flush_count, flush_count) != flush_count {
            self.collect();
        }
    }

    /// Tidies up after a run. False if the interpreter must be dropped instead.
    pub fn make_reusable(&mut self) -> bool {
        if self.context.failures.has_overflowed()
            || self.context.bridge.take_stop().is_some_and(|stop| !self.recover(stop))
        {
            return false;
        }
        if self.heap_bytes() > self.collected_heap_bytes * 2 + IDLE_GARBAGE_BYTES_MAX {
            self.collect();
        }
        self.idle_bytes = self.heap_bytes();
        self.idle_bytes <= IDLE_HEAP_BYTES_MAX
    }

    pub fn load_script(
        &mut self,
        script: &Arc<Script>,
        limits: Limits,
        host: &mut dyn Host,
    ) -> Result<(), ScriptError> {
        self.serve(limits, host, |this| this.script_function(script)).map(drop)
    }

    pub fn load_library(
        &mut self,
        source: &[u8],
        limits: Limits,
        host: &mut dyn Host,
    ) -> Result<Arc<Library>, ScriptError> {
        let name = shebang::library_name(source)?;
        let (functions, callbacks) = self.serve(limits, host, |this| this.register_functions(source))?;
        let library = Arc::new(Library { source: source.into(), name, functions });
        self.libraries.insert(Arc::as_ptr(&library).addr(), (Arc::downgrade(&library), callbacks));
        Ok(library)
    }

    /// `words` are the keys and the arguments. After an error, `reply` may hold a part of a reply.
    pub fn run(
        &mut self,
        program: &Program,
        words: [&[&[u8]]; 2],
        limits: Limits,
        host: &mut dyn Host,
        reply: &mut Reply,
    ) -> Result<(), ScriptError> {
        let outcome = self.serve(limits, host, |this| {
            let function = match program {
                Program::Script(script) => this.script_function(script)?,
                Program::Function(library, index) => this.library_function(library, *index)?,
            };
            match function {
                Ok(function) => this.call(program, function, words, reply).map(Ok),
                Err(error) => Ok(Err(error)),
            }
        });
        // § A library's variables outlive its calls, and a stopped call may have changed them. The next call loads the
        // library again. Scripts have no such state.
        if let (Err(ScriptError::Stopped(_)), Program::Function(library, _)) = (&outcome, program) {
            self.libraries.remove(&Arc::as_ptr(library).addr());
        }
        outcome
    }

    /// Clears away a stopped run, which saves compiling every script again. § The next run must see nothing of it.
    ///
    /// False if mlua may have met an error where it expects none: if memory ran out, or if the stop overtook an error,
    /// which may have been an overflow.
    fn recover(&self, stop: Stop) -> bool {
        let Context { failures, failure, .. } = &*self.context;
        *failure.lock() = None;
        stop != Stop::MemoryLimit
            && self.sandbox.leave.call::<u64>(()).is_ok_and(|unsuccessful| unsuccessful == failures.caught_count())
    }

    fn serve<T>(
        &mut self,
        limits: Limits,
        host: &mut dyn Host,
        body: impl FnOnce(&mut Self) -> Loaded<T>,
    ) -> Result<T, ScriptError> {
        let context = Arc::clone(&self.context);
        let lua = self.lua.clone();
        context.bridge.serve(&lua, limits, host, || body(self))?
    }

    fn call(
        &self,
        program: &Program,
        function: Registered,
        words: [&[&[u8]]; 2],
        reply: &mut Reply,
    ) -> mlua::Result<()> {
        let entry = match program {
            Program::Script(_) => &self.sandbox.run_script,
            Program::Function(..) => &self.sandbox.run_function,
        };
        self.context.random.lock().start_run();
        self.sandbox.json_settings.reset();
        match self.enter(entry, function, &words, |value| to_reply::write(&self.context.bridge, &value, reply))? {
            Ok(()) => (),
            Err(Failure { text, position: None }) => reply.error(&format!("{text} script: {}.", program.name())),
            Err(Failure { text, position: Some(position) }) => {
                reply.error(&format!("{text} script: {}, on {position}.", program.name()));
            }
        }
        Ok(())
    }

    /// Calls one of the sandbox's entry points with `function` and a table for each of `lists`. `read` gets the result.
    fn enter(
        &self,
        entry: &RegistryKey,
        function: Registered,
        lists: &[&[&[u8]]],
        read: impl FnOnce(Value<'_>) -> mlua::Result<()>,
    ) -> mlua::Result<Result<(), Failure>> {
        let Context { bridge, failures, failure, .. } = &*self.context;
        let functions = [(&self.sandbox.uncaught).into(), entry.into(), function];
        let outcome = bridge.limited(&self.lua, || {
            stack::call(&self.lua, |stack| push_call(&mut Builder::new(stack, bridge), functions, lists), read)
        })?;
        let Err(error) = outcome else { return Ok(Ok(())) };
        if bridge.is_stopped() {
            return failures.uncaught(&self.lua, bridge, error).map(Err);
        }
        self.sandbox.leave.call::<()>(())?;
        // Lua skips the error handler when memory runs out, and the handler itself can fail.
        let described = failure.lock().take();
        described.map_or_else(|| failures.uncaught(&self.lua, bridge, error), Ok).map(Err)
    }

    fn script_function(&mut self, script: &Arc<Script>) -> Loaded<Registered> {
        let address = Arc::as_ptr(script).addr();
        if let Some((_, key)) = self.scripts.get(&address) {
            return Ok(Ok(key.into()));
        }
        if self.scripts.len() >= self.sweep_at_count {
            self.sweep();
        }
        let key = match self.compile(script.source(), "@user_script")? {
            Ok(function) => self.lua.create_registry_value(function)?,
            Err(message) => return Ok(Err(ScriptError::ScriptSyntax(message))),
        };
        let function = Registered::from(&key);
        self.scripts.insert(address, (Arc::downgrade(script), key));
        Ok(Ok(function))
    }

    fn library_function(&mut self, library: &Arc<Library>, index: usize) -> Loaded<Registered> {
        let address = Arc::as_ptr(library).addr();
        if !self.libraries.contains_key(&address) {
            let callbacks = match self.register_functions(library.source())? {
                Ok((functions, callbacks)) if functions == library.functions => callbacks,
                Ok(_) => {
                    return Ok(Err(ScriptError::Registration(
                        "ERR the library's functions changed; load it again with FUNCTION LOAD REPLACE".to_owned(),
                    )));
                }
                Err(error) => return Ok(Err(error)),
            };
            self.libraries.insert(address, (Arc::downgrade(library), callbacks));
        }
        Ok(Ok((&self.libraries[&address].1[index]).into()))
    }

    fn register_functions(&mut self, source: &[u8]) -> Loaded<(Vec<FunctionInfo>, Vec<RegistryKey>)> {
        self.sweep();
        let chunk = match self.compile(source, "@user_function")? {
            Ok(chunk) => self.lua.create_registry_value(chunk)?,
            Err(message) => return Ok(Err(ScriptError::LibrarySyntax(message))),
        };
        *self.context.registrations.lock() = Some(Default::default());
        let outcome = self.enter(&self.sandbox.run_library, (&chunk).into(), &[], |_| Ok(()));
        let registrations = self.context.registrations.lock().take().expect("it was set above");
        self.lua.remove_registry_value(chunk)?;
        Ok(match outcome? {
            Err(failure) => Err(ScriptError::Registration(failure.text)),
            Ok(()) if registrations.functions.is_empty() => Err(ScriptError::NoFunctions),
            Ok(()) => Ok((registrations.functions, registrations.callbacks)),
        })
    }

    fn compile(&self, source: &[u8], chunk_name: &str) -> mlua::Result<Result<Function, String>> {
        self.sandbox.compiler.compile(&self.lua, &self.context.bridge, shebang::body(source), chunk_name)
    }

    /// Forgets the programs that nobody else holds: flushed or evicted scripts, deleted or replaced libraries.
    fn sweep(&mut self) {
        self.scripts.retain(|_, (script, _)| script.strong_count() > 0);
        self.libraries.retain(|_, (library, _)| library.strong_count() > 0);
        self.sweep_at_count = SWEEP_COUNT_MIN.max(self.scripts.len() * 2);
        self.lua.expire_registry_values();
    }

    fn collect(&mut self) {
        self.sweep();
        self.lua.gc_collect().expect("only mlua's own values have finalizers, and no limit applies between runs");
        self.collected_heap_bytes = self.heap_bytes();
    }
}

/// Pushes `functions`, and a table of strings for each of `lists`.
fn push_call<'a>(builder: &mut Builder<'a>, functions: [Registered; 3], lists: &[&[&'a [u8]]]) -> mlua::Result<()> {
    let words = lists.iter().copied().flatten();
    let bytes = words.map(|word| ELEMENT_BYTES + STRING_HEADER_BYTES + word.len()).sum();
    builder.bridge.check_heap(builder.stack.heap_bytes(), bytes)?;
    functions.into_iter().try_for_each(|function| builder.push(Step::Registered(function)))?;
    for words in lists {
        builder.push(Step::Table { elements: words.len(), fields: 0 })?;
        for (word, index) in words.iter().zip(1..) {
            builder.string(word)?;
            builder.push(Step::SetElement(index))?;
        }
    }
    builder.flush()
}
