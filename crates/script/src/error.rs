//! Why a script or library could not be loaded. The texts are complete error replies, and Redis's where it has one.

use kvorum_protocol::{Reply, byte_char};
use thiserror::Error;

use crate::compile::{COMPILE_TIME_MAX, SOURCE_BYTES_MAX};
use crate::host::Stop;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ScriptError {
    #[error("ERR Script or library is larger than the limit of {SOURCE_BYTES_MAX} bytes")]
    SourceTooLarge,
    #[error("OOM The script cache has reached its limit. SCRIPT FLUSH empties it.")]
    CacheFull,
    #[error("ERR Error compiling script (new function): {0}")]
    ScriptSyntax(String),
    #[error("ERR Error compiling script (new function): compiling took more than {COMPILE_TIME_MAX:?}")]
    CompileTimeout,
    #[error("ERR Invalid script shebang")]
    ShebangUnterminated,
    #[error("ERR Invalid engine in script shebang")]
    ShebangQuotes,
    #[error("ERR Unexpected engine in script shebang: {0}")]
    ShebangEngine(String),
    #[error("ERR Unknown lua shebang option: {0}")]
    ShebangOption(String),
    #[error("ERR Unexpected flag in script shebang: {0}")]
    ShebangFlag(String),
    #[error("ERR Missing library metadata")]
    MetadataMissing,
    #[error("ERR Invalid library metadata")]
    MetadataInvalid,
    #[error("ERR Invalid metadata value given: {0}")]
    MetadataValue(String),
    #[error("ERR Invalid metadata value, name argument was given multiple times")]
    NameRepeated,
    #[error("ERR Library name was not given")]
    NameMissing,
    #[error(
        "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
    )]
    NameInvalid,
    #[error("ERR Engine '{0}' not found")]
    EngineUnknown(String),
    #[error("ERR Error compiling function: {0}")]
    LibrarySyntax(String),
    #[error("ERR Error registering functions: {0}")]
    Registration(String),
    #[error("ERR Error registering functions: ERR FUNCTION LOAD timeout")]
    LoadTimeout,
    #[error("ERR No functions registered")]
    NoFunctions,
    #[error(transparent)]
    Stopped(#[from] Stop),
}

impl ScriptError {
    pub fn reply(&self, reply: &mut Reply) {
        reply.error(&self.to_string());
    }
}

/// The text from which [`Reply::error`] restores exactly `bytes`.
pub(super) fn error_text(bytes: &[u8]) -> String {
    bytes.iter().copied().map(byte_char).collect()
}
