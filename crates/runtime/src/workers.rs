//! The threads that serve clients and groups: one current-thread runtime each.
//!
//! Current-thread runtimes took about half the CPU per entry of one multi-thread runtime (better batches, no work
//! stealing between the tasks of one group). A group's tasks live on one of them, and connections are spread over
//! them by `server/connection/placement.rs`.

use std::cell::Cell;
use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use crate::platform::mark_thread_as_pooled;
use crate::queueing;

/// A blocking thread's stack and its last page of each size class stay resident until the thread ends.
const BLOCKING_THREAD_IDLE_MAX: Duration = Duration::from_secs(1);
/// The stack of workers and blocking threads. By the sizes of its frames, the most deeply nested search query takes
/// about 4 MiB in an unoptimised build. The sweep of reads runs such a query on a release build.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 8 << 20 } else { 2 << 20 };

thread_local! {
    static NUMBER: Cell<Option<usize>> = const { Cell::new(None) };
}

#[derive(Debug)]
pub struct Workers {
    handles: Vec<Handle>,
    threads: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Workers {
    pub fn start(count: usize) -> io::Result<Self> {
        let mut workers = Self { handles: Vec::new(), threads: Vec::new() };
        for index in 0..count.max(1) {
            let runtime = new_runtime()?;
            workers.handles.push(runtime.handle().clone());
            let (stop, stopped) = oneshot::channel::<()>();
            let run = move || {
                NUMBER.set(Some(index));
                #[expect(clippy::disallowed_methods, reason = "`task` builds on this module")]
                let usher = runtime.handle().spawn(queueing::usher());
                // Either a stop or a dropped sender ends the thread.
                let _ = runtime.block_on(stopped);
                usher.abort();
                runtime.shutdown_background();
            };
            let thread =
                std::thread::Builder::new().name(format!("kvorum-{index}")).stack_size(STACK_BYTES).spawn(run)?;
            workers.threads.push((stop, thread));
        }
        Ok(workers)
    }

    pub fn handles(&self) -> &[Handle] {
        &self.handles
    }

    /// Drops what still runs on them and joins the threads.
    pub fn stop(self) {
        for (stop, thread) in self.threads {
            let _ = stop.send(());
            // A panicked worker has been reported by the panic hook.
            let _ = thread.join();
        }
    }
}

/// A runtime for one thread of a node, with a pool of blocking threads that hold little memory.
pub fn new_runtime() -> io::Result<Runtime> {
    let mut builder = Builder::new_current_thread();
    builder.thread_stack_size(STACK_BYTES);
    builder.enable_all().thread_keep_alive(BLOCKING_THREAD_IDLE_MAX).on_thread_start(mark_thread_as_pooled).build()
}

/// The number of the worker that runs this code; `None` on any other thread.
#[inline]
pub fn current() -> Option<usize> {
    NUMBER.get()
}
