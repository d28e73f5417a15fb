//! No script outlasts a stop, passes the memory limit or overflows the thread's stack.

use kvorum_protocol::Protocol;

use super::fake::{Fake, check, eval, run, script};
use crate::compile::SOURCE_BYTES_MAX;
use crate::to_reply::DEPTH_MAX;
use crate::{Origin, ScriptError, Scripts, Stop};

/// Ways to run `f` and carry on after it fails.
const CATCHERS: [&str; 9] = [
    "f()",
    "pcall(f)",
    "pcall(pcall, f)",
    "xpcall(f, function() while true do end end)",
    "xpcall(error, f)",
    "coroutine.resume(coroutine.create(f))",
    "pcall(coroutine.wrap(f))",
    "load(f)",
    "pcall(string.gsub, 'a', 'a', f)",
];

/// Makes `t` a table of 32 values whose length is 671,088,640.
fn table_with_holes() -> String {
    format!("local t = {{1, 2, 3, 4{}}}", (0..28).map(|power| format!(", [{}] = 1", 5 << power)).collect::<String>())
}

fn check_stop(scripts: &Scripts, source: &str, polls_left: usize, stop: Stop) {
    let mut host = Fake { polls_left, ..Fake::default() };
    let program = script(scripts, &format!("{source} redis.call('after')"));
    assert_eq!(run(scripts, &program, &mut host, Protocol::Resp2), Err(stop), "{source}");
    assert!(!host.commands.contains(&"after".to_owned()), "{source}");
    assert_eq!(eval(scripts, "return redis.call('count', 1)").unwrap(), ":1", "after {source}");
}

#[test]
fn no_script_catches_a_stop() {
    let scripts = Scripts::default();
    for catcher in CATCHERS {
        for (body, polls, stop) in [
            ("while true do end", 20, Stop::TimeLimit),
            ("redis.call('stop')", usize::MAX, Stop::Abandoned),
            ("redis.pcall('stop')", usize::MAX, Stop::Abandoned),
            ("local s = 'x' while true do s = s .. s end", usize::MAX, Stop::MemoryLimit),
            ("string.rep('x', 2^40)", usize::MAX, Stop::MemoryLimit),
        ] {
            check_stop(&scripts, &format!("local function f() {body} end {catcher}"), polls, stop);
        }
    }
}

#[test]
fn work_outside_the_interpreter_loop_can_be_stopped() {
    let scripts = Scripts::default();
    let holes = table_with_holes();
    for source in [
        "string.find(('a'):rep(50), ('a*'):rep(30) .. 'b')",
        "string.match(('a'):rep(50), ('a?'):rep(50) .. ('a'):rep(50))",
        "string.gsub(('a'):rep(1e5), '.-.-b', '')",
        "string.gmatch(('('):rep(1e6), '%b()')()",
        "string.find(('a'):rep(2e6), ('a'):rep(1e6) .. 'b', 1, true)",
        "string.gsub(('a'):rep(1e5), '(x?)', ('%1'):rep(1e5))",
        "loadstring('return a' .. (' or a'):rep(6e4))",
        "load(os.clock)",
        "local function f(n) for i = 1, n > 0 and 3 or 0 do coroutine.wrap(f)(n - 1) end end f(40)",
        "while true do collectgarbage() end",
        "while true do redis.call('null') end",
        &format!("{holes} table.sort(t, rawequal)"),
        &format!("{holes} table.foreachi(t, math.randomseed)"),
    ] {
        check_stop(&scripts, source, 50, Stop::TimeLimit);
    }
}

#[test]
fn a_script_at_the_limit_of_the_stack_can_be_stopped() {
    let scripts = Scripts::default();
    let program = script(&scripts, "local function f() while true do pcall(f) end end f()");
    assert!(run(&scripts, &program, &mut Fake { polls_left: 50, ..Fake::default() }, Protocol::Resp2).is_err());
}

#[test]
fn memory_inside_and_outside_the_heap_is_limited() {
    let scripts = Scripts::default();
    let big = "local s = ('x'):rep(2^20) local t = {} for i = 1, 100 do t[i] = s end";
    for source in [
        "local t = {} for i = 1, 1e9 do t[i] = {} end",
        "local t = {} for i = 1, 1e9 do t[i] = coroutine.create(function() end) end",
        "local t = {} for i = 1, 100 do t[i] = redis.call('large') .. i end",
        "redis.call('raw', '*1000000000')",
        &format!("{big} redis.pcall('count', unpack(t))"),
        &format!("{big} table.concat(t)"),
        &format!("{big} string.gsub(('a'):rep(100), 'a', s)"),
        &format!("{big} pcall(cjson.encode, {{unpack(t, 1, 20)}})"),
        &format!("{big} do return t end"),
        "local t = {('x'):rep(1000)} t[2], t[3] = t, t do return t end",
    ] {
        check_stop(&scripts, source, usize::MAX, Stop::MemoryLimit);
    }
}

#[test]
fn garbage_does_not_count_against_the_memory_limit() {
    let source = "local kept, s = {}, ('x'):rep(1e4) for i = 1, 1200 do kept[i] = s .. i end
                  for i = 1, 5000 do local garbage = s .. -i end return #kept";
    check(&[(source, ":1200"), (source, ":1200")]);
}

