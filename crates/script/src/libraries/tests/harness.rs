//! Runs Lua in the real sandbox, after the definitions in `prelude.lua`.

use kvorum_protocol::{Protocol, Reply};

use crate::host::PollOnly;
use crate::{Limits, Origin, Program, Scripts, Stop};

pub const LIMITS: Limits = Limits { memory_bytes: 256 << 20 };

/// The string that `source` returns, or its whole reply if that is not a string.
pub fn run(
    scripts: &Scripts,
    source: &str,
    limits: Limits,
    poll: &mut dyn FnMut() -> Result<(), Stop>,
) -> Result<String, Stop> {
    let script = scripts.load([include_str!("prelude.lua"), source].concat().as_bytes(), Origin::Eval).unwrap();
    let mut reply = Reply::new(Protocol::Resp2);
    scripts.run(&Program::Script(script), &[], &[], limits, &mut PollOnly(poll), &mut reply)?;
    let reply = String::from_utf8_lossy(reply.buffer());
    let string = reply.strip_prefix('$').and_then(|rest| rest.split_once("\r\n")?.1.strip_suffix("\r\n"));
    Ok(string.unwrap_or(&reply).to_owned())
}

/// Each case is a list of expressions, or statements that start with `local` and end by returning such a list. The
/// cases run one after another in the same interpreter.
pub fn check(cases: &[(&str, &str)]) {
    let scripts = Scripts::default();
    for (case, expected) in cases {
        let keyword = if case.starts_with("local") { "" } else { "return" };
        let outcome =
            run(&scripts, &format!("return outcome(function() {keyword} {case} end)"), LIMITS, &mut || Ok(()));
        assert_eq!(outcome.as_deref(), Ok(*expected), "{case}");
    }
}
