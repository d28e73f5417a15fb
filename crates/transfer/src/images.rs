//! Writes an RDB file from keys that this process holds.

use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;

use kvorum_keyspace::Image;
use kvorum_keyspace::rdb::file::{Checksum, KeyWriter};

struct Sink<W> {
    file: W,
    checksum: Checksum,
    /// The number of bytes so far, or the first error.
    written: io::Result<u64>,
}

/// Returns the file and its size.
pub fn write_images<W: Write + 'static>(head: &[u8], images: Vec<Image>, file: W) -> io::Result<(W, u64)> {
    let mut sink = Sink { file, checksum: Checksum::default(), written: Ok(0) };
    sink.write(head);
    // The key writer must own what it writes to.
    let shared = Rc::new(RefCell::new(sink));
    let copy = shared.clone();
    let mut writer = KeyWriter::new(move |piece| copy.borrow_mut().write(&piece));
    images.into_iter().try_for_each(|image| image.drain(|key| writer.write(&key)));
    writer.finish();
    let mut sink = Rc::into_inner(shared).expect("the writer is gone").into_inner();
    let end = std::mem::take(&mut sink.checksum).into_end();
    sink.write(&end);
    Ok((sink.file, sink.written?))
}

impl<W: Write> Sink<W> {
    fn write(&mut self, bytes: &[u8]) -> Option<()> {
        let before = *self.written.as_ref().ok()?;
        self.checksum.add(bytes);
        self.written = self.file.write_all(bytes).map(|()| before + bytes.len() as u64);
        self.written.is_ok().then_some(())
    }
}
