//! The error replies of the FUNCTION and SCRIPT commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FunctionError {
    #[error("ERR Unknown option given: {0}")]
    LoadOption(String),
    #[error("ERR Unknown argument {0}")]
    ListOption(String),
    #[error("ERR library name argument was not given")]
    NoPattern,
    #[error("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")]
    RestorePolicy,
    #[error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")]
    FlushMode,
    #[error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")]
    ScriptFlushMode,
    #[error("ERR Use SCRIPT DEBUG YES/SYNC/NO")]
    DebugMode,
    #[error("NOTBUSY No scripts in execution right now.")]
    NotBusy,
    #[error("ERR Library '{0}' already exists")]
    LibraryExists(String),
    /// FUNCTION RESTORE's form of the above.
    #[error("ERR Library {0} already exists")]
    RestoredLibraryExists(String),
    #[error("ERR Function {0} already exists")]
    FunctionExists(String),
    #[error("ERR Library not found")]
    LibraryNotFound,
    #[error("ERR given type is not a function")]
    NotAFunction,
    #[error("ERR Pre-GA function format not supported")]
    EarlyFormat,

    // Our own.
    #[error("ERR SCRIPT DEBUG is not supported: there is no Lua debugger")]
    NoDebugger,
    #[error("ERR function libraries exceed maximum allowed size ({0} bytes for all of them together)")]
    TooLarge(usize),
    #[error("ERR function libraries exceed maximum allowed number ({0})")]
    TooMany(usize),
    #[error("ERR function libraries are cluster-wide and need a quorum of the meta group; nothing was changed ({0})")]
    NoQuorum(String),
    #[error("ERR the meta group did not confirm the change, so function libraries may or may not have changed ({0})")]
    Unknown(String),
    #[error("ERR too many changes of function libraries are waiting on this node; nothing was changed")]
    TooManyChanges,
    #[error("ERR the command was interrupted because this node is stopping")]
    Interrupted,
    #[error("NOSCRIPT No matching script.")]
    NoScriptToShow,
}
