//! A node's script cache and its pool of interpreters. Compiling and running may take long, so callers do both off the
//! async workers, except for a run that its host ends after a moment. No lock is held meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kvorum_protocol::Reply;
use kvorum_runtime::clock::{Boottime, ProcessorTime};
use kvorum_runtime::ledger::{Ledger, MeteredReservation, Part, Share};
use parking_lot::Mutex;

use crate::api;
use crate::cache::{CACHE_BYTES_MAX, Cache, Origin};
use crate::compile::{COMPILE_BYTES_MAX, COMPILE_TIME_MAX, SOURCE_BYTES_MAX};
use crate::error::ScriptError;
use crate::host::{Host, Limits, PollOnly, Stop};
use crate::interpreter::Interpreter;
use crate::program::{Library, Program, Script, Sha, sha_of};

/// Interpreters that are kept between runs. A run that finds none makes its own.
const IDLE_INTERPRETERS_MAX: usize = 16;
/// A larger heap takes too long to collect or to free on a worker.
const LIGHT_HEAP_BYTES_MAX: usize = 8 << 20;
/// The cache and the idle interpreters may each take this part of the node's memory limit. They last, so they count as
/// overhead and need no reservation.
const LIMIT_PART: u64 = 32;

/// Tells which version of Redis the node announces now.
type VersionSource = Box<dyn Fn() -> [u8; 3] + Send + Sync>;

#[derive(Default)]
pub struct Scripts {
    ledger: Arc<Ledger>,
    cache: Mutex<Cache>,
    #[expect(clippy::vec_box, reason = "each run takes an interpreter out and puts it back")]
    idle: Mutex<Vec<Box<Interpreter>>>,
    flush_count: AtomicU64,
    redis_version: Option<VersionSource>,
}

/// What INFO reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Figures {
    pub script_count: usize,
    /// Bytes of the script cache.
    pub script_bytes: usize,
    /// Scripts evicted since the node started.
    pub evicted_count: u64,
    /// Heap bytes of the interpreters that are not running.
    pub lua_bytes: usize,
}

impl std::fmt::Debug for Scripts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.figures().fmt(formatter)
    }
}

impl Scripts {
    pub fn new(ledger: Arc<Ledger>, redis_version: impl Fn() -> [u8; 3] + Send + Sync + 'static) -> Self {
        Self { ledger, redis_version: Some(Box::new(redis_version)), ..Self::default() }
    }

    /// The limits of code that is compiled or loaded, which hold for as long as the reservation lives.
    pub fn reserve_heap(&self, bytes_max: usize) -> (Limits, MeteredReservation) {
        let mut reservation = MeteredReservation::new(&self.ledger, Part::Scripts);
        let memory_bytes = bytes_max.min(reservation.keep_ahead(Share::Third, bytes_max as u64) as usize);
        (Limits { memory_bytes }, reservation)
    }

    fn kept_bytes_max(&self) -> usize {
        (self.ledger.limit_bytes() / LIMIT_PART) as usize
    }

    /// Checks that `source` compiles, and caches it. Quick if it is cached already.
    pub fn load(&self, source: &[u8], origin: Origin) -> Result<Arc<Script>, ScriptError> {
        self.load_unless_flushed(source, origin, None)
    }

    /// How often the cache has been flushed.
    pub fn flush_count(&self) -> u64 {
        self.flush_count.load(Ordering::Acquire)
    }

