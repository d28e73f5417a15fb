//! The commands that create, alter, drop, name and describe indexes.
//!
//! They also work while the cluster follows a Redis, because an index changes no key. Only DD is refused then.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::acl::PrefixAccess;
use kvorum_command::{IndexError, SearchCommand, WireError, check_index_path};
use kvorum_control::plane::{Catalog, IndexChangeError};
use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot, SlotSet};
use kvorum_search::{Definition, IndexStats, KeyType, Part, SearchError};
use kvorum_topology::{INDEXES_BYTES_MAX, IndexEdit, IndexRefusal};

use crate::commands::context::CommandContext;
use crate::commands::search::call::{Call, Failure, Named, decode};
use crate::local_node::LocalNode;
use crate::per_group::{Executor, IndexReport, QueryKind, Question, Task, WriteError, write_slots};
use crate::session::Session;

/// How long a change waits behind other clients' changes.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);
/// How many keys DD deletes in each group at a time.
const DELETED_COUNT_MAX: usize = 1000;
/// DD gives up after so many rounds beyond twice those that the keys at its start need.
const EXTRA_ROUNDS_MAX: u64 = 16;

pub(super) async fn create(call: Call<'_>, catalog: &Catalog, context: &mut CommandContext<'_>) -> Result<(), Failure> {
    if context.session.database != 0 {
        return Err(IndexError::Database.into());
    }
    let definition = Definition::parse(&call.args.iter().skip(1).collect::<Vec<_>>())?;
    call.check(&definition, PrefixAccess::Read, &context.shared.access(), context.session)?;
    // Libraries send FT.CREATE at every start. That costs no entry, and works without a quorum.
    if catalog.find(&definition.name).is_some() {
        return Err(SearchError::IndexExists.into());
    }
    // § An index is a function of its definition and the keys, so searches would find the keys that the client wants
    // left out.
    if definition.has_skip_initial_scan() {
        return Err(IndexError::SkipInitialScan.into());
    }
    let words = admit(&definition, &context.shared.local)?;
    change(IndexEdit::Create { words }, &context.shared.executor()).await.map(|()| context.reply.ok())
}

pub(super) async fn alter(call: Call<'_>, catalog: &Catalog, context: &mut CommandContext<'_>) -> Result<(), Failure> {
    let index = call.find(&call.args[1], catalog, &context.shared.access(), context.session)?;
    call.check(&index.definition, PrefixAccess::ReadWrite, &context.shared.access(), context.session)?;
    let altered = index.definition.with_fields(&call.args.iter().skip(2).collect::<Vec<_>>())?;
    let words = admit(&altered, &context.shared.local)?;
    change(IndexEdit::Alter { id: index.id.0, words }, &context.shared.executor()).await.map(|()| context.reply.ok())
}

/// The words to store, unless a path is malformed or the node refuses writes for lack of memory.
fn admit(definition: &Definition, local: &LocalNode) -> Result<Vec<Bytes>, WireError> {
    if definition.key_type == KeyType::Json {
        definition.identifiers().try_for_each(check_index_path)?;
    }
    let words = definition.to_words();
    let bytes = words.iter().map(|word| word.len() as u64).sum();
    if local.lacks_memory(bytes) { Err(WireError::OutOfMemory) } else { Ok(words) }
}

/// § With DD the definition is dropped last, so the command can be repeated after any failure.
pub(super) async fn drop_index(
    call: Call<'_>,
    catalog: &Catalog,
    context: &mut CommandContext<'_>,
    may_have_deleted: &mut bool,
) -> Result<(), Failure> {
    let index = call.find(&call.args[1], catalog, &context.shared.access(), context.session)?;
    call.check(&index.definition, PrefixAccess::ReadWrite, &context.shared.access(), context.session)?;
    match call.args.iter().skip(2).collect::<Vec<_>>()[..] {
        // Older releases of redis-py send an empty word in place of DD.
        [] | [b""] => (),
        [word] if word.eq_ignore_ascii_case(b"dd") => {
            check_indexes_can_be_dropped(&context.shared.local).await?;
            delete_keys(call, &index, catalog, context, may_have_deleted).await?;
        }
        [word] => return Err(SearchError::UnknownArgument(WireError::echo(word)).into()),
        _ => return Err(WireError::WrongArity(call.row.name).into()),
    }
    change(IndexEdit::Drop { id: index.id.0 }, &context.shared.executor()).await.map(|()| context.reply.ok())
}

