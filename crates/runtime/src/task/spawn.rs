//! Starts tokio's tasks, with their futures and closures boxed.
//!
//! tokio's task code takes about 10 KB of machine code for each type that is spawned. Boxing leaves one type for each
//! type of result. `clippy.toml` forbids the functions that these replace.

#![expect(clippy::disallowed_methods, reason = "the one place that calls them")]

use std::any::Any;

use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};

use crate::task::stretch::Watched;

type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Spawns into a [`JoinSet`].
pub trait Spawn<T> {
    fn start(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.start_on(task, &Handle::current())
    }

    fn start_on(&mut self, task: impl Future<Output = T> + Send + 'static, runtime: &Handle) -> AbortHandle;
}

impl<T: Send + 'static> Spawn<T> for JoinSet<T> {
    fn start_on(&mut self, task: impl Future<Output = T> + Send + 'static, runtime: &Handle) -> AbortHandle {
        self.spawn_on(Watched::new(task), runtime)
    }
}

pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), task)
}

pub fn spawn_on<T: Send + 'static>(runtime: &Handle, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    runtime.spawn(Watched::new(task))
}

/// Starts `work` on the pool of blocking threads, at once and whether or not the result is awaited.
pub fn spawn_blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
    work: F,
) -> impl Future<Output = Result<T, JoinError>> + Send + use<T, F> {
    let result = Handle::current().spawn_blocking::<Work, _>(Box::new(|| Box::new(work())));
    async { Ok(*result.await?.downcast().expect("the work has boxed this type")) }
}

/// Drops `value` on a blocking thread, because freeing it may take long. Outside a runtime it is dropped here.
pub fn drop_elsewhere(value: impl Send + 'static) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn_blocking::<Work, _>(Box::new(|| {
            drop(value);
            Box::new(())
        }));
    }
}
