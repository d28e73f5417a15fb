//! Work that a read leaves for later, because it is too long to do under a bucket's lock.

use crate::command::spec::replies::{check_reply_size, reply_or_error};
use crate::protocol::Reply;

/// § At most this many bytes are read or copied in one go under a bucket's lock.
pub const LOCKED_BYTES_MAX: usize = 256 << 10;

/// A byte of an op that consists of short elements makes about as much work as copying this many bytes.
pub const WORK_PER_BODY_BYTE: usize = 8;

/// The rest of a read. It owns the values that it needs, so it sees them as they were when the read had its turn.
pub struct Job(Box<dyn FnOnce(&mut Reply) + Send + Sync>);

impl Job {
    pub fn new(work: impl FnOnce(&mut Reply) + Send + Sync + 'static) -> Self {
        Self(Box::new(work))
    }

    /// Appends the read's whole reply. This may take long, so call it where it blocks nobody.
    pub fn run(self, reply: &mut Reply) {
        reply_or_error(reply, |reply| {
            (self.0)(reply);
            check_reply_size(reply, 0)
        });
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job(..)")
    }
}
