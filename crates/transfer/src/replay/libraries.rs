//! Follows FUNCTION's changes. § Redis has checked them, so they are unconditional here, and therefore safe to repeat.

use std::collections::BTreeMap;

use kvorum_command::{FunctionCommand, FunctionError, open_libraries};
use kvorum_protocol::Args;
use kvorum_script::library_name;
use kvorum_topology::{LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX};

use super::error::ReplayError;

/// The sources of libraries, by name.
pub type Sources = BTreeMap<String, Vec<u8>>;

pub enum LibraryStep {
    Put(Vec<u8>),
    /// The payload of FUNCTION RESTORE, which is opened late because it may be compressed.
    Restore(Vec<u8>),
    Delete(String),
    Flush,
}

impl LibraryStep {
    pub fn of(command: FunctionCommand, args: &Args<'_>) -> Vec<Self> {
        let last = &args[args.len() - 1];
        match command {
            FunctionCommand::Load => vec![Self::Put(last.to_vec())],
            FunctionCommand::Delete => vec![Self::Delete(String::from_utf8_lossy(last).into_owned())],
            FunctionCommand::Flush => vec![Self::Flush],
            FunctionCommand::Restore => {
                let flush = last.eq_ignore_ascii_case(b"flush").then_some(Self::Flush);
                flush.into_iter().chain([Self::Restore(args[2].to_vec())]).collect()
            }
            FunctionCommand::List | FunctionCommand::Dump | FunctionCommand::Stats | FunctionCommand::Kill => {
                Vec::new()
            }
        }
    }

    pub fn apply(self, sources: &mut Sources) -> Result<(), ReplayError> {
        match self {
            Self::Put(source) => drop(sources.insert(library_name(&source).map_err(failed)?, source)),
            Self::Restore(payload) => {
                let restored = open_libraries(&payload, LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX).map_err(failed)?;
                restored.into_iter().try_for_each(|source| Self::Put(source).apply(sources))?;
            }
            Self::Delete(name) => drop(sources.remove(&name)),
            Self::Flush => sources.clear(),
        }
        if sources.len() > LIBRARY_COUNT_MAX {
            Err(failed(FunctionError::TooMany(LIBRARY_COUNT_MAX)))
        } else if sources.values().map(Vec::len).sum::<usize>() > LIBRARIES_BYTES_MAX {
            Err(failed(FunctionError::TooLarge(LIBRARIES_BYTES_MAX)))
        } else {
            Ok(())
        }
    }
}

fn failed(error: impl ToString) -> ReplayError {
    ReplayError::failed("function", error)
}
