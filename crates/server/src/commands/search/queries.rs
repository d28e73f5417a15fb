//! FT.SEARCH, FT.AGGREGATE, FT.HYBRID and FT.TAGVALS: parses them, asks the leaders, and merges their parts into the
//! reply.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::{SearchCommand, WireError};
use kvorum_control::plane::Catalog;
use kvorum_group::MemoryBudget;
use kvorum_protocol::{REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::CollectTree;
use kvorum_search::{Aggregation, Allowance, Budget, Definition, EncodedPart, Hybrid, Request, SearchError, Table};

use crate::commands::search::call::{Answers, Call, Failure, Named, ask_together, decode};
use crate::per_group::{Executor, QueryKind, borrowed, query_time_max};
use crate::search::{Cursor, Searches};
use crate::session::{Session, compute_reply, offload_if_long};

/// The limit on the words of a query, or of all queries of a transaction. They are sent to every group.
const QUERY_BYTES_MAX: usize = 32 << 20;
/// The parts of a search are merged on the worker if they are smaller than this.
const LONG_BYTES_MIN: usize = 64 << 10;

/// How the parts of a query become its reply.
enum Merge {
    Search(Request),
    Aggregate(Aggregation, Parts),
    /// With the time at which the query was parsed.
    Hybrid(Box<Hybrid>, Boottime),
    TagValues,
}

/// What the leaders send for an aggregation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parts {
    Rows,
    Folds,
}

