//! FUNCTION LIST, DUMP and STATS. They answer from the stored libraries and run no Lua.

use kvorum_command::{FunctionError, GLOB_STEPS_MAX, WireError, dump_libraries, glob_matches_ignoring_case};
use kvorum_protocol::{Args, Reply};
use kvorum_topology::{Libraries, StoredFunction, StoredLibrary};

use crate::scripts::{RunningFunction, flags_of};

const ENGINE: &[u8] = b"LUA";

pub fn list(args: &Args<'_>, libraries: &Libraries, reply: &mut Reply) -> Result<(), WireError> {
    let mut words = args.iter().skip(2);
    let mut pattern = None;
    let mut with_code = false;
    while let Some(word) = words.next() {
        if !with_code && word.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && word.eq_ignore_ascii_case(b"libraryname") {
            pattern = Some(words.next().ok_or(FunctionError::NoPattern)?);
        } else {
            return Err(FunctionError::ListOption(WireError::echo(word)).into());
        }
    }
    let mut listed: Vec<&StoredLibrary> = Vec::new();
    let mut steps = GLOB_STEPS_MAX;
    for library in libraries.iter() {
        if glob_matches_ignoring_case(pattern.unwrap_or(b"*"), library.name.as_bytes(), &mut steps)? {
            listed.push(library);
        }
    }
    reply.array(listed.len());
    for library in listed {
        reply.map(3 + usize::from(with_code));
        for text in [b"library_name", library.name.as_bytes(), b"engine", ENGINE, b"functions"] {
            reply.bulk(text);
        }
        reply.array(library.functions.len());
        library.functions.iter().for_each(|function| describe(function, reply));
        if with_code {
            reply.bulk(b"library_code");
            reply.bulk(&library.source);
        }
    }
    Ok(())
}

pub fn dump(libraries: &Libraries, reply: &mut Reply) {
    reply.bulk(&dump_libraries(libraries.iter().map(|library| &library.source[..])));
}

pub fn stats(libraries: &Libraries, running: Option<RunningFunction>, reply: &mut Reply) {
    reply.map(2);
    reply.bulk(b"running_script");
    match running {
        None => reply.null(),
        Some(RunningFunction { call, duration }) => {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(call.get(1).map_or(&[], Vec::as_slice));
            reply.bulk(b"command");
            reply.array(call.len());
            call.iter().for_each(|word| reply.bulk(word));
            reply.bulk(b"duration_ms");
            reply.integer(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX));
        }
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(ENGINE);
    reply.map(2);
    for (name, count) in [("libraries_count", libraries.iter().len()), ("functions_count", libraries.function_count())]
    {
        reply.bulk(name.as_bytes());
        reply.integer(i64::try_from(count).unwrap_or(i64::MAX));
    }
}

fn describe(function: &StoredFunction, reply: &mut Reply) {
    reply.map(3);
    reply.bulk(b"name");
    reply.bulk(function.name.as_bytes());
    reply.bulk(b"description");
    match &function.description {
        Some(description) => reply.bulk(description),
        None => reply.null(),
    }
    reply.bulk(b"flags");
    let flags = flags_of(function).names();
    reply.set(flags.len());
    flags.iter().for_each(|name| reply.simple(name));
}
