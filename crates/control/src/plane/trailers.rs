//! Messages to which release 0.6 has added fields. The new fields follow the old ones as a *trailer*, which release
//! 0.5 neither sends nor reads.

use serde::de::DeserializeOwned;

/// Decodes postcard of `(message, trailer)`. The trailer is the default if the sender knows none.
pub(super) fn decode_with_trailer<M: DeserializeOwned, T: DeserializeOwned + Default>(bytes: &[u8]) -> Option<(M, T)> {
    let (message, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some((message, if rest.is_empty() { T::default() } else { postcard::from_bytes(rest).ok()? }))
}
