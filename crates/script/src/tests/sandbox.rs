//! What a script can reach, and that it leaves nothing for the next script.

use super::fake::{check, eval};
use crate::{Origin, Scripts};

/// Lists everything that is reachable from the globals and the metatables, with the address of each value.
pub const SURVEY: &str = "
    local seen, lines = {[KEYS] = true, [ARGV] = true}, {}
    local function visit(path, t)
        if type(t) ~= 'table' or seen[t] then return end
        seen[t] = true
        for key, value in pairs(t) do
            if not seen[value] or key == '_G' then lines[#lines + 1] = tostring(key) .. '=' .. tostring(value) end
            visit(key, value)
        end
        visit(path, getmetatable(t))
    end
    visit('', _G) visit('', getmetatable(''))
    table.sort(lines)
    return lines";

#[test]
fn the_globals_are_those_of_redis() {
    let names = "ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable \
                 ipairs load loadstring math next os pairs pcall rawequal rawget rawset redis select server \
                 setmetatable string struct table tonumber tostring type unpack xpcall";
    let list = "local t = {} for name in pairs(_G) do t[#t + 1] = name end table.sort(t) return table.concat(t, ' ')";
    check(&[
        (list, &format!("${} {names}", names.len())),
        ("return {(next(os)), next(os, 'clock')}", "*1 $5 clock"),
        ("return {rawget(_G, 'redis') == redis, rawget(_G, 'io') == nil, redis.nope == nil}", "*3 :1 :1 :1"),
    ]);
}

#[test]
fn no_shared_table_can_be_changed() {
    let scripts = Scripts::default();
    let before = eval(&scripts, SURVEY).unwrap();
    let tables = "_G redis server string table math coroutine os cjson cmsgpack struct bit getmetatable(_G) \
                  getmetatable(_G).__index getmetatable('') getmetatable('').__index getmetatable(redis) \
                  getmetatable(getmetatable(redis)) select(2,pairs(string)) rawget(_G,'string')";
    for table in tables.split_whitespace() {
        for change in [
            "t.x = 1",
            "t[next(t) or 1] = nil",
            "t.__index = {}",
            "rawset(t, 'x', 1)",
            "setmetatable(t, nil)",
            "table.insert(t, 1)",
            "table.insert(t, 1, 1)",
        ] {
            let reply = eval(&scripts, &format!("local t = {table} {change}")).unwrap();
            assert!(reply.contains("Attempt to modify a readonly table"), "{table}: {change}: {reply}");
        }
    }
    assert_eq!(eval(&scripts, SURVEY).unwrap(), before);
}

#[test]
fn a_script_leaves_no_setting_for_the_next() {
    check(&[
        ("KEYS[1] = 'x' KEYS.y = 1 cjson.encode_max_depth(1) redis.setresp(3) return collectgarbage('stop')", ":0"),
        ("return {KEYS[1], KEYS.y == nil, cjson.encode({{}}), redis.call('null') == false}", "*4 $1 k :1 $4 [{}] :1"),
        ("KEYS = 1", "-ERR user_script:1: Attempt to modify a readonly table @1"),
        ("function f() end", "-ERR user_script:1: Attempt to modify a readonly table @1"),
    ]);
}

#[test]
fn loaded_chunks_and_coroutines_stay_in_the_sandbox() {
    check(&[
        ("return loadstring('return KEYS[1], ...')()", "$1 k"),
        ("local t = {'_G', 'return '} return load(function() return table.remove(t) end)() == _G", ":1"),
        ("return coroutine.wrap(function() return loadstring('return _G')() == _G end)()", ":1"),
        ("return (pcall(loadstring('x = 1')))", "$-1"),
        ("return (pcall(loadstring('return getfenv')))", "$-1"),
        ("return select(2, loadstring('x x', '=n'))", "$26 n:1: '=' expected near 'x'"),
        ("coroutine.yield()", "-ERR attempt to yield across metamethod/C-call boundary @1"),
    ]);
}

#[test]
fn bytecode_is_never_loaded() {
    let refusal = "$30 attempt to load a binary chunk";
    check(&[
        ("return select(2, loadstring(string.dump(function() end)))", refusal),
        (
            "local t = {string.dump(function() end)} return select(2, load(function() return table.remove(t) end))",
            refusal,
        ),
    ]);
    let bytecode = mlua::Lua::new().load("return 1").into_function().unwrap().dump(false);
    let error = Scripts::default().load(&bytecode, Origin::Eval).unwrap_err();
    assert!(error.to_string().ends_with("attempt to load a binary chunk"), "{error}");
}

#[test]
fn the_guarded_functions_still_do_their_work() {
    check(&[
        ("local t = {1} table.insert(t, 3) table.insert(t, '2', 2) return t", "*3 :1 :2 :3"),
        ("local t = {1, 2, 3} return {table.remove(t, 1), table.remove(t), t}", "*3 :1 :3 *1 :2"),
        ("return select('#', table.remove({}))", ":0"),
        ("local t = {2, 3, 1} table.sort(t) return t", "*3 :1 :2 :3"),
        ("local t = {2, 3, 1} table.sort(t, function(a, b) return a > b end) return t", "*3 :3 :2 :1"),
        ("return {unpack({1, 2, 3}, 2), unpack({1, 2, 3}, '1', 2)}", "*3 :2 :1 :2"),
        ("return table.foreachi({5, 6}, function(i, v) if i == 2 then return v end end)", ":6"),
        ("return table.foreach({a = 1}, function(k) return k end)", "$1 a"),
        ("local s = ('ab'):rep('5000.9') return #s .. s:sub(-3)", "$8 10000bab"),
        ("return table.concat({1, 2, 3}, ',', 2) .. ('aB'):upper():reverse():rep(2):lower()", "$7 2,3baba"),
        ("return (('a'):gsub('a', function() return redis.call('echo', 'b') end))", "$1 b"),
        ("string.gsub('a', 'a', function() error({err = 'MY x'}) end)", "-MY x @1"),
        ("return collectgarbage() + math.min(collectgarbage('count'), 1)", ":1"),
    ]);
}
