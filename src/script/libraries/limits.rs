//! The limits on one call of a library function, and the two types that enforce those on memory and time.

use mlua::Function;

use super::error::LibraryError;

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

/// mlua keeps each string or table that Rust holds in one of 8000 stack slots. The rest of them are the engine's.
const REFERENCES_MAX: usize = 7000;
// Each open level of nesting holds a table and a key.
const _: () = assert!(2 * JSON_DEPTH_MAX <= REFERENCES_MAX && VALUES_MAX + 2 * UNPACK_DEPTH_MAX <= REFERENCES_MAX);

/// A string under construction. It lies outside Lua's heap, so it has a limit of its own.
#[derive(Default)]
pub struct Output(Vec<u8>);

/// Makes work done in Rust count as Lua instructions, so that the hook which enforces the time limit also runs during
/// a long call. A limit on output is not enough: walking a table that was once large is slow and writes two bytes.
pub struct Meter<'a> {
    /// A Lua function that executes [`Meter::BATCH`] instructions.
    spin: &'a Function,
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
    pub const BATCH: usize = 1024;

    pub fn new(spin: &'a Function) -> Self {
        Self { spin, units: 0 }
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
        while self.units >= Self::BATCH {
            self.units -= Self::BATCH;
            self.spin.call::<()>(())?;
        }
        Ok(())
    }
}
