//! PFDEBUG: shows the inside of a sketch.

use kvorum_keyspace::{Event, Value};
use kvorum_protocol::{Reply, byte_char};

use crate::errors::{HyperLogLogError, WireError};
use crate::families::hyperloglog::sketch::{self, Layout, Sketch};
use crate::families::hyperloglog::sparse;
use crate::families::hyperloglog::worst_case::debug_worst_case;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, Expiry, commands};

commands! { [HyperLogLog]
    "pfdebug" 3 [Write DenyOom Admin] key(2, Convert) long_write(262, pfdebug) by_keys(debug_worst_case);
}

/// An error repeats at most this much of an unknown word.
const QUOTED_BYTES_MAX: usize = 128;

fn pfdebug(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let word = args.word()?;
    let key = args.word()?;
    let string = db.string(key)?.ok_or(HyperLogLogError::NoKey)?;
    let sketch = Sketch::of(&string)?;
    match (Keyword::new(word).as_bytes(), sketch.layout) {
        (b"encoding", Layout::Dense) => reply.simple("dense"),
        (b"encoding", Layout::Sparse) => reply.simple("sparse"),
        (b"decode", Layout::Dense) => return Err(HyperLogLogError::NotSparse.into()),
        (b"decode", Layout::Sparse) => {
            let describe = |(run, bytes): (sparse::Run, usize)| match (run.value, bytes) {
                (0, 1) => format!("z:{}", run.len),
                (0, _) => format!("Z:{}", run.len),
                (value, _) => format!("v:{value},{}", run.len),
            };
            reply.bulk(sparse::runs(sketch.body).map(describe).collect::<Vec<_>>().join(" ").as_bytes());
        }
        (form @ (b"getreg" | b"todense"), layout) => {
            let header = sketch.header;
            let registers = sketch.registers()?;
            if layout == Layout::Sparse {
                db.set_string(key, Value::Slice(&sketch::encode(header, Layout::Dense, &registers)), Expiry::Keep);
                db.notify(Event::Silent, key);
            }
            if form == b"todense" {
                reply.integer((layout == Layout::Sparse).into());
            } else {
                reply.array(registers.0.len());
                registers.0.iter().for_each(|value| reply.integer((*value).into()));
            }
        }
        _ => {
            let quoted = word.iter().take(QUOTED_BYTES_MAX).copied().map(byte_char).collect();
            return Err(HyperLogLogError::UnknownDebugForm(quoted).into());
        }
    }
    Ok(())
}
