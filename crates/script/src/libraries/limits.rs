//! The limits on one call of a library function, and the two types that enforce those on memory and time.

use super::error::LibraryError;
use crate::bridge::{Bridge, TICK_INSTRUCTIONS};
use crate::stack::Step;

/// The longest string that `cjson.encode`, `cmsgpack.pack` or `struct.pack` builds.
pub const OUTPUT_BYTES_MAX: usize = 128 << 20;
/// The most arguments that a function takes, and the most values that it unpacks at once.
pub const VALUES_MAX: usize = 5000;
/// The deepest nesting that `cjson` encodes or decodes, whatever a script sets as its maximum depth.
pub const JSON_DEPTH_MAX: usize = 3000;
/// The deepest nesting that `cmsgpack` unpacks.
pub const UNPACK_DEPTH_MAX: usize = 1000;
/// `cmsgpack.pack` writes nil for a table nested deeper than this, which is how it ends a circular reference.
pub const PACK_DEPTH_MAX: usize = 16;

/// A C function has 8000 stack slots. The rest of them are for a batch of steps.
const SLOTS_MAX: usize = 7000;
// Each open level of nesting holds a table and a key.
const _: () = assert!(2 * JSON_DEPTH_MAX <= SLOTS_MAX && VALUES_MAX + 2 * UNPACK_DEPTH_MAX <= SLOTS_MAX);

/// A string under construction. It lies outside Lua's heap, so it has a limit of its own.
#[derive(Default)]
pub struct Output(Vec<u8>);

/// Makes work done in Rust count as Lua instructions, so that the host is also polled during a long call. A limit on
/// output is not enough: walking a table that was once large is slow and writes two bytes.
pub struct Meter<'a> {
    bridge: &'a Bridge,
    /// The size of the heap when the call began.
    heap_bytes: usize,
    units: usize,
}

impl Output {
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), LibraryError> {
        if bytes.len() > self.0.capacity() - self.0.len() {
            self.grow(bytes.len())?;
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn into_step(self) -> Step<'static> {
        Step::String(self.0.into())
    }

    fn grow(&mut self, additional: usize) -> Result<(), LibraryError> {
        let needed = self.0.len() + additional;
        if needed > OUTPUT_BYTES_MAX {
            return Err(LibraryError::OutputTooLong);
        }
        let capacity = needed.next_power_of_two().clamp(256, OUTPUT_BYTES_MAX);
        self.0.reserve_exact(capacity - self.0.len());
        Ok(())
    }
}

impl<'a> Meter<'a> {
    /// The units of work that are reported together. One unit is one value, or 32 bytes of a string.
    const BATCH: usize = TICK_INSTRUCTIONS as usize;

    pub fn new(bridge: &'a Bridge, heap_bytes: usize) -> Self {
        Self { bridge, heap_bytes, units: 0 }
    }

    /// Stops the run once an unfinished result is too large for its heap.
    pub fn check_output(&self, output: &Output) -> mlua::Result<()> {
        self.bridge.check_buffer(output.0.len())
    }

    pub fn count_value(&mut self) -> mlua::Result<()> {
        self.count(1)
    }

    pub fn count_bytes(&mut self, length: usize) -> mlua::Result<()> {
        self.count(length / 32)
    }

    /// Counts a traversal of a table, whose empty slots take time and cannot be counted.
    pub fn count_table(&mut self) -> mlua::Result<()> {
        self.count(64)
    }

    fn count(&mut self, units: usize) -> mlua::Result<()> {
        self.units += units;
        if self.units < Self::BATCH {
            return Ok(());
        }
        let ticks = self.units / Self::BATCH;
        self.units %= Self::BATCH;
        self.bridge.spend_ticks(ticks, self.heap_bytes)
    }
}
