//! Glob patterns of KEYS, SCAN MATCH and COMMAND LIST FILTERBY PATTERN, with the meaning of Redis's `stringmatchlen`.
//!
//! `*` any run, `?` one byte, `[abc]`, `[^a]`, `[a-c]` classes, `\x` the byte x. Odd forms mean what they mean in
//! Redis: an unclosed class ends with the pattern, `[z-a]` is `[a-z]`, a trailing `\` is itself.
//!
//! Unlike Redis's, this matcher cannot take exponential time: it remembers only the last `*`, since a later `*` can
//! absorb whatever an earlier one could have. Its cost is at most pattern length times string length. § That can still
//! be minutes, on a thread that serves groups: so steps are counted, and matching ends with an error when they are used
//! up.

use crate::errors::WireError;

/// What one string may take: some tens of milliseconds, and enough for the longest key with a short pattern.
pub const STEPS_MAX: usize = 1 << 25;

/// Whether `string` as a whole matches `pattern`. Takes a step off `steps` for each byte of the pattern that it looks
/// at.
pub fn matches(pattern: &[u8], string: &[u8], steps: &mut usize) -> Result<bool, WireError> {
    matches_by(pattern, string, steps, |byte| byte)
}

/// The same without regard to ASCII case.
pub fn matches_ignoring_case(pattern: &[u8], string: &[u8], steps: &mut usize) -> Result<bool, WireError> {
    matches_by(pattern, string, steps, |byte| byte.to_ascii_lowercase())
}

/// Whether `pattern` may match a string that begins with `prefix`. § False only if it can match none. The caller bounds
/// the pattern's length, of which this looks at each byte once.
pub fn reaches_prefix(mut pattern: &[u8], prefix: &[u8]) -> bool {
    for byte in prefix {
        if pattern.first() == Some(&b'*') {
            return true;
        }
        let (true, length) = match_one(pattern, *byte, &|byte| byte) else { return false };
        pattern = &pattern[length..];
    }
    true
}

fn matches_by(pattern: &[u8], string: &[u8], steps: &mut usize, fold: impl Fn(u8) -> u8) -> Result<bool, WireError> {
    let mut at = 0;
    let mut from = 0;
    // Where to go on after a mismatch: the pattern behind the last `*`, and the string one byte further than last time.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(at) == Some(&b'*') {
            take(steps, 1)?;
            at += 1;
            if at == pattern.len() {
                return Ok(true);
            }
            retry = Some((at, from));
            continue;
        }
        let Some(byte) = string.get(from) else {
            // What is left of the pattern needs at least one more byte, and no retry can find one.
            return Ok(at == pattern.len());
        };
        let (hit, length) = match_one(&pattern[at..], *byte, &fold);
        take(steps, length)?;
        match (hit, retry) {
            (true, _) => {
                at += length;
                from += 1;
            }
            (false, Some((pattern_at, string_from))) => {
                at = pattern_at;
                from = string_from + 1;
                retry = Some((at, from));
            }
            (false, None) => return Ok(false),
        }
    }
}

#[inline]
fn take(steps: &mut usize, count: usize) -> Result<(), WireError> {
    let Some(left) = steps.checked_sub(count) else { return Err(WireError::PatternTooSlow) };
    *steps = left;
    Ok(())
}

/// Whether the pattern's first element matches `byte`, and the element's length.
#[inline]
fn match_one(pattern: &[u8], byte: u8, fold: &impl Fn(u8) -> u8) -> (bool, usize) {
    match pattern {
        [] => (false, 0),
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (hit, length) = match_class(class, byte, fold);
            (hit, 1 + length)
        }
        [b'\\', escaped, ..] => (fold(*escaped) == fold(byte), 2),
        [literal, ..] => (fold(*literal) == fold(byte), 1),
    }
}

