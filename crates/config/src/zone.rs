//! What `availability-zone` may be.

use crate::units::trim_zone;

const ZONE_BYTES_MAX: usize = 255;

/// The name appears in the lines of INFO and in operators' terminals, so it has no control characters.
pub(super) fn parse_zone(text: &str) -> Result<String, String> {
    if text.len() > ZONE_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("a zone's name has at most {ZONE_BYTES_MAX} bytes and no control characters"));
    }
    Ok(trim_zone(text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_seen_at_the_ends_of_a_name_is_dropped() {
        for text in ["rack b", "rack b ", " rack b", "rack b\u{a0}", "\u{feff}rack b\u{200b} "] {
            assert_eq!(parse_zone(text).as_deref(), Ok("rack b"));
        }
        assert_eq!(parse_zone(" ").as_deref(), Ok(""));
    }
}
