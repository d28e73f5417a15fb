//! The `redis` table, conversions and error replies. The expected texts are those of Redis 7.4.

use kvorum_protocol::Protocol;

use super::fake::{check, check_in, eval};
use crate::Scripts;

#[test]
fn lua_values_become_resp2_replies() {
    check(&[
        ("return {KEYS[1], ARGV[1], ARGV[2], #KEYS, #ARGV}", "*5 $1 k $1 a $1 b :1 :2"),
        ("return", "$-1"),
        ("return 1, 2", ":1"),
        ("return {100.9, -2.7, 1e30, 0/0}", "*4 :100 :-2 :-9223372036854775808 :-9223372036854775808"),
        ("return {true, false, type}", "*3 :1 $-1 $-1"),
        ("return {1, nil, 3, x = 4}", "*1 :1"),
        ("return {{}, {{'a'}}}", "*2 *0 *1 *1 $1 a"),
        ("return {ok = 'a\\nb'}", "+a b"),
        ("return {{err = 'MY bad\\r'}, {err = 1}}", "*2 -MY bad  *0"),
        ("return {double = 3.5}", "$3 3.5"),
        ("return {big_number = '12\\n3'}", "$4 12 3"),
        ("return {verbatim_string = {format = 'txt', string = 'hi'}}", "$2 hi"),
        ("return {{map = {a = 1}}, {set = {b = 1}}}", "*2 *2 $1 a :1 *1 $1 b"),
        ("redis.setresp(3) return {true, false}", "*2 :1 :0"),
        ("return setmetatable({}, {__index = function() error('ran') end})", "*0"),
    ]);
}

#[test]
fn lua_values_become_resp3_replies() {
    check_in(
        Protocol::Resp3,
        &[
            ("redis.setresp(3) return {true, false}", "*2 #t #f"),
            ("return {true, false}", "*2 :1 _"),
            ("return {{double = 3}, {double = 1/0}, {big_number = '12'}}", "*3 ,3 ,inf (12"),
            ("return {verbatim_string = {format = 'markdown', string = 'hi'}}", "=6 mar:hi"),
            ("return {verbatim_string = {format = '', string = 'hi'}}", "=6    :hi"),
            ("return {{map = {a = {map = {}}}}, {set = {b = 1}}}", "*2 %1 $1 a %0 ~1 $1 b"),
        ],
    );
}

#[test]
fn replies_become_lua_values() {
    check(&[
        ("return redis.call('raw', ':-7') * 2", ":-14"),
        ("return redis.call('raw', '+OK').ok", "$2 OK"),
        ("return redis.call('echo', 'a\\r\\n\\0') == 'a\\r\\n\\0'", ":1"),
        ("return #redis.call('large')", ":1048576"),
        ("return redis.call('raw', '*-1') == false", ":1"),
        ("redis.setresp(3) return type(redis.call('null'))", "$3 nil"),
        ("return type(redis.call('null'))", "$7 boolean"),
        ("return redis.call('raw', '*3 $1 a $-1 *1 -E')[3][1].err", "$1 E"),
        ("return redis.call('raw', '%1 $1 a :2').map.a", ":2"),
        ("return redis.call('raw', '~1 $1 a').set.a", ":1"),
        ("return redis.call('raw', ',-inf').double == -math.huge", ":1"),
        ("return redis.call('raw', '(123').big_number", "$3 123"),
        ("local v = redis.call('raw', '=6 txt:hi').verbatim_string return v.format .. v.string", "$5 txthi"),
        ("return {redis.call('raw', '#t'), redis.call('raw', '#f')}", "*2 :1 $-1"),
        ("return redis.call('raw', '|1 :1 :2 :3')", ":3"),
        ("local t = redis.call('raw', '*200' .. (' *1 +a'):rep(200)) return #t .. t[200][1].ok", "$4 200a"),
        ("return coroutine.wrap(function() return redis.call('raw', '*1 $1 a') end)()", "*1 $1 a"),
        ("redis.call('raw', '*2 :1')", "-ERR The command's reply cannot be converted to a Lua value @1"),
    ]);
}

#[test]
fn numbers_are_sent_without_loss() {
    check(&[
        ("return redis.call('echo', 9007199254740991)", "$16 9007199254740991"),
        ("return redis.call('echo', 2e8)", "$9 200000000"),
        ("return redis.call('echo', 1/3)", "$18 0.3333333333333333"),
        ("return redis.call('echo', 1e20)", "$5 1e+20"),
        ("return redis.call('echo', -1/math.huge)", "$1 0"),
        ("return redis.call('echo', -math.huge)", "$4 -inf"),
    ]);
}

#[test]
fn a_command_takes_as_many_arguments_as_lua_unpacks() {
    check(&[
        ("local t = {} for i = 1, 7999 do t[i] = i end return select('#', unpack(t))", ":7999"),
        ("local t = {} for i = 1, 7999 do t[i] = 'm' .. i end return redis.call('count', unpack(t))", ":7999"),
    ]);
}

