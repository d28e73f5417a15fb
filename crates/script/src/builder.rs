//! Builds Lua values on a stack. Steps are collected and applied in batches, since each batch takes a protected call.
//! Hot path.

use smallvec::SmallVec;

use crate::bridge::Bridge;
use crate::stack::{Stack, Step};

/// Steps in one batch. Most replies, argument lists and decoded values take fewer.
const BATCH_STEPS: usize = 64;
/// The host is asked for the memory of a string of this length, instead of being surprised by it.
const LONG_BYTES_MIN: usize = 64 << 10;
/// What Lua allocates for a string beside its bytes.
pub(crate) const STRING_HEADER_BYTES: usize = 25;

pub(crate) struct Builder<'a> {
    pub(crate) stack: Stack<'a>,
    pub(crate) bridge: &'a Bridge,
    pending: SmallVec<Step<'a>, BATCH_STEPS>,
}

impl<'a> Builder<'a> {
    #[inline]
    pub(crate) fn new(stack: Stack<'a>, bridge: &'a Bridge) -> Self {
        Self { stack, bridge, pending: SmallVec::new() }
    }

    /// Fails if memory runs out or the run is stopped, which may be found some steps later.
    #[inline]
    pub(crate) fn push(&mut self, step: Step<'a>) -> mlua::Result<()> {
        if self.pending.len() == BATCH_STEPS {
            self.flush()?;
            // § No instruction hook runs during a long conversion, so this polls the host and collects garbage.
            self.bridge.tick(&mut self.stack)?;
        }
        self.pending.push(step);
        Ok(())
    }

    pub(crate) fn string(&mut self, bytes: &'a [u8]) -> mlua::Result<()> {
        if bytes.len() >= LONG_BYTES_MIN {
            self.flush()?;
            self.bridge.check_heap(self.stack.heap_bytes(), STRING_HEADER_BYTES + bytes.len())?;
        }
        self.push(Step::String(bytes.into()))
    }

    /// Pushes the table `{[field] = value}`, where `value` pushes the value.
    pub(crate) fn wrapped(
        &mut self,
        field: &'static str,
        value: impl FnOnce(&mut Self) -> mlua::Result<()>,
    ) -> mlua::Result<()> {
        self.push(Step::Table { elements: 0, fields: 1 })?;
        self.string(field.as_bytes())?;
        value(self)?;
        self.push(Step::SetField)
    }

    /// Puts everything that has been pushed on the stack.
    pub(crate) fn flush(&mut self) -> mlua::Result<()> {
        let outcome = self.stack.apply(&self.pending);
        self.pending.clear();
        outcome
    }
}
