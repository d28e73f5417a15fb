//! One sandboxed Lua state and the programs that it has compiled. Hot path.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use mlua::{Function, HookTriggers, Lua, LuaOptions, RegistryKey, StdLib, Table, Value, VmState};

use crate::protocol::Reply;
use crate::script::bridge::TICK_INSTRUCTIONS;
use crate::script::error::ScriptError;
use crate::script::failure::Failure;
use crate::script::host::{Host, Limits};
use crate::script::program::{FunctionInfo, Library, Program, Script};
use crate::script::sandbox::{Context, Sandbox};
use crate::script::{libraries, shebang, to_reply};

/// An interpreter whose live heap is larger after a run is dropped instead of pooled.
const IDLE_HEAP_BYTES_MAX: usize = 64 << 20;
/// Heap growth after which a run is followed by a full collection, so that idle interpreters hold little garbage.
const IDLE_GARBAGE_BYTES_MAX: usize = 4 << 20;
/// The least number of compiled scripts at which those that left the cache are freed.
const SWEEP_COUNT_MIN: usize = 64;
/// What Lua allocates for a string beside its bytes.
const STRING_HEADER_BYTES: usize = 25;

pub struct Interpreter {
    sandbox: Sandbox,
    context: Arc<Context>,
    /// Both maps are keyed by a program's address, which the `Weak` keeps from being reused.
    scripts: HashMap<usize, (Weak<Script>, RegistryKey)>,
    libraries: HashMap<usize, (Weak<Library>, Vec<RegistryKey>)>,
    sweep_at_count: usize,
    flush_count: u64,
    collected_heap_bytes: usize,
    lua: Lua,
}

/// The outer error stops the run; the inner one is the client's mistake.
type Loaded<T> = mlua::Result<Result<T, ScriptError>>;

impl Interpreter {
    pub fn new() -> Self {
        Self::build().expect("no memory limit applies yet, and the sandbox's code is our own")
    }

    fn build() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        let context = Arc::new(Context::default());
        let sandbox = Sandbox::install(&lua, &context)?;
        let hooked = Arc::clone(&context);
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(TICK_INSTRUCTIONS), move |lua, _| {
            hooked.bridge.tick(lua).map(|()| VmState::Continue)
        })?;
        lua.gc_collect()?;
        Ok(Self {
            sandbox,
            context,
            scripts: HashMap::new(),
            libraries: HashMap::new(),
            sweep_at_count: SWEEP_COUNT_MIN,
            flush_count: 0,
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
        if self.context.bridge.is_stopped() || self.context.failures.has_overflowed() {
            return false;
        }
        if self.heap_bytes() > self.collected_heap_bytes * 2 + IDLE_GARBAGE_BYTES_MAX {
            self.collect();
        }
        self.heap_bytes() <= IDLE_HEAP_BYTES_MAX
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
        self.serve(limits, host, |this| {
            let function = match program {
                Program::Script(script) => this.script_function(script)?,
                Program::Function(library, index) => this.library_function(library, *index)?,
            };
            match function {
                Ok(function) => this.call(program, function, words, reply).map(Ok),
                Err(error) => Ok(Err(error)),
            }
        })
    }

    fn serve<T>(
        &mut self,
        limits: Limits,
        host: &mut dyn Host,
        body: impl FnOnce(&mut Self) -> Loaded<T>,
    ) -> Result<T, ScriptError> {
        let (context, lua) = (Arc::clone(&self.context), self.lua.clone());
        context.bridge.serve(&lua, limits, host, || body(self))?
    }

    fn call(&self, program: &Program, function: Function, words: [&[&[u8]]; 2], reply: &mut Reply) -> mlua::Result<()> {
        let enter = match program {
            Program::Script(_) => &self.sandbox.run_script,
            Program::Function(..) => &self.sandbox.run_function,
        };
        let (keys, args) = (self.list(words[0])?, self.list(words[1])?);
        self.context.random.lock().start_run();
        libraries::reset(&self.lua);
        match self.enter(enter, (function, keys, args))? {
            Ok(value) => to_reply::write(&self.context.bridge, &value, reply)?,
            Err(Failure { text, position: None }) => reply.error(&format!("{text} script: {}.", program.name())),
            Err(Failure { text, position: Some(position) }) => {
                reply.error(&format!("{text} script: {}, on {position}.", program.name()));
            }
        }
        Ok(())
    }

    /// Calls one of the sandbox's entry points, each of which returns what `xpcall` does.
    fn enter(&self, entry: &Function, args: impl mlua::IntoLuaMulti) -> mlua::Result<Result<Value, Failure>> {
        let Context { bridge, failures, failure, .. } = &*self.context;
        let (is_ok, value): (bool, Value) = bridge.limited(&self.lua, || entry.call(args))?;
        if is_ok {
            return Ok(Ok(value));
        }
        bridge.check()?;
        // Lua skips the error handler when memory runs out, and the handler itself can fail.
        let described = failure.lock().take();
        described.map_or_else(|| failures.uncaught(&self.lua, bridge, value), Ok).map(Err)
    }

    fn list(&self, words: &[&[u8]]) -> mlua::Result<Table> {
        let list = self.lua.create_table_with_capacity(words.len(), 0)?;
        self.context.bridge.check_heap(&self.lua, words.iter().map(|word| STRING_HEADER_BYTES + word.len()).sum())?;
        for (index, word) in words.iter().enumerate() {
            list.raw_seti(index + 1, self.lua.create_string(word)?)?;
            self.context.bridge.spend(1)?;
        }
        Ok(list)
    }

    fn script_function(&mut self, script: &Arc<Script>) -> Loaded<Function> {
        let address = Arc::as_ptr(script).addr();
        if let Some((_, key)) = self.scripts.get(&address) {
            return self.lua.registry_value(key).map(Ok);
        }
        if self.scripts.len() >= self.sweep_at_count {
            self.sweep();
        }
        let function = self.compile(script.source(), "@user_script")?;
        if let Ok(function) = &function {
            self.scripts.insert(address, (Arc::downgrade(script), self.lua.create_registry_value(function)?));
        }
        Ok(function.map_err(ScriptError::ScriptSyntax))
    }

    fn library_function(&mut self, library: &Arc<Library>, index: usize) -> Loaded<Function> {
        let address = Arc::as_ptr(library).addr();
        if !self.libraries.contains_key(&address) {
            let callbacks = match self.register_functions(library.source())? {
                Ok((functions, callbacks)) if functions == library.functions => callbacks,
                Ok(_) => return Ok(Err(ScriptError::Registration("ERR the library's functions changed".to_owned()))),
                Err(error) => return Ok(Err(error)),
            };
            self.libraries.insert(address, (Arc::downgrade(library), callbacks));
        }
        self.lua.registry_value(&self.libraries[&address].1[index]).map(Ok)
    }

    fn register_functions(&mut self, source: &[u8]) -> Loaded<(Vec<FunctionInfo>, Vec<RegistryKey>)> {
        self.sweep();
        let chunk = match self.compile(source, "@user_function")? {
            Ok(chunk) => chunk,
            Err(message) => return Ok(Err(ScriptError::LibrarySyntax(message))),
        };
        *self.context.registrations.lock() = Some(Default::default());
        let outcome = self.enter(&self.sandbox.run_library, chunk);
        let registrations = self.context.registrations.lock().take().expect("it was set above");
        Ok(match outcome? {
            Err(failure) => Err(ScriptError::Registration(failure.text)),
            Ok(_) if registrations.functions.is_empty() => Err(ScriptError::NoFunctions),
            Ok(_) => Ok((registrations.functions, registrations.callbacks)),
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
