//! Takes the memory for a large key or command from the ledger, while it is read from the spool.

use std::cell::{Cell, RefCell};
use std::io::{self, Read};

use kvorum_control::files::Spool;
use kvorum_control::plane::Delay;
use kvorum_runtime::ledger::{Part, Reservation};

use super::link::{Link, LinkError, RETRY_PAUSE};

/// Up to this size a key or command counts among the link's buffers.
const SMALL_BYTES_MAX: u64 = 512 << 10;
/// What has been read is copied while its buffer grows, and again on its way into an op.
const COPY_COUNT: u64 = 2;

pub(super) struct Intake<'a> {
    link: &'a Link,
    spool: &'a Spool,
    /// Of the present key or command.
    read_bytes: Cell<u64>,
    reservation: RefCell<Reservation>,
}

impl<'a> Intake<'a> {
    pub fn new(link: &'a Link, spool: &'a Spool) -> Self {
        let reservation = RefCell::new(Reservation::new(link.shared.local.control.replicas.ledger(), Part::Writes));
        Self { link, spool, read_bytes: Cell::new(0), reservation }
    }

    /// Waits for the memory to turn this many bytes into ops.
    pub fn reserve(&self, bytes: u64) -> Result<(), LinkError> {
        while bytes > SMALL_BYTES_MAX && !self.reservation.borrow_mut().try_resize(bytes.saturating_mul(COPY_COUNT)) {
            // Two links must not wait for each other's promises.
            self.reservation.borrow_mut().record(0);
            self.link.report_trouble(&Delay::Memory.to_string());
            self.link.pause(RETRY_PAUSE)?;
        }
        Ok(())
    }

    /// The copies have been made, so the node's charge stands for them.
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
