//! Source text to a Lua function. § All code from clients is compiled here, and none of it is bytecode, which Lua 5.1
//! does not verify safely.

use std::time::Duration;

use mlua::{Function, Lua, Value};

use crate::bridge::{Bridge, POLL_WORK};
use crate::failure::bounded_text;
use crate::host::Stop;

/// Bytes of one script, library or `loadstring` chunk.
pub const SOURCE_BYTES_MAX: usize = 8 << 20;
/// How long EVAL and SCRIPT LOAD may compile. Lua's compiler takes quadratic time on some input.
pub const COMPILE_TIME_MAX: Duration = Duration::from_secs(5);
/// How much memory EVAL and SCRIPT LOAD may compile in.
pub const COMPILE_BYTES_MAX: usize = 256 << 20;
/// Source bytes that the compiler reads between two polls.
const PIECE_BYTES: usize = 1024;
const BYTECODE_MARK: u8 = 0x1b;

/// Compiles with Lua's own `load`, which reads the source piece by piece and so can be stopped.
#[derive(Clone)]
pub struct Compiler {
    pub load: Function,
}

impl Compiler {
    /// The inner error is the compiler's message.
    pub fn compile(
        &self,
        lua: &Lua,
        bridge: &Bridge,
        source: &[u8],
        chunk_name: &str,
    ) -> mlua::Result<Result<Function, String>> {
        if source.first() == Some(&BYTECODE_MARK) {
            return Ok(Err("attempt to load a binary chunk".to_owned()));
        }
        if source.len() > SOURCE_BYTES_MAX {
            return Ok(Err(format!("chunk is larger than the limit of {SOURCE_BYTES_MAX} bytes")));
        }
        let mut pieces = source.chunks(PIECE_BYTES);
        // § Lua 5.1's parser holds objects that the collector cannot see, such as the chunk's name.
        lua.gc_stop();
        let outcome = lua.scope(|scope| {
            let read = scope.create_function_mut(|lua, ()| {
                bridge.spend(POLL_WORK)?;
                pieces.next().map(|piece| lua.create_string(piece)).transpose()
            })?;
            bridge.limited(lua, || self.load.call::<(Option<Function>, Value)>((read, chunk_name)))
        });
        lua.gc_restart();
        bridge.check()?;
        match outcome? {
            (Some(function), _) => Ok(Ok(function)),
            (None, Value::String(message)) if message != "not enough memory" => {
                Ok(Err(bounded_text(&message.as_bytes())))
            }
            (None, _) => Err(bridge.stop(Stop::MemoryLimit)),
        }
    }
}
