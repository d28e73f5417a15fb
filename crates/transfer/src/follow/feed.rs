//! Reads the source's socket into the spool as fast as bytes come, and acknowledges what has been committed.
//!
//! Redis disconnects a replica whose output buffer grows too large, or that is silent for a minute. Each new offset is
//! acknowledged at once, so `REPLCONF GETACK` needs no separate answer.

use std::io::{self, ErrorKind, Read};
use std::time::{Duration, Instant};

use kvorum_control::files::Spool;

use super::link::Link;
use crate::client::{Connection, encoded};

/// Redis's default `repl-timeout`. The source pings every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_millis(250);
const CLOSED: &str = "the source closed the link; if that repeats, raise its client-output-buffer-limit for replicas";

/// A reader whose bytes also go to the spool. It ends only with an error.
pub struct Feed<'a> {
    /// True once the snapshot has been received, or if there is none. Offsets are acknowledged only from then on.
    pub is_streaming: bool,
    link: &'a Link,
    connection: Connection,
    spool: &'a Spool,
    acknowledged: Option<(u64, Instant)>,
}

impl<'a> Feed<'a> {
    pub fn new(link: &'a Link, connection: Connection, spool: &'a Spool) -> Self {
        Self { is_streaming: false, link, connection, spool, acknowledged: None }
    }

    /// Sends `REPLCONF ACK`. § Redis counts this towards WAIT, so `offset` must be committed. While a snapshot is being
    /// loaded the offset is 0; that acknowledgement also makes Redis begin its stream.
    fn acknowledge(&mut self, offset: u64) -> io::Result<()> {
        if self.acknowledged.is_some_and(|(last, at)| last == offset && at.elapsed() < ACKNOWLEDGE_INTERVAL) {
            return Ok(());
        }
        self.acknowledged = Some((offset, Instant::now()));
        self.connection.send(&encoded(&[b"REPLCONF", b"ACK", offset.to_string().as_bytes()])).map_err(io::Error::other)
    }
}

impl Read for Feed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < SILENCE_MAX {
            let figures = self.spool.figures();
            if figures.is_closed || !self.link.is_wanted() {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            let lag_bytes = figures.written_bytes - figures.committed_bytes;
            self.link
                .report(|status| (status.lag_bytes, status.silent_seconds) = (lag_bytes, began.elapsed().as_secs()));
            if self.is_streaming {
                self.acknowledge(figures.committed_offset)?;
            }
            match self.connection.stream.read(buffer) {
                Ok(0) => return Err(io::Error::other(CLOSED)),
                Ok(count) => return self.spool.write(&buffer[..count]).map(|()| count),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => (),
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other("the source has been silent for a minute"))
    }
}
