//! DOC


