//! Matches the names of parameters against the patterns that CONFIG GET takes, and file names against an `include`.

/// Redis's glob without classes of characters beyond `[..]`: `*`, `?`, `[a-z]`, `[^..]`, `\x`. Backtracks to the last
/// `*` only, so its time is bounded by the product of the lengths.
pub(super) fn glob_matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut at = 0;
    let mut position = 0;
    let mut star: Option<(usize, usize)> = None;
    while position < text.len() {
        if pattern.get(at) == Some(&b'*') {
            star = Some((at + 1, position));
            at += 1;
        } else if let Some(next) = glob_step(pattern, at, text[position]) {
            at = next;
            position += 1;
        } else if let Some((after, resumed)) = star {
            star = Some((after, resumed + 1));
            at = after;
            position = resumed + 1;
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// Where the pattern goes on if its element at `at` matches the byte.
fn glob_step(pattern: &[u8], at: usize, byte: u8) -> Option<usize> {
    match *pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => {
            let close = at + 1 + pattern[at + 1..].iter().position(|byte| *byte == b']')?;
            let class = &pattern[at + 1..close];
            let (negated, class) = class.strip_prefix(b"^").map_or((false, class), |rest| (true, rest));
            let in_range = class.windows(3).any(|range| range[1] == b'-' && (range[0]..=range[2]).contains(&byte));
            (negated != (in_range || class.contains(&byte))).then_some(close + 1)
        }
        b'\\' if pattern.get(at + 1) == Some(&byte) => Some(at + 2),
        literal => (literal == byte).then_some(at + 1),
    }
}