async fn delete_keys(
    call: Call<'_>,
    index: &Named,
    catalog: &Catalog,
    CommandContext { shared, session, .. }: &mut CommandContext<'_>,
    may_have_deleted: &mut bool,
) -> Result<(), Failure> {
    let mut rounds_left = None;
    while rounds_left != Some(0) {
        let answers = call.ask(index, QueryKind::Keys(DELETED_COUNT_MAX), catalog, &shared.executor(), session).await?;
        call.check(&index.definition, PrefixAccess::ReadWrite, &shared.access(), session)?;
        let parts: Vec<Part> = decode(answers)?;
        let keys: Vec<&[u8]> = parts.iter().flat_map(|part| &part.rows).map(|row| &row.key[..]).collect();
        let total: u64 = parts.iter().map(|part| part.total).sum();
        if !keys.is_empty() {
            // Indexes cover database 0, whichever the client has selected.
            let selected = std::mem::take(&mut session.database);
            let deleted = unlink(&keys, &shared.executor(), session).await;
            session.database = selected;
            *may_have_deleted |= matches!(deleted, Ok(()) | Err(WireError::Index(IndexError::DeletionUnknown)));
            deleted?;
        }
        if keys.len() as u64 >= total {
            return Ok(());
        }
        rounds_left = Some(rounds_left.unwrap_or(2 * total / DELETED_COUNT_MAX as u64 + EXTRA_ROUNDS_MAX) - 1);
    }
    Err(IndexError::StillWritten.into())
}

async fn unlink(keys: &[&[u8]], executor: &Executor<'_>, session: &mut Session) -> Result<(), WireError> {
    let row = kvorum_command::table::lookup(b"unlink").expect("the table has this command");
    let split = row.split.expect("UNLINK can be split");
    let request = OwnedArgs::from_words(&[&[&b"unlink"[..]], keys].concat());
    let args = request.args();
    let slots = keys.iter().map(|key| KeySlot::of_key(key).slot()).collect();
    let words =
        |slots: SlotSet| split.with_slots(&args, &slots, |part| Question::Slots(slots, Task::Command).words(part));
    match write_slots::<Bytes>(executor, session, (row, &args), slots, words).await {
        Ok(_) => Ok(()),
        Err(WriteError::Refused(error)) => Err(error),
        Err(WriteError::Unknown) => Err(IndexError::DeletionUnknown.into()),
    }
}

pub(super) async fn set_alias(
    call: Call<'_>,
    catalog: &Catalog,
    CommandContext { shared, session, reply }: &mut CommandContext<'_>,
) -> Result<(), Failure> {
    let name = &call.args[2];
    let aliases = catalog.stored().aliases();
    if catalog.find(name).is_none() || aliases.contains_key(name) {
        return Err(IndexError::AliasTarget.into());
    }
    let id = call.find(name, catalog, &shared.access(), session)?.id.0;
    let alias = Bytes::copy_from_slice(&call.args[1]);
    let edit = if call.command == SearchCommand::AliasUpdate && aliases.contains_key(&alias) {
        // § The alias is taken from its present index, so the user needs access to that index too.
        call.find(&alias, catalog, &shared.access(), session)?;
        IndexEdit::UpdateAlias { alias, id }
    } else {
        IndexEdit::AddAlias { alias, id }
    };
    match change(edit, &shared.executor()).await {
        Err(Failure::Search(SearchError::IndexExists)) => Err(IndexError::AliasIsIndex.into()),
        Err(Failure::Wire(WireError::Index(IndexError::AliasExists))) if call.command == SearchCommand::AliasUpdate => {
            Err(Failure::Outdated(0))
        }
        result => result.map(|()| reply.ok()),
    }
}

pub(super) async fn delete_alias(
    call: Call<'_>,
    catalog: &Catalog,
    context: &mut CommandContext<'_>,
) -> Result<(), Failure> {
    let (alias, _) = catalog.stored().aliases().get_key_value(&call.args[1]).ok_or(IndexError::UnknownAlias)?;
    let id = call.find(alias, catalog, &context.shared.access(), context.session)?.id.0;
    change(IndexEdit::DeleteAlias { alias: alias.clone(), id }, &context.shared.executor())
        .await
        .map(|()| context.reply.ok())
}

pub(super) fn list(call: Call<'_>, catalog: &Catalog, context: &mut CommandContext<'_>) {
    let permissions = &context.session.permissions;
    let is_readable = |definition: &&Arc<Definition>| {
        permissions.check_prefixes((call.row, &call.args), &definition.prefixes, PrefixAccess::Read).is_ok()
    };
    let readable: Vec<_> = catalog.definitions().filter(is_readable).collect();
    context.reply.set(readable.len());
    readable.iter().for_each(|definition| context.reply.bulk(&definition.name));
}

