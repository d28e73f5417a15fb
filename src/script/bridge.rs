//! How Lua's callbacks reach the host of the current run, and how a run is stopped. Hot path.
//!
//! Callbacks are made once per interpreter and must be `'static`, but the host is borrowed for one run. So each run
//! makes one scoped Lua function that holds the host, and callbacks call that function.
//!
//! § No lock here is held while Lua code runs or allocates, since a Lua error is a `longjmp`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use mlua::{Function, Lua};
use parking_lot::Mutex;

use crate::protocol::{ArgRange, Args, Protocol, Reply};
use crate::script::host::{Host, Limits, Permission, Stop};

/// Work between two polls. A unit is about one Lua instruction.
pub const POLL_WORK: usize = 4096;
/// Bytes that count as one unit of work when they are copied or compared.
pub const BYTES_PER_WORK: usize = 16;
/// Lua instructions between two calls of [`Bridge::tick`].
pub const TICK_INSTRUCTIONS: u32 = 128;
/// A poll is a Lua call, so it fails at the stack's limit. A script that stays there is stopped after so many polls.
const FAILED_POLLS_MAX: usize = 4;
/// An exchange's buffers are freed after a command or reply larger than this.
const KEPT_BYTES_MAX: usize = 64 * 1024;

/// The state that an interpreter's callbacks share. Only one thread uses it at a time.
#[derive(Default)]
pub struct Bridge {
    host: Mutex<Option<Function>>,
    exchange: Mutex<Option<Box<Exchange>>>,
    /// § A stop is final: every place that catches errors checks it, and the interpreter is not used again.
    stop: Mutex<Option<Stop>>,
    is_resp3: AtomicBool,
    work: AtomicUsize,
    failed_polls: AtomicUsize,
    memory_bytes: AtomicUsize,
    heap_bytes_max: AtomicUsize,
    collect_at_bytes: AtomicUsize,
}

/// A command on its way to the host, and the host's answer.
#[derive(Default)]
pub struct Exchange {
    pub bytes: Vec<u8>,
    pub ranges: Vec<ArgRange>,
    pub reply: Reply,
    pub permission: Option<Permission>,
}

/// What to ask the host about the command in an [`Exchange`].
#[derive(Clone, Copy)]
pub enum Question {
    Call,
    Permission,
}

impl Bridge {
    /// Runs `body` with `host` within reach of the callbacks. The memory limit counts from the present heap.
    pub fn serve<T>(
        &self,
        lua: &Lua,
        limits: Limits,
        host: &mut dyn Host,
        body: impl FnOnce() -> mlua::Result<T>,
    ) -> Result<T, Stop> {
        let heap_bytes = lua.used_memory();
        self.memory_bytes.store(limits.memory_bytes, Relaxed);
        self.heap_bytes_max.store(heap_bytes.saturating_add(limits.memory_bytes), Relaxed);
        self.collect_at_bytes.store(heap_bytes.saturating_add(limits.memory_bytes / 2), Relaxed);
        self.set_protocol(Protocol::Resp2);
        let outcome = lua.scope(|scope| {
            let answer = scope.create_function_mut(|_, question: Option<u8>| {
                if let Err(stop) = self.answer(host, question) {
                    self.stop(stop);
                }
                Ok(())
            })?;
            *self.host.lock() = Some(answer);
            body()
        });
        *self.host.lock() = None;
        // The script's own errors are values by now. What remains is Lua running out of heap or stack.
        let mut stop = self.stop.lock();
        match (*stop, outcome) {
            (None, Ok(value)) => Ok(value),
            (Some(_), _) | (None, Err(_)) => Err(*stop.get_or_insert(Stop::MemoryLimit)),
        }
    }

    /// Runs `body` with Lua's allocator enforcing the memory limit. § All of a client's code runs this way. The limit
    /// is off otherwise because mlua then skips a protected call per allocation.
    pub fn limited<T>(&self, lua: &Lua, body: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
        let previous = lua.set_memory_limit(self.heap_bytes_max.load(Relaxed))?;
        let outcome = body();
        lua.set_memory_limit(previous)?;
        outcome
    }

    /// Stops the run unless the heap has room for `bytes` more.
    pub fn check_heap(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        if lua.used_memory().saturating_add(bytes) > self.heap_bytes_max.load(Relaxed) {
            return Err(self.stop(Stop::MemoryLimit));
        }
        Ok(())
    }

