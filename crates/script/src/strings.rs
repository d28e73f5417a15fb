//! `string.find` and `string.match` on the matcher in `pattern`, and the parts from which `sandbox.lua` builds
//! `string.gmatch` and `string.gsub`.

use std::ops::Range;

use mlua::{Lua, LuaString};

use crate::bridge::{BYTES_PER_WORK, Bridge};
use crate::builder::Builder;
use crate::failure::bad_argument;
use crate::libraries::type_name;
use crate::pattern::{Capture, Matcher, until_zero};
use crate::sandbox::{Context, Exports};
use crate::stack::{Stack, Step, Value};

pub fn export(native: &Exports<'_>) -> mlua::Result<()> {
    native.add("rep", repeat)?;
    native.add_on_stack("find", find)?;
    native.add_on_stack("match", match_first)?;
    native.add_on_stack("search", search)?;
    native.add_on_stack("substitute", substitute)
}

/// Converts as Lua's C functions do: from a numeric string too, and dropping the fraction.
pub(crate) fn integer_argument(stack: &Stack<'_>, function: &str, position: usize) -> mlua::Result<i64> {
    match stack.number(position) {
        Some(number) => Ok(number as i64),
        None => Err(wrong_type(stack, function, position, "number")?),
    }
}

fn optional_integer(stack: &Stack<'_>, function: &str, position: usize) -> mlua::Result<Option<i64>> {
    let is_given = !matches!(stack.argument(position)?, Value::Nil);
    is_given.then(|| integer_argument(stack, function, position)).transpose()
}

fn string_argument<'a>(stack: &mut Stack<'a>, function: &str, position: usize) -> mlua::Result<&'a [u8]> {
    match stack.string(position)? {
        Some(text) => Ok(text),
        None => Err(wrong_type(stack, function, position, "string")?),
    }
}

/// The inner error is the one to raise.
fn wrong_type(stack: &Stack<'_>, function: &str, position: usize, expected: &str) -> mlua::Result<mlua::Error> {
    let kind = type_name(&stack.argument(position)?);
    Ok(bad_argument(function, position, &format!("{expected} expected, got {kind}")))
}

fn is_true(stack: &Stack<'_>, position: usize) -> mlua::Result<bool> {
    Ok(!matches!(stack.argument(position)?, Value::Nil | Value::Boolean(false)))
}

/// The offset for the optional third argument, which counts from 1, or from the end if it is negative.
fn start_argument(stack: &Stack<'_>, function: &str, length: usize) -> mlua::Result<usize> {
    let start = optional_integer(stack, function, 3)?.unwrap_or(1);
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

fn find(bridge: &Bridge, mut stack: Stack<'_>) -> mlua::Result<()> {
    let text = string_argument(&mut stack, "find", 1)?;
    let pattern = string_argument(&mut stack, "find", 2)?;
    let start = start_argument(&stack, "find", text.len())?;
    if is_true(&stack, 4)? || !until_zero(pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let Some(offset) = find_plain(bridge, &text[start..], pattern)? else { return stack.apply(&[Step::Nil]) };
        return push_bounds(&mut stack, &(start + offset..start + offset + pattern.len()));
    }
    let mut matcher = Matcher::new(bridge, text, pattern).with_anchor();
    let Some(whole) = matcher.search(start)? else { return stack.apply(&[Step::Nil]) };
    push_bounds(&mut stack, &whole)?;
    push_captures(Builder::new(stack, bridge), &matcher, &whole, matcher.capture_count())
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

fn match_first(bridge: &Bridge, mut stack: Stack<'_>) -> mlua::Result<()> {
    let text = string_argument(&mut stack, "match", 1)?;
    let pattern = string_argument(&mut stack, "match", 2)?;
    let mut matcher = Matcher::new(bridge, text, pattern).with_anchor();
    match matcher.search(start_argument(&stack, "match", text.len())?)? {
        Some(whole) => push_captures(Builder::new(stack, bridge), &matcher, &whole, matcher.capture_count().max(1)),
        None => stack.apply(&[Step::Nil]),
    }
}

/// Returns the first and last position of the next match and its captures, or nothing. The arguments are the text, the
/// pattern, the start, whether a `^` anchors, and whether only one capture is wanted.
fn search(bridge: &Bridge, mut stack: Stack<'_>) -> mlua::Result<()> {
    let text = string_argument(&mut stack, "search", 1)?;
    let matcher = Matcher::new(bridge, text, string_argument(&mut stack, "search", 2)?);
    let mut matcher = if is_true(&stack, 4)? { matcher.with_anchor() } else { matcher };
    let start = integer_argument(&stack, "search", 3)? as usize;
    let Some(whole) = matcher.search(start.saturating_sub(1))? else { return Ok(()) };
    let count = if is_true(&stack, 5)? { 1 } else { matcher.capture_count().max(1) };
    push_bounds(&mut stack, &whole)?;
    push_captures(Builder::new(stack, bridge), &matcher, &whole, count)
}

/// Pushes the first and last position of a match. A single number needs no protected call.
fn push_bounds(stack: &mut Stack<'_>, whole: &Range<usize>) -> mlua::Result<()> {
    [whole.start + 1, whole.end].into_iter().try_for_each(|position| stack.apply(&[Step::Number(position as f64)]))
}

fn push_captures<'a>(
    mut builder: Builder<'a>,
    matcher: &Matcher<'a>,
    whole: &Range<usize>,
    count: usize,
) -> mlua::Result<()> {
    for index in 0..count {
        match matcher.capture(index, whole)? {
            Capture::Text(text) => builder.string(text)?,
            Capture::Position(position) => builder.push(Step::Number(position as f64))?,
        }
    }
    builder.flush()
}

/// `string.gsub` with a string as the replacement.
fn substitute(bridge: &Bridge, mut stack: Stack<'_>) -> mlua::Result<()> {
    let text = string_argument(&mut stack, "gsub", 1)?;
    let pattern = string_argument(&mut stack, "gsub", 2)?;
    let count_max = optional_integer(&stack, "gsub", 4)?.unwrap_or(i64::MAX);
    let template = stack.string(3)?.ok_or_else(|| bad_argument("gsub", 3, "string/function/table expected"))?;

    let mut matcher = Matcher::new(bridge, text, pattern).with_anchor();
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
        let mut rest = template;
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
    stack.apply(&[Step::String(result.into()), Step::Number(count as f64)])
}