/// One reply for each call. A call's own error is its reply, and leaves the others alone.
pub(super) async fn answer_all(
    calls: &[Call<'_>],
    catalog: &Catalog,
    executor: &Executor<'_>,
    session: &mut Session,
) -> Result<Vec<Reply>, Failure> {
    if calls.iter().map(|call| call.args.span()).sum::<usize>() > QUERY_BYTES_MAX {
        return Err(SearchError::Limit { what: "bytes in a query", max: QUERY_BYTES_MAX }.into());
    }
    let began = Boottime::now();
    let mut plans = Vec::new();
    for call in calls {
        plans.push(plan(call, catalog, executor, session).await);
        tokio::task::consume_budget().await;
    }
    let mut asked = Vec::new();
    for (call, plan) in calls.iter().zip(&plans) {
        asked.extend(plan.iter().map(|(index, kind, _)| (*call, index, kind.clone())));
    }
    let (answers, _allowance) =
        if asked.is_empty() { Default::default() } else { ask_together(asked, catalog, executor, session).await? };
    let query_count = answers.len();
    let mut answers = answers.into_iter();
    let mut replies = Vec::new();
    let mut bytes_left = REPLY_BYTES_MAX;
    for plan in plans {
        let reply = match plan {
            Ok((index, _, merge)) => {
                let answers = answers.next().expect("each query has its answers");
                finish(merge, index.definition, answers, executor, session).await
            }
            Err(failure) => Err(failure),
        };
        let reply = reply.and_then(|reply| {
            bytes_left = bytes_left.checked_sub(reply.total_len()).ok_or(WireError::ReplyTooLarge)?;
            Ok(reply)
        });
        replies.push(reply.unwrap_or_else(|failure| refusal(&failure, session)));
        tokio::task::consume_budget().await;
    }
    executor.searches.count_queries(query_count, Boottime::now().saturating_since(began));
    Ok(replies)
}

pub(super) fn refusal(failure: &Failure, session: &Session) -> Reply {
    let mut reply = Reply::new(session.protocol);
    reply.error(&failure.to_string());
    reply
}

/// § A malformed query is refused here, before any leader is asked.
async fn plan(
    call: &Call<'_>,
    catalog: &Catalog,
    executor: &Executor<'_>,
    session: &Session,
) -> Result<(Named, QueryKind, Merge), Failure> {
    let index = call.find(&call.args[1], catalog, &executor.access, session)?;
    let words: Vec<Bytes> = call.args.iter().skip(2).map(Bytes::copy_from_slice).collect();
    let command = call.command;
    let definition = index.definition.clone();
    let parse = move || -> Result<_, SearchError> {
        Ok(if command == SearchCommand::Search {
            (Merge::Search(Request::parse(&definition, &borrowed(&words))?), QueryKind::Search(words))
        } else if command == SearchCommand::Aggregate {
            let aggregation = Aggregation::parse(&definition, &borrowed(&words))?;
            if aggregation.can_fold() {
                (Merge::Aggregate(aggregation, Parts::Folds), QueryKind::Fold(words))
            } else {
                (Merge::Aggregate(aggregation, Parts::Rows), QueryKind::Aggregate(words))
            }
        } else if command == SearchCommand::Hybrid {
            let hybrid = Box::new(Hybrid::parse(&definition, &borrowed(&words))?);
            (Merge::Hybrid(hybrid, Boottime::now()), QueryKind::Hybrid(words))
        } else {
            (Merge::TagValues, QueryKind::TagValues(words[0].clone()))
        })
    };
    let (merge, kind) = offload_if_long(call.args.span(), parse).await.ok_or(WireError::ClusterDown)??;
    Ok((index, kind, merge))
}

async fn finish(
    merge: Merge,
    definition: Arc<Definition>,
    answers: Answers,
    executor: &Executor<'_>,
    session: &Session,
) -> Result<Reply, Failure> {
    let answers = answers?;
    let searches = executor.searches.clone();
    let user = session.client.user();
    // The stages of an aggregate can take long even for few rows.
    let has_stages = match &merge {
        Merge::Aggregate(..) => true,
        Merge::Hybrid(hybrid, _) => hybrid.has_long_stages(),
        Merge::Search(_) | Merge::TagValues => false,
    };
    let is_long = has_stages || answers.iter().map(Bytes::len).sum::<usize>() >= LONG_BYTES_MIN;
    let write = move |reply: &mut Reply| {
        let written = match merge {
            Merge::Search(request) => reply_search(&request, answers, reply),
            Merge::Aggregate(aggregation, parts) => {
                reply_aggregate(&aggregation, (answers, parts), (user, definition), &searches, reply)
            }
            Merge::Hybrid(hybrid, began) => reply_hybrid(&hybrid, answers, began, &searches, reply),
            Merge::TagValues => reply_tag_values(answers, reply),
        };
        if let Err(failure) = written {
            reply.truncate(0);
            reply.error(&failure.to_string());
        }
    };
    if is_long {
        // The work is dropped only when the node stops.
        return Ok(compute_reply(write, &executor.limits, session).await.ok_or(WireError::ClusterDown)?);
    }
    let mut reply = Reply::new(session.protocol);
    write(&mut reply);
    Ok(reply)
}

fn reply_search(request: &Request, answers: Vec<Bytes>, reply: &mut Reply) -> Result<(), Failure> {
    let parts: Option<_> = answers.iter().map(|answer| EncodedPart::read(answer)).collect();
    let merged = request.merge(parts.ok_or(WireError::Misunderstood)?);
    request.reply(&merged, reply);
    Ok(())
}

/// A cursor belongs to the `user`, and to the index of the `definition`.
fn reply_aggregate(
    aggregation: &Aggregation,
    (answers, parts): (Vec<Bytes>, Parts),
    (user, definition): (Bytes, Arc<Definition>),
    searches: &Searches,
    reply: &mut Reply,
) -> Result<(), Failure> {
    let request = aggregation.request();
    let mut table = run_stages(request.timeout_ms(), searches, |budget| match parts {
        Parts::Rows => Ok(aggregation.run(request.merge(decode(answers)?), budget)?),
        Parts::Folds => Ok(aggregation.merge(decode(answers)?, budget)?),
    })?;
    let Some(options) = aggregation.cursor() else {
        table.reply_next(usize::MAX, reply);
        return Ok(());
    };
    reply.array(2);
    table.reply_next(options.count, reply);
    let idle_time_max = Duration::from_millis(options.idle_ms_max);
    let id = match table.is_empty() {
        true => 0,
        false => searches.open_cursor(Cursor { table, user, definition, count: options.count, idle_time_max })?,
    };
    reply.integer(id.cast_signed());
    Ok(())
}

fn reply_hybrid(
    hybrid: &Hybrid,
    answers: Vec<Bytes>,
    began: Boottime,
    searches: &Searches,
    reply: &mut Reply,
) -> Result<(), Failure> {
    let table = run_stages(hybrid.timeout_ms(), searches, |budget| Ok(hybrid.merge(&answers, budget)?))?;
    drop(answers);
    table.reply_hybrid(Boottime::now().saturating_since(began), reply);
    Ok(())
}

/// Gives `run` the query's time and memory, and checks that the reply of its table fits too.
fn run_stages(
    timeout_ms: Option<u64>,
    searches: &Searches,
    run: impl FnOnce(&Budget<'_>) -> Result<Table, Failure>,
) -> Result<Table, Failure> {
    let began = Boottime::now();
    let is_over = || Boottime::now().saturating_since(began) > query_time_max(timeout_ms);
    let memory = &MemoryBudget::new(&searches.ledger);
    let table = run(&Budget { is_over: &is_over, memory })?;
    // Rows may share their values, which the reply repeats.
    memory.reserve(2 * table.bytes() as usize).map_err(SearchError::from)?;
    Ok(table)
}

fn reply_tag_values(answers: Vec<Bytes>, reply: &mut Reply) -> Result<(), Failure> {
    let tags: BTreeSet<Bytes> = decode::<Vec<Bytes>>(answers)?.into_iter().flatten().collect_tree();
    reply.set(tags.len());
    tags.iter().for_each(|tag| reply.bulk(tag));
    Ok(())
}
