//! Loading libraries and calling their functions.

use std::sync::Arc;

use kvorum_protocol::Protocol;

use super::fake::{Fake, LIMITS, eval, run};
use crate::{Host, Library, Program, ScriptError, Scripts};

fn load(scripts: &Scripts, source: &str) -> Result<Arc<Library>, ScriptError> {
    let mut host = Fake { polls_left: 2000, ..Fake::default() };
    scripts.load_library(source.as_bytes(), LIMITS, &mut || host.poll())
}

fn call(scripts: &Scripts, library: &Arc<Library>, index: usize) -> String {
    run(scripts, &Program::Function(Arc::clone(library), index), &mut Fake::default(), Protocol::Resp2).unwrap()
}

#[test]
fn a_library_runs_in_any_interpreter() {
    let source = "#!LUA name=\"lib\"
        local function join(keys, args) return table.concat(keys) .. redis.call('echo', args[2]) end
        redis.register_function('Join', join)
        server.register_function{function_name = 'f', callback = function() return KEYS end,
            description = 'fails', flags = {'no-writes'}}";
    let scripts = Scripts::default();
    let library = load(&scripts, source).unwrap();
    let [join, failing] = library.functions() else { panic!("{library:?}") };
    assert_eq!((library.name(), library.source(), join.name.as_str()), ("lib", source.as_bytes(), "Join"));
    assert!(join.flags.is_declared && !join.flags.no_writes && failing.flags.no_writes);
    assert_eq!((join.description.as_deref(), failing.description.as_deref()), (None, Some(&b"fails"[..])));
    for scripts in [scripts, Scripts::default()] {
        assert_eq!(call(&scripts, &library, 0), "$2 kb");
        assert_eq!(eval(&scripts, "return KEYS").unwrap(), "*1 $1 k");
        assert_eq!(
            call(&scripts, &library, 1),
            "-ERR user_function:4: Script attempted to access nonexistent global variable 'KEYS' \
             script: f, on @user_function:4."
        );
    }
}

#[test]
fn a_bad_first_line_is_refused() {
    let scripts = Scripts::default();
    for (source, error) in [
        ("return 1", "ERR Missing library metadata"),
        ("#!lua name=a", "ERR Invalid library metadata"),
        ("#!lua name='a\n", "ERR Invalid library metadata"),
        ("#!lua\n", "ERR Library name was not given"),
        ("#! name=a\n", "ERR Engine '' not found"),
        ("#!lua name=a b=c\n", "ERR Invalid metadata value given: b=c"),
        ("#!lua name=a name=b\n", "ERR Invalid metadata value, name argument was given multiple times"),
        ("#!lua name=a-b\n", &ScriptError::NameInvalid.to_string()),
        ("#!lua name=a\n", "ERR No functions registered"),
        ("#!lua name=a\nx x", "ERR Error compiling function: user_function:2: '=' expected near 'x'"),
    ] {
        assert_eq!(load(&scripts, source).unwrap_err().to_string(), error);
    }
}

#[test]
fn bad_registrations_and_the_runtime_api_are_refused_while_loading() {
    let scripts = Scripts::default();
    for (code, error) in [
        ("r()", "ERR Error registering functions: ERR wrong number of arguments to redis.register_function"),
        ("r('f')", "with a single argument is only applicable to Lua table"),
        ("r(nil, f)", "first argument to redis.register_function must be a string"),
        ("r('f', 'f')", "second argument to redis.register_function must be a function"),
        ("r('', f)", "Library names can only contain"),
        ("r('f', f) r('F', f)", "Function already exists in the library"),
        ("r{callback = f}", "must get a function name argument"),
        ("r{function_name = 'f'}", "must get a callback argument"),
        ("r{function_name = f}", "function_name argument given to redis.register_function must be a string"),
        ("r{callback = 1}", "callback argument given to redis.register_function must be a function"),
        ("r{description = f}", "description argument given to redis.register_function must be a string"),
        ("r{flags = 1}", "must be a table representing function flags"),
        ("r{flags = {'x'}}", "unknown flag given"),
        ("r{x = 1}", "unknown argument given"),
        ("r{[f] = 1}", "named argument key given to redis.register_function is not a string"),
        ("redis.call('echo', 1)", "nonexistent global variable 'call'"),
        ("math.random()", "nonexistent global variable 'math'"),
        ("a = 1", "Attempt to modify a readonly table"),
        ("while true do end", "FUNCTION LOAD timeout"),
        ("local s = 'x' while true do s = s .. s end", "script-memory-limit"),
        (
            "local s = ('x'):rep(2^20) for i = 1, 99 do r{function_name = i, callback = f, description = s} end",
            "memory",
        ),
    ] {
        let source = format!("#!lua name=a\nlocal r, f = redis.register_function, function() end {code}");
        let reply = load(&scripts, &source).unwrap_err().to_string();
        assert!(reply.contains(error), "{code}: {reply}");
    }
}

#[test]
fn a_function_cannot_register_another() {
    let scripts = Scripts::default();
    let source = "#!lua name=a\nlocal r = redis.register_function r('f', function() r('g', type) end)";
    let library = load(&scripts, source).unwrap();
    assert!(call(&scripts, &library, 0).contains("can only be called on FUNCTION LOAD command"));
}

#[test]
fn interpreters_free_replaced_libraries() {
    let scripts = Scripts::default();
    for index in 0..100 {
        let source = format!(
            "#!lua name=a\nlocal s = ('x'):rep(2e5) .. {index}
             redis.register_function('f', function() return s:sub(-2) end)"
        );
        assert!(call(&scripts, &load(&scripts, &source).unwrap(), 0).ends_with(&index.to_string()));
    }
    assert!(scripts.figures().lua_bytes < 8 << 20, "{:?}", scripts.figures());
}
