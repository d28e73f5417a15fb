//! The scripts and functions that run on this node, for SCRIPT KILL, FUNCTION KILL and FUNCTION STATS. Several may run
//! at once: one for each group that the node leads, and any number that have touched no key yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::clock::Boottime;
use kvorum_script::Program;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// KILL spares younger scripts. It names no script, so it would otherwise hit any short one that happens to be running.
const KILLABLE_AFTER: Duration = Duration::from_millis(100);
/// How much of a function's call is kept for FUNCTION STATS.
const WORDS_KEPT: usize = 32;
const WORD_BYTES_KEPT: usize = 128;

/// Oldest first.
#[derive(Debug, Default)]
pub struct RunningScripts(Arc<Mutex<Vec<Arc<Run>>>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptKind {
    Script,
    Function,
}

/// What FUNCTION STATS shows.
#[derive(Debug, Serialize, Deserialize)]
pub struct RunningFunction {
    /// The FCALL request, shortened.
    pub call: Vec<Vec<u8>>,
    pub duration: Duration,
}

/// Lists a script as running until it is dropped.
#[derive(Debug)]
pub struct RunningScript {
    all: Arc<Mutex<Vec<Arc<Run>>>>,
    run: Arc<Run>,
}

#[derive(Debug)]
struct Run {
    /// The FCALL request, shortened. `None` for a script.
    call: Option<OwnedArgs>,
    began: Boottime,
    is_killed: AtomicBool,
}

impl RunningScripts {
    /// `args` is the whole request.
    pub fn begin(&self, program: &Program, args: &Args<'_>) -> RunningScript {
        let call = matches!(program, Program::Function(..)).then(|| {
            let words = args.iter().take(WORDS_KEPT).map(|word| &word[..word.len().min(WORD_BYTES_KEPT)]);
            OwnedArgs::from_words(&words.collect::<Vec<_>>())
        });
        let run = Arc::new(Run { call, began: Boottime::now(), is_killed: AtomicBool::new(false) });
        self.0.lock().push(run.clone());
        RunningScript { all: self.0.clone(), run }
    }

    /// Asks all scripts of this kind that have run for a while to stop. False if there is none.
    pub fn kill(&self, kind: ScriptKind) -> bool {
        let now = Boottime::now();
        let all = self.0.lock();
        let is_meant = |run: &&Arc<Run>| {
            run.call.is_some() == (kind == ScriptKind::Function) && now.saturating_since(run.began) >= KILLABLE_AFTER
        };
        all.iter().filter(is_meant).for_each(|run| run.is_killed.store(true, Ordering::Relaxed));
        all.iter().any(|run| is_meant(&run))
    }

    /// The function that has run longest.
    pub fn oldest_function(&self) -> Option<RunningFunction> {
        self.0.lock().iter().find_map(|run| {
            let call = run.call.as_ref()?.args().iter().map(<[u8]>::to_vec).collect();
            Some(RunningFunction { call, duration: Boottime::now().saturating_since(run.began) })
        })
    }
}

impl RunningScript {
    pub fn is_killed(&self) -> bool {
        self.run.is_killed.load(Ordering::Relaxed)
    }
}

impl Drop for RunningScript {
    fn drop(&mut self) {
        self.all.lock().retain(|run| !Arc::ptr_eq(run, &self.run));
    }
}
