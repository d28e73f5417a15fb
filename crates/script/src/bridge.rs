//! How Lua's callbacks reach the host of the current run, and how a run is stopped. Hot path.
//!
//! Callbacks are made once per interpreter and must be `'static`, but the host is borrowed for one run. So each run
//! lends its host to its thread (`lend.rs`), where the callbacks find it.
//!
//! § No lock here is held while Lua code runs or allocates, since a Lua error is a `longjmp`.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use kvorum_protocol::{ArgRange, Args, Protocol, Reply, with_double_text};
use mlua::{Lua, WeakLua};
use parking_lot::Mutex;

use crate::host::{Host, Limits, Permission, Stop};
use crate::lend::{lend_host, with_host};
use crate::stack::{Stack, Value};

/// Work between two polls. A unit is about one Lua instruction.
pub const POLL_WORK: usize = 4096;
/// Bytes that count as one unit of work when they are copied or compared.
pub const BYTES_PER_WORK: usize = 16;
/// Lua instructions between two calls of [`Bridge::tick`].
pub const TICK_INSTRUCTIONS: u16 = 128;
/// A command's cost to the host is unknown, so the host is polled after every few.
pub const CALL_WORK: usize = 512;
/// An exchange's buffers are freed after a command and reply that are larger than this.
const KEPT_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    /// The buffers of this thread's last exchange.
    static SPARE_EXCHANGE: Cell<Option<Box<Exchange>>> = const { Cell::new(None) };
}

