//! Requests for the tests of this folder.

use kvorum_protocol::OwnedArgs;

/// A request of the given words.
pub fn args(words: &[&[u8]]) -> OwnedArgs {
    OwnedArgs::from_words(words)
}