#[test]
fn many_runs_leave_the_heap_small() {
    let scripts = Scripts::default();
    for index in 0..5000 {
        let source = format!("pcall(redis.call, 'x') return redis.call('count', {})", index % 10);
        assert_eq!(eval(&scripts, &source).unwrap(), ":1");
    }
    assert!(scripts.figures().lua_bytes < 1 << 20, "{:?}", scripts.figures());
}

#[test]
fn huge_ranges_are_refused_or_quick() {
    let insert = "-ERR user_script:1: bad argument #2 to 'insert' (position out of bounds) @1";
    let unpack = "-ERR user_script:1: too many results to unpack @1";
    check(&[
        ("unpack({}, -2^31, 2^31 - 1)", unpack),
        ("unpack({}, 0, 2^31 - 1)", unpack),
        ("unpack({}, 2^31, 1)", unpack),
        ("unpack({}, '-2147483640')", unpack),
        ("unpack({}, 1, 1e4)", unpack),
        ("table.insert({}, -2^31 + 9, 1)", insert),
        ("table.insert({}, 2^31 + 9, 1)", insert),
        ("table.insert({}, 0/0, 1)", insert),
        (&format!("{} table.insert(t, 1, 1)", table_with_holes()), insert),
        (&format!("{} table.remove(t, 1)", table_with_holes()), &insert.replace("insert", "remove")),
        ("for i = 1, 100 do string.rep('', 2^31 - 1) end return 1", ":1"),
        ("string.find(('a'):rep(1e5), ('a?'):rep(1e5))", "-ERR user_script:1: pattern too complex @1"),
    ]);
}

#[test]
fn endless_recursion_is_an_error_on_a_small_stack() {
    let test = || {
        let scripts = Scripts::default();
        for source in [
            "local function f() return 1 + f() end f()",
            "local function f() string.gsub('a', 'a', f) end f()",
            "local function f() table.sort({1, 2}, f) end f()",
            "local function f() coroutine.wrap(f)() end f()",
            "local function f() assert(load(f)) end f()",
            "local t = setmetatable({}, {__index = function(t, k) return t[k] end}) return t.x",
            "local t = setmetatable({}, {__tostring = tostring}) tostring(t)",
            "local function f() redis.pcall('null') pcall(string.find, ('a'):rep(300), ('a?'):rep(300))
                 pcall(loadstring, ('('):rep(300)) assert(pcall(f)) end f()",
        ] {
            let reply = eval(&scripts, source).expect(source);
            assert!(reply.starts_with("-ERR") && reply.contains("stack overflow"), "{source}: {reply}");
        }
        for open in ["(", "{", "function() return ", "-", "1 .. "] {
            let error = scripts.load(format!("return {}", format!("{open} ").repeat(9999)).as_bytes(), Origin::Eval);
            assert!(error.unwrap_err().to_string().contains("too many syntax levels"), "{open}");
        }
        let arrays = format!("{}-ERR reached lua stack limit", "*1 ".repeat(DEPTH_MAX));
        assert_eq!(eval(&scripts, "local t = {} t[1] = t return t").unwrap(), arrays);
        let maps = eval(&scripts, "local t = {map = {}} t.map[1] = t return t").unwrap();
        assert!(maps.ends_with(":1 -ERR reached lua stack limit"));
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn many_results_pass_through_every_protected_call() {
    let many = "local function f() return unpack({7}, 1, 500) end";
    check(&[
        (&format!("{many} return f()"), ":7"),
        (&format!("{many} return select('#', pcall(f))"), ":501"),
        (&format!("{many} return select('#', xpcall(f, f))"), ":501"),
        (&format!("{many} return {{xpcall(error, f)}}"), "*2 $-1 :7"),
        (&format!("{many} return select('#', coroutine.resume(coroutine.create(f)))"), ":501"),
        (&format!("{many} return select('#', coroutine.wrap(function() coroutine.yield(f()) end)())"), ":500"),
        ("return type(load(function() return unpack({}, 1, 500) end))", "$8 function"),
        ("return select('#', string.find(('a'):rep(32), ('(a)'):rep(32)))", ":34"),
        ("return select(2, pcall(nil))", "$27 attempt to call a nil value"),
    ]);
}

#[test]
#[ignore = "ci"]
fn ci_finalizers_that_fail_at_the_limit_of_the_stack_do_no_harm() {
    // Each caught error of `redis.call` leaves a value with a finalizer.
    let source = "local function dive() string.find('abc', '(b)') pcall(dive) end
        local function churn(depth)
            if depth > 0 then return (pcall(churn, depth - 1)) end
            for i = 1, 20 do pcall(redis.call, 'x') dive() end
        end
        for depth = 180, 195 do
            for i = 1, 10 do coroutine.resume(coroutine.create(churn), depth) end
        end
        collectgarbage()
        return {'done'}";
    check(&[(source, "*1 $4 done"), ("return 1", ":1")]);
}

#[test]
fn chunks_compile_while_the_collector_is_busy() {
    let source = "for i = 1, 2000 do
            local pieces = {i, 'return '}
            local f = load(function() collectgarbage('step') return table.remove(pieces) end, 'chunk' .. i)
            assert(f() == i)
        end
        return 1";
    check(&[(source, ":1")]);
}

#[test]
fn a_source_beyond_the_limit_is_refused() {
    let scripts = Scripts::default();
    assert!(scripts.load(&vec![b' '; SOURCE_BYTES_MAX], Origin::Eval).is_ok());
    assert_eq!(scripts.load(&vec![b' '; SOURCE_BYTES_MAX + 1], Origin::Eval).unwrap_err(), ScriptError::SourceTooLarge);
}