/// The state that an interpreter's callbacks share. Only one thread uses it at a time.
#[derive(Default)]
pub struct Bridge {
    /// § A stop is final: every place that catches errors checks it until the run has ended.
    stop: Mutex<Option<Stop>>,
    is_stopped: AtomicBool,
    is_resp3: AtomicBool,
    work: AtomicUsize,
    memory_bytes: AtomicUsize,
    /// The largest heap that the run's limit allows.
    ceiling_bytes: AtomicUsize,
    /// The largest heap that the host has memory for now.
    heap_bytes_max: AtomicUsize,
    /// The heap after the last collection.
    live_bytes: AtomicUsize,
    collect_at_bytes: AtomicUsize,
    lua: OnceLock<WeakLua>,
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
        self.ceiling_bytes.store(heap_bytes.saturating_add(limits.memory_bytes), Relaxed);
        self.heap_bytes_max.store(self.ceiling_bytes.load(Relaxed), Relaxed);
        self.note_collection(heap_bytes);
        self.lua.get_or_init(|| lua.weak());
        self.set_protocol(Protocol::Resp2);
        let body = || self.follow_reservation(heap_bytes, 0).and_then(|()| body());
        // The script's own errors are values by now. What remains is Lua running out of heap or stack.
        let value = lend_host(host, body).map_err(|_| self.note_stop(Stop::MemoryLimit))?;
        if self.is_stopped() { Err(self.note_stop(Stop::Abandoned)) } else { Ok(value) }
    }

    /// Runs `body` with Lua's allocator enforcing the memory limit. § All of a client's code runs this way. The limit
    /// is off otherwise because mlua then skips a protected call per allocation.
    pub fn limited<T>(&self, lua: &Lua, body: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
        let previous = lua.set_memory_limit(self.heap_bytes_max.load(Relaxed))?;
        let outcome = body();
        lua.set_memory_limit(previous)?;
        outcome
    }

    /// Stops the run unless a heap of `heap_bytes` may grow by `bytes`.
    pub fn check_heap(&self, heap_bytes: usize, bytes: usize) -> mlua::Result<()> {
        let wanted_bytes = heap_bytes.saturating_add(bytes);
        if wanted_bytes > self.heap_bytes_max.load(Relaxed) && wanted_bytes <= self.ceiling_bytes.load(Relaxed) {
            self.follow_reservation(heap_bytes, bytes)?;
        }
        if wanted_bytes > self.heap_bytes_max.load(Relaxed) { Err(self.stop(Stop::MemoryLimit)) } else { Ok(()) }
    }

    /// Stops the run if a buffer outside the heap may not grow to `bytes`.
    pub fn check_buffer(&self, bytes: usize) -> mlua::Result<()> {
        let is_short_of_memory =
            || with_host(|host| host.reserve(bytes)).flatten().is_some_and(|available_bytes| available_bytes < bytes);
        if bytes > self.memory_bytes.load(Relaxed) || (bytes > KEPT_BYTES_MAX && is_short_of_memory()) {
            return Err(self.stop(Stop::MemoryLimit));
        }
        Ok(())
    }

    /// The instruction hook.
    pub(crate) fn tick(&self, stack: &mut Stack<'_>) -> mlua::Result<()> {
        let heap_bytes = stack.heap_bytes();
        self.follow_reservation(heap_bytes, 0)?;
        // Lua 5.1 does not collect when an allocation fails, so collect whenever half of the remaining memory is used.
        if heap_bytes > self.collect_at_bytes.load(Relaxed) {
            stack.collect_garbage();
            self.follow_reservation(stack.heap_bytes(), 0)?;
            self.check_heap(stack.heap_bytes(), 0)?;
            self.note_collection(stack.heap_bytes());
        }
        self.spend_ticks(1, heap_bytes)
    }

    fn note_collection(&self, live_bytes: usize) {
        self.live_bytes.store(live_bytes, Relaxed);
        self.collect_at_bytes.store(live_bytes.midpoint(self.heap_bytes_max.load(Relaxed)), Relaxed);
    }

    /// § Makes Lua's own limit follow the memory that the host has reserved, because one instruction can allocate any
    /// amount. The script is about to need `bytes`.
    #[inline]
    fn follow_reservation(&self, heap_bytes: usize, bytes: usize) -> mlua::Result<()> {
        let Some(available_bytes) = with_host(|host| host.reserve(bytes)).flatten() else { return Ok(()) };
        let bytes_max = heap_bytes.saturating_add(available_bytes).min(self.ceiling_bytes.load(Relaxed));
        self.collect_at_bytes.fetch_min(self.live_bytes.load(Relaxed).midpoint(bytes_max), Relaxed);
        if self.heap_bytes_max.swap(bytes_max, Relaxed) != bytes_max
            && let Some(lua) = self.lua.get().and_then(WeakLua::try_upgrade)
            // Outside of `limited` there is no limit, and it stays so.
            && lua.set_memory_limit(bytes_max)? == 0
        {
            lua.set_memory_limit(0)?;
        }
        Ok(())
    }

    /// Counts as much work as `count` calls of the hook. One instruction can copy or compare the largest string, so a
    /// larger heap is polled more often.
    pub(crate) fn spend_ticks(&self, count: usize, heap_bytes: usize) -> mlua::Result<()> {
        self.spend(count.saturating_mul(usize::from(TICK_INSTRUCTIONS) + heap_bytes / 1024))
    }

    /// Counts `work` units and polls the host when enough have added up. Fails if the run is stopped.
    pub fn spend(&self, work: usize) -> mlua::Result<()> {
        let work = self.work.load(Relaxed).saturating_add(work);
        if work < POLL_WORK {
            self.work.store(work, Relaxed);
            return Ok(());
        }
        self.work.store(0, Relaxed);
        self.use_host(|host| host.poll());
        self.check()
    }

    /// Stops the run, unless it is stopped already, and returns the error that unwinds it.
    pub fn stop(&self, stop: Stop) -> mlua::Error {
        mlua::Error::external(self.note_stop(stop))
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    /// The stop of the run that has just ended, if any. The next run starts without it.
    pub(crate) fn take_stop(&self) -> Option<Stop> {
        if !self.is_stopped() {
            return None;
        }
        self.is_stopped.store(false, Relaxed);
        self.stop.lock().take()
    }

    /// Fails if the run is stopped.
    pub fn check(&self) -> mlua::Result<()> {
        if self.is_stopped() { Err(self.stop(Stop::Abandoned)) } else { Ok(()) }
    }

    /// The protocol in which the script sees replies.
    pub fn protocol(&self) -> Protocol {
        if self.is_resp3.load(Relaxed) { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    pub fn set_protocol(&self, protocol: Protocol) {
        self.is_resp3.store(protocol == Protocol::Resp3, Relaxed);
    }

    /// An empty exchange, with the buffers of the last one if that was short.
    pub fn exchange(&self) -> Box<Exchange> {
        let mut exchange = SPARE_EXCHANGE.take().unwrap_or_default();
        exchange.bytes.clear();
        exchange.ranges.clear();
        exchange.permission = None;
        exchange.reply.truncate(0);
        exchange.reply.set_protocol(self.protocol());
        exchange
    }

    /// False if `word` is neither a string nor a number. Fails, and stops the run, if the command would be too large.
    pub(crate) fn add_word(&self, exchange: &mut Exchange, word: &Value<'_>) -> mlua::Result<bool> {
        let Exchange { bytes, ranges, .. } = exchange;
        match *word {
            Value::String(text) => {
                self.check_buffer(bytes.len() + text.len())?;
                bytes.extend_from_slice(text);
            }
            // The addition turns -0 into 0.
            Value::Number(number) => with_double_text(number + 0.0, |text| bytes.extend_from_slice(text)),
            Value::Nil | Value::Null | Value::Boolean(_) | Value::Table(_) | Value::Other(_) => return Ok(false),
        }
        let end = u32::try_from(bytes.len()).map_err(|_| self.stop(Stop::MemoryLimit))?;
        ranges.push(ArgRange { start: ranges.last().map_or(0, |range| range.end), end });
        Ok(true)
    }

    /// Has the host answer the command in `exchange`. Fails if the run is stopped.
    pub fn ask(&self, question: Question, exchange: &mut Exchange) -> mlua::Result<()> {
        let Exchange { bytes, ranges, reply, permission } = exchange;
        let args = Args::new(bytes, ranges);
        self.use_host(|host| match question {
            Question::Call => host.call(&args, reply),
            Question::Permission => {
                *permission = Some(host.permission(&args));
                Ok(())
            }
        });
        self.spend(CALL_WORK + (bytes.len() + reply.total_len()) / BYTES_PER_WORK)?;
        self.check()
    }

    fn use_host(&self, work: impl FnOnce(&mut dyn Host) -> Result<(), Stop>) {
        if !self.is_stopped()
            && let Some(Err(stop)) = with_host(work)
        {
            self.note_stop(stop);
        }
    }

    /// Returns the first stop.
    fn note_stop(&self, stop: Stop) -> Stop {
        self.is_stopped.store(true, Relaxed);
        *self.stop.lock().get_or_insert(stop)
    }
}

impl Exchange {
    pub(crate) fn is_short(&self) -> bool {
        self.bytes.len() + self.reply.total_len() <= KEPT_BYTES_MAX
    }

    /// Keeps the buffers for the next exchange if they are short.
    pub(crate) fn recycle(self: Box<Self>) {
        if self.is_short() {
            SPARE_EXCHANGE.set(Some(self));
        }
    }
}
