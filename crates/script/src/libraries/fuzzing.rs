//! The entry points of the fuzz targets for `cjson`, `cmsgpack` and `struct`. `fuzzing.lua` has their properties.

use std::sync::LazyLock;

use kvorum_protocol::{Protocol, Reply};

use crate::host::PollOnly;
use crate::{Limits, Origin, Program, Scripts};

/// Pools the interpreters, which take longer to make than an input to run.
static SCRIPTS: LazyLock<Scripts> = LazyLock::new(Scripts::default);

/// Text is refused, or decoded to a value that survives being encoded and decoded again.
pub fn cjson(input: &[u8]) {
    check("cjson", input);
}

/// Bytes are refused, or unpacked to values that survive being packed and unpacked again.
pub fn cmsgpack(input: &[u8]) {
    check("cmsgpack", input);
}

/// A format, a zero byte and a record are refused, or unpacked to values that survive being packed and unpacked again.
pub fn structs(input: &[u8]) {
    check("struct", input);
}

fn check(library: &str, input: &[u8]) {
    let script = SCRIPTS.load(include_bytes!("fuzzing.lua"), Origin::Eval).expect("the properties compile");
    let limits = Limits { memory_bytes: 256 << 20 };
    let mut reply = Reply::new(Protocol::Resp2);
    let args = [library.as_bytes(), input];
    let outcome = SCRIPTS.run(&Program::Script(script), &[], &args, limits, &mut PollOnly(&mut || Ok(())), &mut reply);
    assert_eq!((outcome, &*String::from_utf8_lossy(reply.buffer())), (Ok(()), ":1\r\n"), "{}", input.escape_ascii());
}
