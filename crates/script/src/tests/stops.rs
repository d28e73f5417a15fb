//! An interpreter is kept after a stop, and shows nothing of the stopped run.

use std::sync::Arc;

use kvorum_protocol::{Protocol, Reply};

use super::fake::{Fake, LIMITS, eval, run, script};
use super::sandbox::SURVEY;
use crate::{Program, Scripts, Stop};

/// Changes everything that a script can change.
const CHANGES: &str = "KEYS[1] = 'x' ARGV.y = 1 cjson.encode_max_depth(1) redis.setresp(3) math.randomseed(1)
                       pcall(error) coroutine.wrap(function() coroutine.yield() end)()";
/// Reports all of that. The number is the first draw with the seed above.
const PROBE: &str = "return {KEYS[1], ARGV.y == nil, cjson.encode({{}}), redis.call('null') == false,
                     math.floor(math.random() * 1e9) ~= 41630344}";

fn is_kept(scripts: &Scripts) -> bool {
    scripts.figures().lua_bytes > 0
}

fn run_for(scripts: &Scripts, program: &Program, polls_left: usize) -> Result<String, Stop> {
    run(scripts, program, &mut Fake { polls_left, ..Fake::default() }, Protocol::Resp2)
}

#[test]
fn a_kept_interpreter_shows_nothing_of_the_stopped_script() {
    let scripts = Scripts::default();
    assert_eq!(eval(&scripts, "math.randomseed(1) return math.random() * 1e9").unwrap(), ":41630344");
    let survey = eval(&scripts, SURVEY).unwrap();
    let failing = script(&scripts, "\nerror('own')");
    for (ending, stop) in [
        ("while true do end", Stop::TimeLimit),
        ("redis.call('stop')", Stop::Abandoned),
        ("pcall(pcall, redis.pcall, 'stop')", Stop::Abandoned),
        ("coroutine.wrap(function() while true do end end)()", Stop::TimeLimit),
        ("table.sort({1, 2}, function() redis.call('stop') end)", Stop::Abandoned),
        ("cjson.decode('[' .. ('1,'):rep(1e5) .. '1]')", Stop::TimeLimit),
        ("local t = {} for i = 1, 15 do t = {t, t, t} end cmsgpack.pack(t)", Stop::TimeLimit),
        ("redis.call('raw', '*30000' .. (' :1'):rep(3e4))", Stop::TimeLimit),
        ("loadstring(('a = 1 '):rep(2e4))", Stop::TimeLimit),
        ("local t = {} t[1], t[2] = t, t return t", Stop::TimeLimit),
    ] {
        let program = script(&scripts, &format!("{CHANGES} {ending}"));
        for polls in 5..10 {
            assert_eq!(run_for(&scripts, &program, polls), Err(stop), "{ending}");
            assert!(is_kept(&scripts), "{ending}");
            assert_eq!(eval(&scripts, PROBE).unwrap(), "*5 $1 k :1 $4 [{}] :1 :1", "{ending}");
        }
        // The survey has the address of each function, so it also proves that this is the same interpreter.
        assert_eq!(eval(&scripts, SURVEY).unwrap(), survey, "{ending}");
        let error = run_for(&scripts, &failing, usize::MAX).unwrap();
        assert!(error.starts_with("-ERR user_script:2: own"), "{ending}: {error}");
    }
}

#[test]
fn a_stop_does_not_make_scripts_compile_again() {
    let scripts = Scripts::default();
    // The compiler polls the host for each piece of the source.
    let long = script(&scripts, &format!("{} return 1", " ".repeat(100_000)));
    assert_eq!(eval(&scripts, "redis.call('stop')"), Err(Stop::Abandoned));
    assert_eq!(run_for(&scripts, &long, 10).unwrap(), ":1");

    let fresh = Scripts::default();
    assert_eq!(run_for(&fresh, &long, 10), Err(Stop::TimeLimit));
    assert!(is_kept(&fresh));
    assert_eq!(run_for(&fresh, &long, usize::MAX).unwrap(), ":1");
}

#[test]
fn a_stopped_function_leaves_nothing_in_its_library() {
    let source = "#!lua name=lib
        local count = 0
        redis.register_function('spoil', function() count = count + 100 redis.call('stop') end)
        redis.register_function('count', function() return count end)";
    let scripts = Scripts::default();
    let library = scripts.load_library(source.as_bytes(), LIMITS, &mut || Ok(())).unwrap();
    let call = |index| run_for(&scripts, &Program::Function(Arc::clone(&library), index), usize::MAX);
    assert_eq!(call(0), Err(Stop::Abandoned));
    assert!(is_kept(&scripts));
    assert_eq!(call(1).unwrap(), ":0");
}

#[test]
fn the_arguments_of_a_stopped_script_are_freed() {
    let scripts = Scripts::default();
    let program = script(&scripts, "redis.call('stop')");
    let large = vec![b'x'; 8 << 20];
    let outcome = scripts.run(&program, &[], &[&large], LIMITS, &mut Fake::default(), &mut Reply::new(Protocol::Resp2));
    assert_eq!(outcome, Err(Stop::Abandoned));
    assert!((1..1 << 20).contains(&scripts.figures().lua_bytes), "{:?}", scripts.figures());
}

#[test]
fn an_interpreter_is_dropped_after_running_out_of_memory_or_stack() {
    for source in ["string.rep('x', 2^40)", "local function f() return 1 + f() end pcall(f) redis.call('stop')"] {
        let scripts = Scripts::default();
        assert!(eval(&scripts, source).is_err(), "{source}");
        assert!(!is_kept(&scripts), "{source}");
    }
}

/// The padding moves the stop over each instruction, and so also between an error and the code that would see whether
/// it is an overflow.
#[test]
fn an_interpreter_is_dropped_if_the_stop_overtakes_an_error() {
    let dropped_count = |body: &str| {
        let is_dropped = |padding: &usize| {
            let scripts = Scripts::default();
            let program = script(&scripts, &format!("for i = 1, {padding} do end while true do {body} end"));
            assert_eq!(run_for(&scripts, &program, 1), Err(Stop::TimeLimit));
            !is_kept(&scripts)
        };
        (0..60).filter(is_dropped).count()
    };
    assert_eq!(dropped_count("type(1)"), 0);
    assert!((1..60).contains(&dropped_count("pcall(error)")));
    assert!((1..60).contains(&dropped_count("coroutine.resume(coroutine.create(function() error() end))")));
}
