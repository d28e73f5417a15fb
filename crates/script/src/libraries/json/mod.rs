//! `cjson`: JSON with the interface of Lua CJSON 2.1. Strings are bytes: neither direction checks UTF-8.

mod decode;
mod encode;
mod library;
mod number;
mod settings;
mod tokens;

pub use library::library;
pub use settings::SharedSettings;