    /// Like [`Self::load`], but the script stays uncached if a flush has come since `flush_count` was read.
    pub fn load_unless_flushed(
        &self,
        source: &[u8],
        origin: Origin,
        flush_count: Option<u64>,
    ) -> Result<Arc<Script>, ScriptError> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(ScriptError::SourceTooLarge);
        }
        let sha = sha_of(source);
        if let Some(script) = self.cache.lock().get(&sha, origin) {
            return Ok(script);
        }
        let script = Arc::new(Script::new(source, sha)?);
        let time = ProcessorTime::start();
        let mut poll =
            || if time.has_reached(COMPILE_TIME_MAX, Boottime::now()) { Err(Stop::TimeLimit) } else { Ok(()) };
        let (limits, _reservation) = self.reserve_heap(COMPILE_BYTES_MAX);
        match self.with_interpreter(|interpreter| interpreter.load_script(&script, limits, &mut PollOnly(&mut poll))) {
            Ok(()) => {
                let mut cache = self.cache.lock();
                let is_flushed = flush_count.is_some_and(|count| count != self.flush_count());
                if is_flushed {
                    Ok(script)
                } else {
                    cache.insert(sha, script, origin, self.kept_bytes_max().min(CACHE_BYTES_MAX))
                }
            }
            Err(ScriptError::Stopped(Stop::TimeLimit)) => Err(ScriptError::CompileTimeout),
            Err(error) => Err(error),
        }
    }

    /// The cached script with this SHA-1, given in either case.
    pub fn get(&self, sha: &[u8]) -> Option<Arc<Script>> {
        let mut sha = Sha::try_from(sha).ok()?;
        sha.make_ascii_lowercase();
        self.cache.lock().get(&sha, Origin::Eval)
    }

    /// Whether the script with this source is cached.
    pub fn holds(&self, source: &[u8]) -> bool {
        self.with_source(source).is_some()
    }

    /// The cached script with this source.
    pub fn with_source(&self, source: &[u8]) -> Option<Arc<Script>> {
        self.get(&(source.len() <= SOURCE_BYTES_MAX).then(|| sha_of(source))?)
    }

    /// `Origin::ScriptLoad` if the script is cached and pinned.
    pub fn origin_of(&self, script: &Script) -> Origin {
        let sha = Sha::try_from(script.sha().as_bytes()).expect("a script has a whole SHA-1");
        self.cache.lock().origin_of(&sha).unwrap_or(Origin::Eval)
    }

    /// Empties the script cache. Each interpreter frees its compiled copies when it is next used.
    pub fn flush(&self) {
        let mut cache = self.cache.lock();
        let flushed = cache.flush();
        self.flush_count.fetch_add(1, Ordering::Release);
        drop(cache);
        drop(flushed);
    }

    pub fn figures(&self) -> Figures {
        let lua_bytes = self.idle.lock().iter().map(|interpreter| interpreter.heap_bytes()).sum();
        let cache = self.cache.lock();
        Figures {
            script_count: cache.count(),
            script_bytes: cache.bytes(),
            evicted_count: cache.evicted_count(),
            lua_bytes,
        }
    }

    /// Runs a library's code to learn its functions. The caller keeps the library; once the caller drops it, the
    /// interpreters forget it too.
    pub fn load_library(
        &self,
        source: &[u8],
        limits: Limits,
        poll: &mut dyn FnMut() -> Result<(), Stop>,
    ) -> Result<Arc<Library>, ScriptError> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(ScriptError::SourceTooLarge);
        }
        match self.with_interpreter(|interpreter| interpreter.load_library(source, limits, &mut PollOnly(poll))) {
            Err(ScriptError::Stopped(Stop::TimeLimit)) => Err(ScriptError::LoadTimeout),
            outcome => outcome,
        }
    }

    /// Appends exactly one reply, which may be the script's error, or none if the script is stopped.
    pub fn run(
        &self,
        program: &Program,
        keys: &[&[u8]],
        args: &[&[u8]],
        limits: Limits,
        host: &mut dyn Host,
        reply: &mut Reply,
    ) -> Result<(), Stop> {
        let pooled = self.idle.lock().pop();
        self.run_on(pooled, program, [keys, args], limits, host, reply)
    }

    /// Like [`Self::run`], on a thread that must not be held up. It fails as if the script had run out of memory when
    /// the interpreter at hand is too large for that.
    pub fn run_briefly(
        &self,
        program: &Program,
        words: [&[&[u8]]; 2],
        limits: Limits,
        host: &mut dyn Host,
        reply: &mut Reply,
    ) -> Result<(), Stop> {
        let mut idle = self.idle.lock();
        let pooled = idle.pop_if(|interpreter| interpreter.heap_bytes() <= LIGHT_HEAP_BYTES_MAX);
        if pooled.is_none() && !idle.is_empty() {
            return Err(Stop::MemoryLimit);
        }
        drop(idle);
        self.run_on(pooled, program, words, limits, host, reply)
    }

    fn run_on(
        &self,
        pooled: Option<Box<Interpreter>>,
        program: &Program,
        words: [&[&[u8]]; 2],
        limits: Limits,
        host: &mut dyn Host,
        reply: &mut Reply,
    ) -> Result<(), Stop> {
        let start = reply.len();
        let outcome = self.with_pooled(pooled, |interpreter| interpreter.run(program, words, limits, host, reply));
        let Err(error) = outcome else { return Ok(()) };
        reply.truncate(start);
        if let ScriptError::Stopped(stop) = error {
            return Err(stop);
        }
        error.reply(reply);
        Ok(())
    }

    fn with_interpreter<T>(&self, work: impl FnOnce(&mut Interpreter) -> T) -> T {
        let pooled = self.idle.lock().pop();
        self.with_pooled(pooled, work)
    }

    fn with_pooled<T>(&self, pooled: Option<Box<Interpreter>>, work: impl FnOnce(&mut Interpreter) -> T) -> T {
        let version = self.redis_version.as_ref().map_or(api::VERSION, |announced| announced());
        let pooled = pooled.filter(|interpreter| interpreter.redis_version == version);
        let mut interpreter = pooled.unwrap_or_else(|| Box::new(Interpreter::new(version)));
        interpreter.note_flushes(self.flush_count.load(Ordering::Acquire));
        let outcome = work(&mut interpreter);
        if interpreter.make_reusable() {
            let mut idle = self.idle.lock();
            let bytes: usize = idle.iter().chain([&interpreter]).map(|kept| kept.idle_bytes).sum();
            if idle.len() < IDLE_INTERPRETERS_MAX && bytes <= self.kept_bytes_max() {
                idle.push(interpreter);
            }
        }
        outcome
    }
}
