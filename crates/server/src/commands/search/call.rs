//! One `FT.*` command: the index that it names, whether its user may use that index, and its question to the leaders.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::acl::PrefixAccess;
use kvorum_command::{AclError, IndexError, Row, SearchCommand, WireError};
use kvorum_control::plane::Catalog;
use kvorum_group::IndexId;
use kvorum_protocol::Args;
use kvorum_protocol::slot::SlotSet;
use kvorum_search::{Definition, SearchError};
use serde::de::DeserializeOwned;

use crate::access::Access;
use crate::per_group::{Covered, Executor, Query, QueryKind, Question, Searched, Task, read_slots};
use crate::search::RowAllowance;
use crate::session::Session;

/// Why a command has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Search(#[from] SearchError),
    /// The command has to begin again with the definitions of this version, or a later one.
    #[error("{}", IndexError::Changing)]
    Outdated(u64),
}

#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub command: SearchCommand,
    pub row: &'static Row,
    pub args: Args<'a>,
}

/// An index as a client has named it.
#[derive(Clone)]
pub(super) struct Named {
    name: Bytes,
    pub id: IndexId,
    pub definition: Arc<Definition>,
}

/// For one query, each group's encoded answer or the first error.
pub(super) type Answers = Result<Vec<Bytes>, Failure>;

impl From<IndexError> for Failure {
    fn from(error: IndexError) -> Self {
        Self::Wire(error.into())
    }
}

impl From<AclError> for Failure {
    fn from(error: AclError) -> Self {
        Self::Wire(error.into())
    }
}

impl Call<'_> {
    /// The index with this name or alias, if the user may read all its keys.
    pub fn find(
        &self,
        name: &[u8],
        catalog: &Catalog,
        access: &Access<'_>,
        session: &Session,
    ) -> Result<Named, Failure> {
        let (id, definition) = catalog.find(name).ok_or_else(|| match self.command == SearchCommand::Info {
            true => SearchError::IndexNotFound(Bytes::copy_from_slice(name)),
            false => SearchError::UnknownIndex,
        })?;
        self.check(&definition, PrefixAccess::Read, access, session)?;
        Ok(Named { name: Bytes::copy_from_slice(name), id, definition })
    }

    /// § The user must have this access to every key that the index can hold.
    pub fn check(
        &self,
        definition: &Definition,
        needed: PrefixAccess,
        access: &Access<'_>,
        session: &Session,
    ) -> Result<(), AclError> {
        let checked = session.permissions.check_prefixes((self.row, &self.args), &definition.prefixes, needed);
        checked.inspect_err(|error| session.note_refusal(error, access))
    }

    /// Asks all groups one query.
    pub async fn ask(
        &self,
        index: &Named,
        kind: QueryKind,
        catalog: &Catalog,
        executor: &Executor<'_>,
        session: &mut Session,
    ) -> Answers {
        let (mut answers, _allowance) = ask_together(vec![(*self, index, kind)], catalog, executor, session).await?;
        answers.pop().expect("each query has its answers")
    }
}

/// Asks all groups these queries, of which there is at least one. § Each group answers them all from one cut. The
/// caller keeps the memory allowance until the answers have become a reply.
pub(super) async fn ask_together(
    asked: Vec<(Call<'_>, &Named, QueryKind)>,
    catalog: &Catalog,
    executor: &Executor<'_>,
    session: &mut Session,
) -> Result<(Vec<Answers>, RowAllowance), Failure> {
    let task = |available_bytes| Task::Search { version: catalog.version(), available_bytes };
    let (calls, queries): (Vec<_>, Vec<_>) = asked
        .into_iter()
        .map(|(call, index, kind)| ((call, index), Query { name: index.name.clone(), id: index.id.0, kind }))
        .unzip();
    let encoded = postcard::to_vec(&queries).expect("plain data encodes");
    let (first, _) = calls[0];
    let group_count = executor.local.control.replicas.topology().groups().len();
    let mut allowance = executor.searches.rows.at_once(group_count);
    let found = loop {
        let words = |slots| Question::Slots(slots, task(allowance.group_bytes)).words(&[&encoded]);
        let parts = read_slots(executor, session, (first.row, &first.args), SlotSet::ALL, words).await?;
        let mut found = Vec::new();
        let mut needed_bytes = None;
        for Covered { value, .. } in parts {
            match value {
                Searched::Outdated(version) => return Err(Failure::Outdated(version)),
                Searched::NeedsMemory(bytes) => needed_bytes = needed_bytes.max(Some(bytes)),
                Searched::Found(answers) if answers.len() == calls.len() => found.push(answers),
                Searched::Found(_) => return Err(WireError::Misunderstood.into()),
            }
        }
        let Some(needed_bytes) = needed_bytes else { break found };
        drop(found);
        allowance = executor.searches.rows.enlarge(allowance, needed_bytes, group_count).await?;
    };
    // § The user may have lost a permission while the question waited or was repeated.
    session.refresh_permissions(executor.access.users);
    let answers_of = |(at, (call, index)): (usize, &(Call<'_>, &Named))| -> Answers {
        call.check(&index.definition, PrefixAccess::Read, &executor.access, session)?;
        found.iter().map(|answers| answers[at].clone().map_err(|text| WireError::Relayed(text).into())).collect()
    };
    Ok((calls.iter().enumerate().map(answers_of).collect(), allowance))
}

/// Frees each answer as soon as it is decoded.
pub(super) fn decode<T: DeserializeOwned>(answers: Vec<Bytes>) -> Result<Vec<T>, WireError> {
    answers.into_iter().map(|answer| postcard::from_bytes(&answer).map_err(|_| WireError::Misunderstood)).collect()
}
