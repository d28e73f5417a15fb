//! Reserves memory in the ledger for a large key or command while it is read from the spool.

use std::cell::{Cell, RefCell};
use std::io::{self, Read};

use kvorum_control::files::Spool;
use kvorum_control::plane::Delay;
use kvorum_runtime::ledger::{Part, Reservation};

use super::link::{Link, LinkError, RETRY_PAUSE};

/// A key or command up to this size needs no reservation: it counts as part of the link's buffers.
const SMALL_BYTES_MAX: u64 = 512 << 10;
/// The reservation is this multiple of the bytes read. They are copied when their buffer grows, and again when they are
/// encoded as an op.
const COPY_COUNT: u64 = 2;

pub(super) struct Intake<'a> {
    link: &'a Link,
    spool: &'a Spool,
    /// The bytes read so far for the current key or command.
    read_bytes: Cell<u64>,
    reservation: RefCell<Reservation>,
}

impl<'a> Intake<'a> {
    pub fn new(link: &'a Link, spool: &'a Spool) -> Self {
        let reservation = RefCell::new(Reservation::new(link.shared.local.control.replicas.ledger(), Part::Writes));
        Self { link, spool, read_bytes: Cell::new(0), reservation }
    }

    /// Blocks until the memory to turn this many bytes into ops is reserved.
    pub fn reserve(&self, bytes: u64) -> Result<(), LinkError> {
        while bytes > SMALL_BYTES_MAX && !self.reservation.borrow_mut().try_resize(bytes.saturating_mul(COPY_COUNT)) {
            // Release the reservation while waiting, so that two links cannot wait for each other's reserved memory.
            self.reservation.borrow_mut().record(0);
            self.link.report_trouble(&Delay::Memory.to_string());
            self.link.pause(RETRY_PAUSE)?;
        }
        Ok(())
    }

    /// Releases the reservation. Call this once the copies are allocated, since the node's measured memory usage then
    /// includes them.
    pub fn release(&self) {
        self.read_bytes.set(0);
        self.reservation.borrow_mut().record(0);
    }
}

impl Read for &Intake<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reserve(self.read_bytes.get()).map_err(io::Error::other)?;
        let mut spool = self.spool;
        spool.read(buffer).inspect(|count| self.read_bytes.set(self.read_bytes.get() + *count as u64))
    }
}
