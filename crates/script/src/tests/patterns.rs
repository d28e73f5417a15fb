//! Our pattern functions against Lua's own, on random input.

use kvorum_protocol::{Protocol, Reply};
use mlua::{Lua, LuaString};
use proptest::prelude::*;
use proptest::sample::select;

use super::fake::{Fake, LIMITS, script};
use crate::Scripts;

/// Describes the results, or the error, of every pattern function for the text, pattern, template and number in ARGV.
const EXERCISE: &str = "
    local text, pattern, template, number = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
    local out = {}
    local function note(...)
        for i = 1, select('#', ...) do out[#out + 1] = type((select(i, ...))) .. tostring((select(i, ...))) end
        out[#out + 1] = '\\n'
    end
    local function try(f, ...)
        local function finish(is_ok, first, ...)
            if is_ok then note(first, ...) else note(first:sub(-17)) end
        end
        finish(pcall(f, ...))
    end
    try(string.find, text, pattern)
    try(string.find, text, pattern, number)
    try(string.find, text, pattern, number, true)
    try(string.match, text, pattern)
    try(string.match, text, pattern, number)
    try(string.gsub, text, pattern, template)
    try(string.gsub, text, pattern, template, number)
    try(string.gsub, text, pattern, {a = 'A', b = false, [1] = 7, ab = {}})
    try(string.gsub, text, pattern, function(a, ...) note(a, ...) return a ~= 'b' and a .. '!' end, number)
    try(function() for a, b, c in string.gmatch(text, pattern) do note(a, b, c) end end)
    return table.concat(out, ' ')";

fn joined(parts: &'static str, count_max: usize) -> impl Strategy<Value = String> {
    prop::collection::vec(select(parts.split('|').collect::<Vec<_>>()), 0..=count_max).prop_map(|parts| parts.concat())
}

#[test]
#[ignore = "ci"]
fn ci_the_pattern_functions_agree_with_those_of_lua() {
    let scripts = Scripts::default();
    let program = script(&scripts, EXERCISE);
    let lua = Lua::new();
    let stock = lua.load(EXERCISE).into_function().unwrap();
    let texts = joined("a|a|a|b|b|ab|B|1| |\x0b|(|)|]|-|^|%|.|\0|é", 10);
    let patterns = joined(
        "a|a|b|.|.|*|*|+|-|?|(|)|()|(.)|(a*)|(.-)|^|$|[|]|[^|[ab]|[^a]|[a-z]|[%d-]|[%-%%]|%|%a|%A|%c|%d|%l|%p|%s|%S|%u|\
         %w|%x|%z|%.|%1|%2|%0|%b|%b()|%f|%f[%w]|%f[%z]|\0",
        5,
    );
    let inputs = (texts, patterns, joined("x|%0|%1|%2|%%|%|%a", 3), -12..12_i32);
    let config = ProptestConfig { cases: 3000, failure_persistence: None, ..ProptestConfig::default() };
    proptest!(config, |((text, pattern, template, number) in inputs)| {
        let args = [text, pattern, template, number.to_string()];
        lua.globals().set("ARGV", args.clone()).unwrap();
        let mut expected = Reply::new(Protocol::Resp2);
        expected.bulk(&stock.call::<LuaString>(()).unwrap().as_bytes());
        let mut reply = Reply::new(Protocol::Resp2);
        let args = args.each_ref().map(String::as_bytes);
        scripts.run(&program, &[], &args, LIMITS, &mut Fake::default(), &mut reply).unwrap();
        prop_assert_eq!(reply.take(), expected.take());
    });
}
