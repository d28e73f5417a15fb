//! What a key of a cache with early fills may hold, if one client writes it. The tests of real nodes use this too.
//!
//! § A key may vanish only if its last write may have been an early fill, and a leader has failed since. No other value
//! than the last one may ever be read.

/// A key that the client has not written yet is absent.
pub struct CachedKey {
    pub name: String,
    value: Option<String>,
    /// If the value may be that of an early fill: the number of failures before that fill was sent.
    filled_after: Option<u64>,
}

/// The number of the leaders' failures when a request was sent, and when it was answered.
#[derive(Debug, Clone, Copy)]
pub struct Failures {
    pub at_start: u64,
    pub at_end: u64,
}

/// A request of a client that keeps a cache beside a database.
#[derive(Debug, Clone)]
pub enum CacheRequest {
    Get,
    Set(String),
    Delete,
}

impl CachedKey {
    pub fn new(name: String) -> Self {
        Self { name, value: None, filled_after: None }
    }

    /// Mostly fills an absent key. A present one is read, overwritten or deleted. `draw` is any random number.
    pub fn next_request(&self, draw: u64) -> CacheRequest {
        match (self.value.is_some(), draw % 4) {
            (false, 0) | (true, 0 | 1) => CacheRequest::Get,
            (false, _) | (true, 2) => CacheRequest::Set(format!("v{draw}")),
            (true, _) => CacheRequest::Delete,
        }
    }

    pub fn words(&self, request: &CacheRequest) -> Vec<String> {
        let key = self.name.clone();
        match request {
            CacheRequest::Get => vec!["GET".to_owned(), key],
            CacheRequest::Set(value) => vec!["SET".to_owned(), key, value.clone()],
            CacheRequest::Delete => vec!["DEL".to_owned(), key],
        }
    }

    /// Takes in a request that has succeeded. `read` is the value that a GET has found.
    pub fn note(&mut self, request: CacheRequest, read: Option<String>, failures: Failures) -> Result<(), String> {
        let may_be_absent = self.value.is_none() || self.filled_after.is_some_and(|count| count < failures.at_end);
        self.filled_after = None;
        let Self { name, value, .. } = self;
        match request {
            CacheRequest::Set(new) => {
                *value = Some(new);
                self.filled_after = may_be_absent.then_some(failures.at_start);
            }
            CacheRequest::Delete => *value = None,
            CacheRequest::Get if read.is_none() && may_be_absent => *value = None,
            CacheRequest::Get if read.is_none() => return Err(format!("{name}: vanished: it held {value:?}")),
            CacheRequest::Get if read != *value => return Err(format!("{name}: stale: {read:?} instead of {value:?}")),
            CacheRequest::Get => (),
        }
        Ok(())
    }
}