#[test]
fn errors_name_the_script_and_the_line() {
    check(&[
        ("\n\nreturn redis.call('wrongtype')", "-WRONGTYPE wrong kind @3"),
        ("#!lua\nerror('x')", "-ERR user_script:2: x @2"),
        ("error({err = 'MY x'})", "-MY x @1"),
        ("error({})", "-ERR unknown error @1"),
        ("error()", "-ERR nil @1"),
        ("error(true)", "-ERR true @1"),
        ("return a", "-ERR user_script:1: Script attempted to access nonexistent global variable 'a' @1"),
        ("return redis.call()", "-ERR Please specify at least one argument for this redis lib call @1"),
        ("redis.call('echo', {})", "-ERR Lua redis lib command arguments must be strings or integers @1"),
        ("\nreturn ('a'):find('[')", "-ERR user_script:2: malformed pattern (missing ']') @2"),
        ("\ntable.insert(1, 1)", "-ERR user_script:2: bad argument #1 to 'insert' (table expected, got number) @2"),
        ("return unpack(1)", "-ERR bad argument #1 to 'unpack' (table expected, got number) @?"),
        ("\ncjson.decode('x')", "-ERR user_script:2: Expected value but found invalid token at character 1 @2"),
    ]);
}

#[test]
fn scripts_catch_errors_in_the_form_that_redis_gives() {
    check(&[
        ("return redis.pcall('wrongtype')", "-WRONGTYPE wrong kind"),
        ("return redis.pcall('raw', '-x').err", "$5 ERR x"),
        ("return {pcall(redis.call, 'wrongtype')}", "*2 $-1 $20 WRONGTYPE wrong kind"),
        ("return {pcall(error, {1})}", "*2 $-1 *1 :1"),
        ("return {pcall(math.max, 1, 2)}", "*2 :1 :2"),
        ("return {xpcall(function() redis.call('x') end, function(e) return e.err end)}", "*2 $-1 $11 ERR unknown"),
        ("return select(2, coroutine.resume(coroutine.create(function() redis.call('x') end)))", "-ERR unknown"),
        ("coroutine.wrap(function() redis.call('x') end)()", "-ERR unknown @1"),
        ("local f = coroutine.wrap(function(a) return coroutine.yield(a) + 1 end) return {f(1), f(5)}", "*2 :1 :6"),
        ("return select(2, pcall(function() string.find('a', '(') end))", "$33 user_script:1: unfinished capture"),
    ]);
}

#[test]
fn the_other_functions_check_their_arguments() {
    check(&[
        ("return redis.sha1hex('')", "$40 da39a3ee5e6b4b0d3255bfef95601890afd80709"),
        ("redis.sha1hex()", "-ERR wrong number of arguments @1"),
        ("return {redis.error_reply('x'), redis.error_reply('-MY y\\r\\n')}", "*2 -ERR x -MY y"),
        (
            "return {redis.status_reply('FINE'), redis.status_reply(1)}",
            "*2 +FINE -ERR wrong number or type of arguments",
        ),
        ("return redis.log(redis.LOG_WARNING, 'a', 1, {})", "$-1"),
        ("redis.log(1)", "-ERR redis.log() requires two arguments or more. @1"),
        ("redis.log(9, 'a')", "-ERR Invalid log level. @1"),
        ("redis.setresp(4)", "-ERR RESP version must be 2 or 3. @1"),
        ("redis.set_repl(redis.REPL_NONE) return redis.replicate_commands()", ":1"),
        ("redis.set_repl(9)", "-ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE. @1"),
        ("return {redis.acl_check_cmd('echo', 1), redis.acl_check_cmd('stop')}", "*2 :1 $-1"),
        ("redis.acl_check_cmd('x')", "-ERR Invalid command passed to redis.acl_check_cmd() @1"),
        ("return {server.REDIS_VERSION, redis.REDIS_VERSION_NUM}", "*2 $5 7.4.0 :459776"),
        ("return {redis.breakpoint(), redis.debug(1)}", "*1 $-1"),
        ("local start = os.clock() repeat until os.clock() > start return 1", ":1"),
    ]);
}

#[test]
fn numbers_and_their_texts_convert_as_in_the_c_library() {
    check(&[
        (
            "for _, n in ipairs({0, 0 * -1, 1, 9, 10, -7, 1.5, 99999999999999, 1e14, 2 ^ 63, 1 / 0}) do \
             assert(n .. '' == string.format('%.14g', n), n) end return 1",
            ":1",
        ),
        ("return {tonumber('007'), tonumber('999999999999999'), '12' + 1}", "*3 :7 :999999999999999 :13"),
        ("return {tonumber('0x10'), tonumber('1e2'), tonumber('3 '), tonumber('2.5') * 2}", "*4 :16 :100 :3 :5"),
        ("return {tonumber('9007199254740993'), tonumber('1x') or 0, tonumber('') or 0}", "*3 :9007199254740992 :0 :0"),
    ]);
}

#[test]
fn a_seeded_script_draws_the_numbers_of_redis_and_leaves_no_seed_behind() {
    check(&[
        (
            "math.randomseed('10') return {tostring(math.random()), math.random(100), math.random(5, 1000)}",
            "*3 $16 0.87885112309775 :80 :483",
        ),
        ("math.random(0)", "-ERR user_script:1: bad argument #1 to 'random' (interval is empty) @1"),
    ]);
    let scripts = Scripts::default();
    let source = "local drawn = math.random() .. math.random() math.randomseed(1) return drawn";
    eval(&scripts, source).unwrap();
    assert_ne!(eval(&scripts, source), eval(&scripts, source));
}
