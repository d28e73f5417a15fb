//! Scripts and function libraries as the server sees them: source, names and flags. They hold no Lua values, so any
//! thread may share them; each interpreter compiles its own copy.

use std::sync::Arc;

use crate::error::ScriptError;
use crate::shebang;

/// A script that is known to compile.
#[derive(Debug)]
pub struct Script {
    source: Box<[u8]>,
    sha: Sha,
    flags: Flags,
}

/// A SHA-1 in lowercase hexadecimal.
pub(super) type Sha = [u8; 40];

/// A library that is known to load, with at least one function.
#[derive(Debug)]
pub struct Library {
    pub(super) source: Box<[u8]>,
    pub(super) name: String,
    pub(super) functions: Vec<FunctionInfo>,
}

/// What a library passed to `redis.register_function`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FunctionInfo {
    /// ASCII letters, digits and underscores.
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: Flags,
}

/// Something that can be run.
#[derive(Debug, Clone)]
pub enum Program {
    Script(Arc<Script>),
    /// The function with this index in [`Library::functions`].
    Function(Arc<Library>, usize),
}

/// The flags of a script's shebang or of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Flags {
    /// False for a script without a shebang, which may do anything and is checked command by command.
    pub is_declared: bool,
    pub no_writes: bool,
    pub allow_oom: bool,
    pub allow_stale: bool,
    pub no_cluster: bool,
    pub allow_cross_slot_keys: bool,
}

impl Script {
    pub(super) fn new(source: &[u8], sha: Sha) -> Result<Self, ScriptError> {
        Ok(Self { flags: shebang::script_flags(source)?, source: source.into(), sha })
    }

    /// The source as the client sent it, shebang included.
    pub fn source(&self) -> &[u8] {
        &self.source
    }

    /// The SHA-1 of the source, as 40 lowercase hexadecimal digits.
    pub fn sha(&self) -> &str {
        str::from_utf8(&self.sha).expect("hexadecimal digits are ASCII")
    }

    pub fn flags(&self) -> Flags {
        self.flags
    }
}

impl Library {
    /// A library that was loaded earlier, perhaps on another node, with the name and functions that it had then.
    pub fn from_parts(source: &[u8], name: String, functions: Vec<FunctionInfo>) -> Self {
        Self { source: source.into(), name, functions }
    }

    /// The source as the client sent it, shebang included.
    pub fn source(&self) -> &[u8] {
        &self.source
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// In the order of registration. No two names are equal, even ignoring case.
    pub fn functions(&self) -> &[FunctionInfo] {
        &self.functions
    }
}

impl Program {
    pub fn flags(&self) -> Flags {
        match self {
            Self::Script(script) => script.flags,
            Self::Function(library, index) => library.functions[*index].flags,
        }
    }

    /// A script's SHA-1 or a function's name.
    pub fn name(&self) -> &str {
        match self {
            Self::Script(script) => script.sha(),
            Self::Function(library, index) => &library.functions[*index].name,
        }
    }
}

impl Flags {
    /// The names of the flags that are set, in the order of FUNCTION LIST.
    pub fn names(mut self) -> Vec<&'static str> {
        self.by_name().into_iter().filter(|(_, is_set)| **is_set).map(|(name, _)| name).collect()
    }

    pub(super) fn declared() -> Self {
        Self { is_declared: true, ..Self::default() }
    }

    /// These flags and the one called `name`, or `None` if there is no such flag.
    pub(super) fn with(mut self, name: &[u8]) -> Option<Self> {
        *self.by_name().into_iter().find(|(known, _)| known.as_bytes() == name)?.1 = true;
        Some(self)
    }

    fn by_name(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("no-writes", &mut self.no_writes),
            ("allow-oom", &mut self.allow_oom),
            ("allow-stale", &mut self.allow_stale),
            ("no-cluster", &mut self.no_cluster),
            ("allow-cross-slot-keys", &mut self.allow_cross_slot_keys),
        ]
    }
}

pub(super) fn sha_of(bytes: &[u8]) -> Sha {
    *const_hex::const_encode::<20, false>(&sha1_smol::Sha1::from(bytes).digest().bytes()).as_byte_array()
}

/// Checks the name of a library or function.
pub(super) fn checked_name(name: &[u8]) -> Result<String, ScriptError> {
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err(ScriptError::NameInvalid);
    }
    Ok(name.iter().copied().map(char::from).collect())
}
