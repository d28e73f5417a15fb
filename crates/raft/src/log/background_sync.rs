//! A thread that syncs a segment while the writer keeps appending to it, for `appendfsync everysec`. If the writer
//! synced a second's writes itself, every group would stall until the disk had finished.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::log::disk::DiskFile;

/// Batches up to `lsn` are on the disk.
#[derive(Debug, Clone, Copy)]
pub struct Synced {
    pub lsn: u64,
    pub took: Duration,
}

/// At most one sync is under way.
pub struct BackgroundSync {
    /// Set to `None` on drop, which ends the thread.
    requests: Option<SyncSender<(Arc<dyn DiskFile>, u64)>>,
    results: Receiver<io::Result<Synced>>,
    under_way: bool,
    /// The simulation has no threads, so `request` syncs inline and sends the result here.
    #[cfg(debug_assertions)]
    at_once: Option<SyncSender<io::Result<Synced>>>,
    thread: Option<JoinHandle<()>>,
}

impl BackgroundSync {
    pub fn start() -> io::Result<Self> {
        let (requests, received) = sync_channel::<(Arc<dyn DiskFile>, u64)>(1);
        let (finished, results) = sync_channel(1);
        #[cfg(debug_assertions)]
        if kvorum_runtime::clock::simulated::clocks().is_some() {
            return Ok(Self { requests: None, results, under_way: false, at_once: Some(finished), thread: None });
        }
        let serve = move || {
            for (file, lsn) in received {
                if finished.send(sync(&*file, lsn)).is_err() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("kvorum-log-sync".to_owned()).spawn(serve)?;
        Ok(Self {
            requests: Some(requests),
            results,
            under_way: false,
            #[cfg(debug_assertions)]
            at_once: None,
            thread: Some(thread),
        })
    }

    /// Syncs `file`, which holds batches up to `lsn`, unless a sync is under way.
    pub fn request(&mut self, file: &Arc<dyn DiskFile>, lsn: u64) {
        if self.under_way {
            return;
        }
        #[cfg(debug_assertions)]
        if let Some(finished) = &self.at_once {
            self.under_way = finished.try_send(sync(&**file, lsn)).is_ok();
            return;
        }
        let requests = self.requests.as_ref().expect("present until dropped");
        // If the thread has died, the next `poll` reports it.
        self.under_way = requests.try_send((file.clone(), lsn)).is_ok();
    }

    /// Returns the sync that has finished since the last call, if any.
    pub fn poll(&mut self) -> io::Result<Option<Synced>> {
        match self.results.try_recv() {
            Ok(result) => {
                assert!(self.under_way, "a sync has finished that was not requested");
                self.under_way = false;
                result.map(Some)
            }
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(io::Error::other("the syncing thread is gone")),
        }
    }

    /// Waits for the running sync, if any. The kernel reports a failed write to only one caller of fsync per open file,
    /// and that caller may be the background thread.
    pub fn finish(&mut self) -> io::Result<Option<Synced>> {
        if !self.under_way {
            return Ok(None);
        }
        self.under_way = false;
        let result = self.results.recv();
        result.unwrap_or_else(|_| Err(io::Error::other("the syncing thread is gone"))).map(Some)
    }
}

fn sync(file: &dyn DiskFile, lsn: u64) -> io::Result<Synced> {
    let started = Instant::now();
    file.sync().map(|()| Synced { lsn, took: started.elapsed() })
}

impl Drop for BackgroundSync {
    fn drop(&mut self) {
        self.requests = None;
        // The result channel has capacity for a running sync's result, so the thread ends after that sync.
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
