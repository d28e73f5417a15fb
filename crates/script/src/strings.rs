//! `string.find` and `string.match` on the matcher in `pattern`, and the parts from which `sandbox.lua` builds
//! `string.gmatch` and `string.gsub`.

use std::ops::Range;

use mlua::{BorrowedBytes, IntoLua, IntoLuaMulti, Lua, LuaString, MultiValue, Value};

use crate::bridge::{BYTES_PER_WORK, Bridge};
use crate::failure::bad_argument;
use crate::pattern::{Capture, Matcher, until_zero};
use crate::sandbox::{Context, Exports};

pub fn export(native: &Exports<'_>) -> mlua::Result<()> {
    native.add("find", find)?;
    native.add("match", match_first)?;
    native.add("rep", repeat)?;
    native.add("search", search)?;
    native.add("substitute", substitute)
}

/// Converts as Lua's C functions do: from a numeric string too, and dropping the fraction.
pub fn integer_argument(lua: &Lua, value: Value, function: &str, position: usize) -> mlua::Result<i64> {
    let kind = type_name(&value);
    let number = lua.coerce_number(value)?;
    number
        .map(|number| number as i64)
        .ok_or_else(|| bad_argument(function, position, &format!("number expected, got {kind}")))
}

fn string_argument(lua: &Lua, value: Value, function: &str, position: usize) -> mlua::Result<BorrowedBytes> {
    let kind = type_name(&value);
    let text = lua.coerce_string(value)?.map(|text| text.as_bytes());
    text.ok_or_else(|| bad_argument(function, position, &format!("string expected, got {kind}")))
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// The offset for the optional third argument, which counts from 1, or from the end if it is negative.
fn start_argument(lua: &Lua, start: Value, function: &str, length: usize) -> mlua::Result<usize> {
    let start = if start.is_nil() { 1 } else { integer_argument(lua, start, function, 3)? };
    let distance = usize::try_from(start.unsigned_abs()).unwrap_or(usize::MAX);
    Ok(if start < 0 { length.saturating_sub(distance) } else { distance.saturating_sub(1).min(length) })
}

/// `string.rep` for a long result, whose size the caller has checked. Lua's own builds ever longer parts, and copies
/// and hashes each of them.
fn repeat(lua: &Lua, context: &Context, (text, count): (LuaString, f64)) -> mlua::Result<LuaString> {
    let text = text.as_bytes();
    context.bridge.check_buffer(text.len().saturating_mul(count as usize))?;
    lua.create_string(text.repeat(count as usize))
}

fn find(lua: &Lua, context: &Context, args: (Value, Value, Value, bool)) -> mlua::Result<MultiValue> {
    let (text, pattern, start, is_plain) = args;
    let text = string_argument(lua, text, "find", 1)?;
    let pattern = string_argument(lua, pattern, "find", 2)?;
    let start = start_argument(lua, start, "find", text.len())?;
    if is_plain || !until_zero(&pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        return match find_plain(&context.bridge, &text[start..], &pattern)? {
            Some(offset) => (start + offset + 1, start + offset + pattern.len()).into_lua_multi(lua),
            None => Value::Nil.into_lua_multi(lua),
        };
    }
    let mut matcher = Matcher::new(&context.bridge, &text, &pattern).with_anchor();
    let Some(whole) = matcher.search(start)? else { return Value::Nil.into_lua_multi(lua) };
    (whole.start + 1, whole.end, captures(lua, &matcher, &whole, matcher.capture_count())?).into_lua_multi(lua)
}

fn find_plain(bridge: &Bridge, text: &[u8], needle: &[u8]) -> mlua::Result<Option<usize>> {
    let Some(first) = needle.first() else { return Ok(Some(0)) };
    let mut at = 0;
    while let Some(skipped) = text[at..].iter().position(|byte| byte == first) {
        at += skipped;
        bridge.spend(1 + (skipped + needle.len()) / BYTES_PER_WORK)?;
        if text[at..].starts_with(needle) {
            return Ok(Some(at));
        }
        at += 1;
    }
    bridge.spend((text.len() - at + needle.len()) / BYTES_PER_WORK)?;
    Ok(None)
}

fn match_first(lua: &Lua, context: &Context, args: (Value, Value, Value)) -> mlua::Result<MultiValue> {
    let (text, pattern, start) = args;
    let text = string_argument(lua, text, "match", 1)?;
    let pattern = string_argument(lua, pattern, "match", 2)?;
    let mut matcher = Matcher::new(&context.bridge, &text, &pattern).with_anchor();
    match matcher.search(start_argument(lua, start, "match", text.len())?)? {
        Some(whole) => captures(lua, &matcher, &whole, matcher.capture_count().max(1)),
        None => Value::Nil.into_lua_multi(lua),
    }
}

/// Returns the first and last position of the next match and its captures, or nothing.
fn search(lua: &Lua, context: &Context, args: (LuaString, LuaString, usize, bool, bool)) -> mlua::Result<MultiValue> {
    let (text, pattern, start, may_anchor, wants_one_capture) = args;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let matcher = Matcher::new(&context.bridge, &text, &pattern);
    let mut matcher = if may_anchor { matcher.with_anchor() } else { matcher };
    let Some(whole) = matcher.search(start.saturating_sub(1))? else { return Ok(MultiValue::new()) };
    let count = if wants_one_capture { 1 } else { matcher.capture_count().max(1) };
    (whole.start + 1, whole.end, captures(lua, &matcher, &whole, count)?).into_lua_multi(lua)
}

fn captures(lua: &Lua, matcher: &Matcher<'_>, whole: &Range<usize>, count: usize) -> mlua::Result<MultiValue> {
    let value = |index| match matcher.capture(index, whole)? {
        Capture::Text(text) => lua.create_string(text).map(Value::String),
        Capture::Position(position) => position.into_lua(lua),
    };
    (0..count).map(value).collect()
}

/// `string.gsub` with a string as the replacement.
fn substitute(lua: &Lua, context: &Context, args: (Value, Value, Value, Value)) -> mlua::Result<(LuaString, i64)> {
    let (text, pattern, template, count_max) = args;
    let text = string_argument(lua, text, "gsub", 1)?;
    let pattern = string_argument(lua, pattern, "gsub", 2)?;
    let count_max = if count_max.is_nil() { i64::MAX } else { integer_argument(lua, count_max, "gsub", 4)? };
    let template = lua.coerce_string(template)?.map(|template| template.as_bytes());
    let template = template.ok_or_else(|| bad_argument("gsub", 3, "string/function/table expected"))?;

    let bridge = &context.bridge;
    let mut matcher = Matcher::new(bridge, &text, &pattern).with_anchor();
    let mut result = Vec::new();
    let mut append = |bytes: &[u8]| {
        bridge.check_buffer(result.len() + bytes.len())?;
        result.extend_from_slice(bytes);
        bridge.spend(1 + bytes.len() / BYTES_PER_WORK)
    };
    let mut count = 0;
    let mut start = 0;
    let mut copied = 0;
    while count < count_max
        && let Some(whole) = matcher.search(start)?
    {
        append(&text[copied..whole.start])?;
        let mut rest = &template[..];
        while let Some(escape) = rest.iter().position(|byte| *byte == b'%') {
            append(&rest[..escape])?;
            // A `%` at the very end escapes the zero byte that ends the string in C.
            match rest.get(escape + 1).copied().unwrap_or(0) {
                b'0' => append(&text[whole.clone()])?,
                digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'), &whole)? {
                    Capture::Text(text) => append(text)?,
                    Capture::Position(position) => append(position.to_string().as_bytes())?,
                },
                other => append(&[other])?,
            }
            rest = rest.get(escape + 2..).unwrap_or_default();
        }
        append(rest)?;
        (count, start, copied) = (count + 1, whole.end + usize::from(whole.is_empty()), whole.end);
        if matcher.is_anchored() {
            break;
        }
    }
    append(&text[copied..])?;
    Ok((lua.create_string(result)?, count))
}