    /// Stops the run if a buffer outside the heap may not grow to `bytes`.
    pub fn check_buffer(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.memory_bytes.load(Relaxed) { Err(self.stop(Stop::MemoryLimit)) } else { Ok(()) }
    }

    /// The instruction hook.
    pub fn tick(&self, lua: &Lua) -> mlua::Result<()> {
        let heap_bytes = lua.used_memory();
        // Lua 5.1 does not collect when an allocation fails, so collect whenever half of the remaining room is used.
        if heap_bytes > self.collect_at_bytes.load(Relaxed) {
            // Only a finalizer can fail, at the stack's limit. The collector then finishes on its own.
            let _ = lua.gc_collect();
            self.check_heap(lua, 0)?;
            self.collect_at_bytes.store(lua.used_memory().midpoint(self.heap_bytes_max.load(Relaxed)), Relaxed);
        }
        // One instruction can copy or compare the largest string, so a larger heap is polled more often.
        self.spend(TICK_INSTRUCTIONS as usize + heap_bytes / 1024)
    }

    /// Counts `work` units and polls the host when enough have added up. Fails if the run is stopped.
    pub fn spend(&self, work: usize) -> mlua::Result<()> {
        let work = self.work.load(Relaxed).saturating_add(work);
        if work < POLL_WORK {
            self.work.store(work, Relaxed);
            return Ok(());
        }
        self.work.store(0, Relaxed);
        if self.ask_host(None).is_ok() {
            self.failed_polls.store(0, Relaxed);
        } else if self.failed_polls.fetch_add(1, Relaxed) >= FAILED_POLLS_MAX {
            self.stop(Stop::MemoryLimit);
        }
        self.check()
    }

    /// Stops the run, unless it is stopped already, and returns the error that unwinds it.
    pub fn stop(&self, stop: Stop) -> mlua::Error {
        mlua::Error::external(*self.stop.lock().get_or_insert(stop))
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.lock().is_some()
    }

    /// Fails if the run is stopped.
    pub fn check(&self) -> mlua::Result<()> {
        self.stop.lock().map_or(Ok(()), |stop| Err(mlua::Error::external(stop)))
    }

    /// The protocol in which the script sees replies.
    pub fn protocol(&self) -> Protocol {
        if self.is_resp3.load(Relaxed) { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    pub fn set_protocol(&self, protocol: Protocol) {
        self.is_resp3.store(protocol == Protocol::Resp3, Relaxed);
    }

    /// An empty exchange. [`Bridge::recycle`] keeps its buffers for the next command.
    pub fn exchange(&self) -> Box<Exchange> {
        let mut exchange = self.exchange.lock().take().unwrap_or_default();
        exchange.bytes.clear();
        exchange.ranges.clear();
        exchange.reply.truncate(0);
        exchange.reply.set_protocol(self.protocol());
        exchange
    }

    pub fn recycle(&self, exchange: Box<Exchange>) {
        if exchange.bytes.len() + exchange.reply.len() <= KEPT_BYTES_MAX {
            *self.exchange.lock() = Some(exchange);
        }
    }

    /// Hands `exchange` to the host and returns it with the answer.
    pub fn ask(&self, question: Question, exchange: Box<Exchange>) -> mlua::Result<Box<Exchange>> {
        *self.exchange.lock() = Some(exchange);
        self.ask_host(Some(question as u8))?;
        self.check()?;
        Ok(self.exchange.lock().take().expect("the host leaves the exchange in place"))
    }

    /// `None` polls.
    fn ask_host(&self, question: Option<u8>) -> mlua::Result<()> {
        self.check()?;
        let host = self.host.lock().clone();
        host.map_or(Ok(()), |host| host.call(question))
    }

    fn answer(&self, host: &mut dyn Host, question: Option<u8>) -> Result<(), Stop> {
        let Some(question) = question else { return host.poll() };
        let mut exchange = self.exchange.lock();
        let Exchange { bytes, ranges, reply, permission } = exchange.as_deref_mut().expect("`ask` put it there");
        let args = Args::new(bytes, ranges);
        if question == Question::Permission as u8 {
            *permission = Some(host.permission(&args));
            return Ok(());
        }
        host.call(&args, reply)
    }
}
