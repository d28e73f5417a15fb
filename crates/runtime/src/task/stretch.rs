//! Measures *stretches*: the processor time for which a task keeps its worker without yielding. Hot path.
//!
//! § A worker also sends heartbeats, so a long stretch delays its other clients and can cost an election. Time spent
//! waiting for a core does not count, since no command is to blame for it.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{Boottime, ProcessorTime};
use crate::workers;

/// Shorter stretches are not recorded, and a longer one may be overstated by this much. The thread's clock costs a
/// system call, so it is read at most this often.
const RESOLUTION: Duration = Duration::from_millis(1);
const LOGGED_MIN: Duration = Duration::from_millis(100);
const LOG_PAUSE: Duration = Duration::from_secs(1);
/// The metric shows a stretch for one to two windows, so that no scrape misses it.
const WINDOW_MS: i64 = 60_000;

thread_local! {
    /// The command that the running task has begun last.
    static COMMAND: Cell<&'static str> = const { Cell::new("") };
    /// When the thread's processor time was last read, and that reading.
    static READING: Cell<(Boottime, Boottime)> = const { Cell::new((Boottime(0), Boottime(0))) };
}

static RECORDS: Mutex<Records> = Mutex::new(Records::NONE);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stretch {
    pub time: Duration,
    /// Empty for a task that has run no command.
    pub command: &'static str,
}

/// A task whose stretches are measured.
pub(super) struct Watched<T> {
    task: Pin<Box<dyn Future<Output = T> + Send>>,
    command: &'static str,
}

struct Records {
    longest: Stretch,
    /// The numbers and the longest times of the last even and odd windows.
    windows: [(i64, Duration); 2],
    logged: Option<Boottime>,
}

/// Attributes the running task's stretches to this command, until the task names another.
#[inline]
pub fn name_command(name: &'static str) {
    COMMAND.set(name);
}

/// Of all workers, since the start or [`reset_longest_stretch`].
pub fn longest_stretch() -> Stretch {
    RECORDS.lock().longest
}

pub fn reset_longest_stretch() {
    RECORDS.lock().longest = Stretch::default();
}

/// The longest stretch of the last one to two minutes.
pub fn recent_stretch_time() -> Duration {
    RECORDS.lock().recent(Boottime::now())
}

impl<T> Watched<T> {
    pub fn new(task: impl Future<Output = T> + Send + 'static) -> Self {
        Self { task: Box::pin(task), command: "" }
    }
}

impl<T> Future for Watched<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        if workers::current().is_none() {
            return self.task.as_mut().poll(context);
        }
        let began = begin(self.command);
        let polled = self.task.as_mut().poll(context);
        self.command = end(began);
        polled
    }
}

fn begin(command: &'static str) -> Boottime {
    let now = Boottime::now();
    COMMAND.set(command);
    if now.saturating_since(READING.get().0) >= RESOLUTION {
        READING.set((now, ProcessorTime::read()));
    }
    now
}

/// Returns the task's command.
fn end(began: Boottime) -> &'static str {
    let now = Boottime::now();
    let command = COMMAND.get();
    let elapsed = now.saturating_since(began);
    if elapsed >= RESOLUTION {
        let time = elapsed.min(ProcessorTime::read().saturating_since(READING.get().1));
        let is_logged = RECORDS.lock().note(Stretch { time, command }, now);
        match (is_logged, command) {
            (false, _) => (),
            (true, "") => tracing::info!(ms = time.as_millis(), "a background task kept a worker from its other tasks"),
            (true, _) => tracing::warn!(command, ms = time.as_millis(), "a command kept a worker from its other tasks"),
        }
    }
    command
}

impl Records {
    const NONE: Self = Self {
        longest: Stretch { time: Duration::ZERO, command: "" },
        windows: [(0, Duration::ZERO); 2],
        logged: None,
    };

    /// Returns whether the stretch is to be logged.
    fn note(&mut self, stretch: Stretch, now: Boottime) -> bool {
        if stretch.time > self.longest.time {
            self.longest = stretch;
        }
        let number = now.as_ms() / WINDOW_MS;
        let window = &mut self.windows[(number % 2) as usize];
        *window = (number, stretch.time).max(*window);
        let is_due = stretch.time >= LOGGED_MIN && self.logged.is_none_or(|at| now.saturating_since(at) >= LOG_PAUSE);
        if is_due {
            self.logged = Some(now);
        }
        is_due
    }

    fn recent(&self, now: Boottime) -> Duration {
        let recent = self.windows.iter().filter(|(number, _)| number + 1 >= now.as_ms() / WINDOW_MS);
        recent.map(|(_, time)| *time).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::spawn_on;
    use crate::workers::Workers;

    #[test]
    fn a_long_stretch_is_logged_once_a_second_and_shown_for_over_a_minute() {
        let mut records = Records::NONE;
        let at_ms = |ms: u64| Boottime(ms * 1_000_000);
        for (now_ms, ms, is_logged) in
            [(59_000, 99, false), (59_100, 300, true), (59_900, 200, false), (60_100, 100, true)]
        {
            let stretch = Stretch { time: Duration::from_millis(ms), command: "keys" };
            assert_eq!(records.note(stretch, at_ms(now_ms)), is_logged, "at {now_ms}");
        }
        assert_eq!([119_999, 120_000, 180_000].map(|ms| records.recent(at_ms(ms)).as_millis()), [300, 100, 0]);
        assert_eq!(records.longest.time.as_millis(), 300);
    }

    #[test]
    fn work_counts_for_the_command_that_its_task_named_before_it_waited() {
        let workers = Workers::start(1).unwrap();
        let time = Duration::from_millis(500);
        let (sender, ended) = std::sync::mpsc::sync_channel(1);
        let named = spawn_on(&workers.handles()[0], async move {
            name_command("slow");
            tokio::task::yield_now().await;
            let spent = ProcessorTime::start();
            while !spent.has_reached(time, Boottime::now()) {}
        });
        spawn_on(&workers.handles()[0], async move {
            name_command("sleepy");
            std::thread::sleep(2 * time);
            sender.send(named.await.is_ok())
        });
        assert_eq!(ended.recv(), Ok(true));
        workers.stop();
        assert!(longest_stretch().command == "slow" && longest_stretch().time >= time, "{:?}", longest_stretch());
    }
}
