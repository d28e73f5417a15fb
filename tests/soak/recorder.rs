//! Keeps the latest figures of a process's memory, because a process that was killed can no longer be asked.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::harness::Connection;

const INTERVAL: Duration = Duration::from_millis(250);
const LINE_COUNT_MAX: usize = 16;

/// Its thread ends soon after it is dropped.
pub struct Recorder(Arc<Mutex<VecDeque<String>>>);

impl Recorder {
    pub fn start(address: SocketAddr, started: Instant) -> Self {
        let recorder = Self(Arc::default());
        let shared = Arc::downgrade(&recorder.0);
        std::thread::spawn(move || {
            while let Some(lines) = shared.upgrade() {
                if let Ok(info) = Connection::open_at(address).and_then(|mut opened| opened.call(&["INFO", "memory"])) {
                    let figures: String = info.text().lines().filter_map(figure).collect();
                    let mut lines = lines.lock();
                    lines.push_back(format!("  at {:.1} s, in MiB:{figures}\n", started.elapsed().as_secs_f64()));
                    if lines.len() > LINE_COUNT_MAX {
                        lines.pop_front();
                    }
                }
                std::thread::sleep(INTERVAL);
            }
        });
        recorder
    }

    pub fn text(&self) -> String {
        self.0.lock().iter().map(String::as_str).collect()
    }
}

/// The data's size and the ledger's figures, unless they are 0.
fn figure(line: &str) -> Option<String> {
    let (name, bytes) = line.split_once(':')?;
    let name = if name == "used_memory" { "data" } else { name.strip_prefix("memory_")? };
    let mib = bytes.parse::<i64>().ok()? >> 20;
    (mib != 0).then(|| format!(" {name} {mib}"))
}
