//! Which function answers which `FT.*` command. A command begins again if its index changes while it runs.

use std::sync::Arc;

use kvorum_command::{IndexError, NodeCommand, Row, Run, SearchCommand, WireError};
use kvorum_control::plane::Catalog;
use kvorum_protocol::{Args, Reply};

use crate::commands::context::CommandContext;
use crate::commands::search::call::{Call, Failure};
use crate::commands::search::{cursors, definitions, queries};
use crate::local_node::LocalNode;
use crate::per_group::Executor;
use crate::session::{Queued, Session, append_long};

/// How often a command is tried while its index keeps changing.
const ATTEMPT_COUNT_MAX: usize = 8;
/// The limit on the searches of one transaction, whose replies are all built before the first is sent.
const TRANSACTION_SEARCH_COUNT_MAX: usize = 1024;

pub(crate) async fn run(command: SearchCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let row = kvorum_command::table::resolve(args).expect("the request was resolved before");
    let call = Call { command, row, args: *args };
    let mut attempts = Attempts::begin(&context.shared.local).await;
    let mut may_have_deleted = false;
    while let Err(failure) = answer(call, &attempts.catalog, context, &mut may_have_deleted).await {
        if !attempts.goes_on(&failure, &context.shared.local).await {
            // § Clients take any other error to mean that nothing has happened, in this attempt or an earlier one.
            let text = failure.to_string();
            let text = if may_have_deleted { IndexError::DropUnfinished(text).to_string() } else { text };
            return context.reply.error(&text);
        }
    }
}

/// Writes nothing to the reply if it fails.
async fn answer(
    call: Call<'_>,
    catalog: &Catalog,
    context: &mut CommandContext<'_>,
    may_have_deleted: &mut bool,
) -> Result<(), Failure> {
    match call.command {
        SearchCommand::Create => definitions::create(call, catalog, context).await?,
        SearchCommand::Alter => definitions::alter(call, catalog, context).await?,
        SearchCommand::Drop => definitions::drop_index(call, catalog, context, may_have_deleted).await?,
        SearchCommand::AliasAdd | SearchCommand::AliasUpdate => definitions::set_alias(call, catalog, context).await?,
        SearchCommand::AliasDelete => definitions::delete_alias(call, catalog, context).await?,
        SearchCommand::Info => definitions::info(call, catalog, context).await?,
        SearchCommand::List => definitions::list(call, catalog, context),
        SearchCommand::CursorRead => cursors::read(call, catalog, context).await?,
        SearchCommand::CursorDelete => cursors::delete(call, catalog, context).await?,
        SearchCommand::Search | SearchCommand::Aggregate | SearchCommand::Hybrid | SearchCommand::TagValues => {
            for reply in queries::answer_all(&[call], catalog, &context.shared.executor(), context.session).await? {
                append_long(context.reply, reply.into_bytes()).await;
            }
        }
    }
    Ok(())
}

/// A query of time series by label counts as a search, since it also reads all groups.
#[inline]
pub(crate) fn is_search(row: &Row) -> bool {
    matches!(row.run, Run::Node(NodeCommand::Search(_) | NodeCommand::Labels(_)))
}

/// Checks a command that is to be queued, if it or the transaction's first command is a search.
///
/// § A search reads the indexes of all groups after the transaction's entry is applied. It would not be isolated with
/// the transaction's other commands, or with its watches.
#[cold]
pub(crate) fn check_queued_search(row: &Row, queued: &[Queued], session: &Session) -> Result<(), WireError> {
    if !is_search(row) || queued.first().is_some_and(|first| !is_search(first.row)) || session.watched.is_some() {
        Err(IndexError::MixedTransaction.into())
    } else if queued.len() >= TRANSACTION_SEARCH_COUNT_MAX {
        Err(IndexError::TooManySearches(TRANSACTION_SEARCH_COUNT_MAX).into())
    } else {
        Ok(())
    }
}

/// For each command of a transaction of searches, its reply if it reads documents. § All these replies show one cut of
/// each group. The other commands, such as FT.INFO, are left to [`run`].
pub(crate) async fn search_together(
    commands: &[Queued],
    executor: &Executor<'_>,
    session: &mut Session,
) -> Vec<Option<Reply>> {
    let calls: Vec<Call<'_>> = commands.iter().filter_map(query_of).collect();
    let mut attempts = Attempts::begin(executor.local).await;
    let replies = loop {
        match queries::answer_all(&calls, &attempts.catalog, executor, session).await {
            Ok(replies) => break replies,
            Err(failure) if attempts.goes_on(&failure, executor.local).await => (),
            Err(failure) => break calls.iter().map(|_| queries::refusal(&failure, session)).collect(),
        }
    };
    let mut replies = replies.into_iter();
    commands.iter().map(|command| query_of(command).and_then(|_| replies.next())).collect()
}

fn query_of(Queued { row, args }: &Queued) -> Option<Call<'_>> {
    let Run::Node(NodeCommand::Search(command)) = row.run else { return None };
    let is_query = matches!(
        command,
        SearchCommand::Search | SearchCommand::Aggregate | SearchCommand::Hybrid | SearchCommand::TagValues
    );
    is_query.then(|| Call { command, row, args: args.args() })
}

struct Attempts {
    /// The definitions for the next attempt.
    catalog: Arc<Catalog>,
    count: usize,
}

impl Attempts {
    async fn begin(local: &LocalNode) -> Self {
        Self { catalog: local.control.settings.catalog().await, count: 1 }
    }

    /// Whether there is to be another attempt after this failure.
    async fn goes_on(&mut self, failure: &Failure, local: &LocalNode) -> bool {
        if let Failure::Outdated(version) = failure
            && self.count < ATTEMPT_COUNT_MAX
            && let Some(catalog) = local.control.settings.catalog_from(*version).await
        {
            *self = Self { catalog, count: self.count + 1 };
            return true;
        }
        false
    }
}
