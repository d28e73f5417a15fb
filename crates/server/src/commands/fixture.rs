//! Requests for the tests of this folder.

use crate::protocol::OwnedArgs;

/// A request of the given words.
pub fn args(words: &[&[u8]]) -> OwnedArgs {
    OwnedArgs::from_words(words)
}