/// `class` starts behind the `[`. Returns whether `byte` is in it, and the length up to and with the `]`.
fn match_class(class: &[u8], byte: u8, fold: &impl Fn(u8) -> u8) -> (bool, usize) {
    let byte = fold(byte);
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut hit = false;
    loop {
        match class[at..] {
            [] => break,
            [b'\\', escaped, ..] => {
                hit |= fold(escaped) == byte;
                at += 2;
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [low, b'-', high, ..] => {
                let (low, high) = (fold(low.min(high)), fold(low.max(high)));
                hit |= (low.min(high)..=low.max(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                hit |= fold(literal) == byte;
                at += 1;
            }
        }
    }
    (hit != negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_match(pattern: &[u8], string: &[u8]) -> bool {
        matches(pattern, string, &mut { STEPS_MAX }).unwrap()
    }

    #[test]
    fn a_pattern_reaches_a_prefix_exactly_if_it_matches_some_string_with_it() {
        for pattern in ["*", "a*", "ab", "ab?", "abc*", "?b*", "[a-c][^a]", r"\a\b*", "a*z"] {
            assert!(reaches_prefix(pattern.as_bytes(), b"ab"), "{pattern}");
        }
        for pattern in ["", "a", "?", "b*", "ac*", "Ab*", "[^a]*", r"\*b", r"a\?", "a[b", "[ab"] {
            assert_eq!(reaches_prefix(pattern.as_bytes(), b"ab"), is_match(pattern.as_bytes(), b"ab"), "{pattern}");
        }
    }

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, string, expected) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("**", "abc", true),
            ("a*c", "abbc", true),
            ("a*c", "abb", false),
            ("*a*b*", "xxaxxbxx", true),
            ("a*bc*d", "abcbcxd", true),
            ("?", "", false),
            ("??", "ab", true),
            ("h[ae]llo", "hello", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            ("h\\?llo", "h?llo", true),
            ("h\\?llo", "hello", false),
            ("[\\]]", "]", true),
            ("[abc", "b", true),
            ("a\\", "a\\", true),
            ("[]", "a", false),
            ("a[^]b", "axb", true),
            ("abc*", "abc", true),
            ("abc", "abcd", false),
            ("*[0-9]", "key:7", true),
        ] {
            assert_eq!(is_match(pattern.as_bytes(), string.as_bytes()), expected, "{pattern} {string}");
        }
        assert_eq!(matches_ignoring_case(b"Get*[A-C]", b"gETXXb", &mut { STEPS_MAX }), Ok(true));
        assert!(!is_match(b"GET", b"get"));
    }

    #[test]
    fn a_hostile_pattern_does_not_blow_up() {
        let pattern = b"*a".repeat(1000);
        let string = vec![b'a'; 20_000];
        let with_end: Vec<u8> = pattern.iter().copied().chain(*b"b").collect();
        assert!(is_match(&pattern, &string));
        assert!(!is_match(&with_end, &string));
    }

    #[test]
    fn what_takes_too_many_steps_ends_with_an_error() {
        let many = "a".repeat(10_000);
        for (pattern, string) in [
            (format!("*{many}b"), "a".repeat(20_000)),
            (format!("*[{many}]"), "b".repeat(10_000)),
            (format!("{}b", "*".repeat(1_000_001)), "a".to_owned()),
            (format!("[{}]", "a".repeat(1_000_000)), "a".to_owned()),
        ] {
            let mut steps = 1_000_000;
            let matched = matches(pattern.as_bytes(), string.as_bytes(), &mut steps);
            assert_eq!(matched, Err(WireError::PatternTooSlow), "{pattern:.10}");
        }
        let mut steps = 10_000;
        assert_eq!(matches(many.as_bytes(), many.as_bytes(), &mut steps), Ok(true));
        assert_eq!(steps, 0, "a step for each byte of the pattern");
        assert_eq!(matches(b"b*", many.as_bytes(), &mut steps), Err(WireError::PatternTooSlow));
    }
}
