//! A JSON document. Small values are stored as compact text. A large array or object is *spread*: each of its children
//! is an element of a tree, so a change costs about what it changes.
//!
//! | file | holds |
//! |---|---|
//! | `text`, `number` | turning a client's JSON into canonical text |
//! | `scan` | finding the values in canonical text |
//! | `layout` | the bytes in the trees |
//! | `node` | reading a value in either form |
//! | `document` | changing a document |
//! | `footprint` | the memory that a client's JSON will take |

mod document;
mod footprint;
mod layout;
mod node;
mod number;
mod scan;
mod text;

pub use document::{CHILD_TEXT_BYTES_MAX, Change, Document};
pub use footprint::{Footprint, STORED_PER_TEXT_BYTE, VALUE_TEXT_BYTES_MIN};
pub use node::{Child, Kind, Node};
pub use number::Number;
pub use scan::string_len;
pub use text::{DEPTH_MAX, DOCUMENT_BYTES_MAX, Text, TextError, quote};
