//! Finds where a value ends in replies that a node has encoded, without decoding it.

use super::parse_integer;

/// The length of the RESP2 or RESP3 value at the start of `bytes`. `None` if it is incomplete.
pub fn value_length(bytes: &[u8]) -> Option<usize> {
    let mut length = 0_usize;
    let mut missing = 1_usize;
    while missing > 0 {
        let rest = bytes.get(length..)?;
        let line = &rest[..=rest.iter().position(|byte| *byte == b'\n')?];
        // A null of RESP2 has the count -1.
        let count = || usize::try_from(parse_integer(line[1..].trim_ascii_end())?).ok();
        let (body_bytes, elements) = match line[0] {
            b'$' | b'=' | b'!' => (count().map_or(0, |count| count + 2), 0),
            b'*' | b'~' | b'>' => (0, count().unwrap_or(0)),
            b'%' => (0, 2 * count()?),
            _ => (0, 0),
        };
        (length, missing) = (length + line.len() + body_bytes, (missing - 1).checked_add(elements)?);
    }
    (length <= bytes.len()).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_ends_where_the_next_begins() {
        for value in ["+OK|", "$-1|", "*-1|", "*0|", "$0||", "$4|*1||", "%1|=5|txt:a|~2|,1.5|*2|_|-ERR x|"] {
            let value = value.replace('|', "\r\n");
            assert_eq!(value_length(format!("{value}:1\r\n").as_bytes()), Some(value.len()), "{value:?}");
            assert!((0..value.len()).all(|cut| value_length(&value.as_bytes()[..cut]).is_none()), "{value:?}");
        }
    }
}