pub(super) async fn info(call: Call<'_>, catalog: &Catalog, context: &mut CommandContext<'_>) -> Result<(), Failure> {
    let index = call.find(&call.args[1], catalog, &context.shared.access(), context.session)?;
    let answers = call.ask(&index, QueryKind::Report, catalog, &context.shared.executor(), context.session).await?;
    let mut stats = IndexStats::default();
    let mut stale_count = 0;
    let mut groups = BTreeSet::new();
    let mut is_suspended = false;
    for answer in &answers {
        let report = IndexReport::decode(answer)?;
        is_suspended |= report.is_suspended;
        stats.documents += report.documents;
        // A group answers twice if it gains a slot meanwhile.
        if groups.insert(report.group) {
            stats += IndexStats { documents: 0, ..report.stats };
            stale_count += report.stale_bucket_count;
        }
    }
    let stale_part = stale_count as f64 / KEY_SLOT_COUNT as f64;
    index.definition.reply_info(&stats, (!is_suspended).then_some(1.0 - stale_part.min(1.0)), context.reply);
    Ok(())
}

/// § Refuses a flush or a DD whose indexes could not be dropped, while an error still means that nothing has happened.
pub(crate) async fn check_indexes_can_be_dropped(local: &LocalNode) -> Result<(), WireError> {
    // A standby refuses the flush itself.
    if !has_indexes(local).await || local.control.replicas.newest_topology().is_read_only() {
        return Ok(());
    }
    let checked = local.control.settings.check_meta_quorum().await;
    checked.map_err(|reason| IndexError::NoQuorum(reason.into()).into())
}

async fn has_indexes(local: &LocalNode) -> bool {
    local.control.settings.catalog().await.stored().iter().len() > 0
}

/// Drops every definition, as Redis does after FLUSHALL and after FLUSHDB in database 0. A cluster without indexes
/// needs no quorum of the meta group for this.
pub(crate) async fn drop_all_indexes(executor: &Executor<'_>) -> Result<(), WireError> {
    if !has_indexes(executor.local).await {
        return Ok(());
    }
    let dropped = change(IndexEdit::DropAll, executor).await;
    dropped.map_err(|failure| IndexError::KeptAfterFlush(failure.to_string()).into())
}

/// Makes a change on behalf of a followed Redis. False if it has to be tried again.
pub async fn replay_index_edit(edit: IndexEdit, executor: &Executor<'_>) -> Result<bool, String> {
    match change(edit, executor).await {
        Ok(()) => Ok(true),
        Err(
            Failure::Outdated(_)
            | Failure::Search(SearchError::IndexExists)
            | Failure::Wire(WireError::Index(
                IndexError::NoQuorum(_) | IndexError::Unknown(_) | IndexError::TooManyChanges,
            )),
        ) => Ok(false),
        Err(failure) => Err(failure.to_string()),
    }
}

async fn change(edit: IndexEdit, executor: &Executor<'_>) -> Result<(), Failure> {
    // § Checked here as well as at apply, because the change itself has to fit into the meta group's log.
    if edit.bytes() > INDEXES_BYTES_MAX {
        return Err(IndexError::TooLarge.into());
    }
    let turn = tokio::time::timeout(TURN_WAIT_MAX, executor.searches.changing.acquire()).await;
    let _turn = turn.map_err(|_| IndexError::TooManyChanges)?;
    let Err(error) = executor.local.control.settings.change_indexes(edit).await else { return Ok(()) };
    Err(match error {
        IndexChangeError::ReadOnly => WireError::Following.into(),
        IndexChangeError::NoQuorum(reason) => IndexError::NoQuorum(reason).into(),
        IndexChangeError::Unknown(reason) => IndexError::Unknown(reason).into(),
        // This node has applied the refusal, and so the change that caused it.
        IndexChangeError::Refused(IndexRefusal::Outdated) => Failure::Outdated(0),
        IndexChangeError::Refused(IndexRefusal::IndexExists) => SearchError::IndexExists.into(),
        IndexChangeError::Refused(IndexRefusal::AliasExists) => IndexError::AliasExists.into(),
        IndexChangeError::Refused(IndexRefusal::TooLarge) => IndexError::TooLarge.into(),
        IndexChangeError::Refused(IndexRefusal::TooManyIndexes) => IndexError::TooManyIndexes.into(),
        IndexChangeError::Refused(IndexRefusal::TooManyAliases) => IndexError::TooManyAliases.into(),
    })
}
