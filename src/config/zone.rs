//! What `availability-zone` may be.

const ZONE_BYTES_MAX: usize = 255;

/// The name appears in the lines of INFO and in operators' terminals, so it has no control characters.
pub(super) fn parse_zone(text: &str) -> Result<String, String> {
    if text.len() > ZONE_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("a zone's name has at most {ZONE_BYTES_MAX} bytes and no control characters"));
    }
    Ok(text.to_owned())
}
