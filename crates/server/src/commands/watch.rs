//! WATCH and UNWATCH. A watch lives on the leader of its keys' group; see `group/replica/watching.rs`.

use bytes::Bytes;
use kvorum_command::{TransactionError, WireError, table};
use kvorum_group::Group;
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_topology::NodeId;

use crate::commands::context::CommandContext;
use crate::forward::{
    Call, CallWriter, Detour, Exchange, Forwarder, Leader, Purpose, Response, Retry, Subject, target_of,
};
use crate::per_group::{Executor, read_leading};
use crate::session::{RemoteWatch, Session};

/// § WATCH is a barrier, so the connection's earlier writes are applied and do not break it.
pub async fn watch(args: &Args<'_>, context: &mut CommandContext<'_>) {
    match register(args, &context.shared.executor(), context.session).await {
        Ok(()) => context.reply.ok(),
        Err(error) => {
            if error == WireError::NoMemoryLeft || error == WireError::from(TransactionError::TooManyWatched) {
                context.session.watched.get_or_insert_default().is_incomplete = true;
            }
            context.shared.stats.note_spread_refusal(&error);
            error.reply(context.reply);
        }
    }
}

pub fn unwatch(context: &mut CommandContext<'_>) {
    context.session.take_watched();
    context.reply.ok();
}

/// Watches the keys on this node's replica. False if it does not lead any more.
pub async fn watch_here(group: &Group, keys: &[Bytes], session: &mut Session) -> bool {
    let database = session.database;
    let Ok(watch) = read_leading(group, |group| group.watch(keys, database)).await else { return false };
    session.watched.get_or_insert_default().add(watch, keys, database);
    true
}

/// False if the node does not lead any more, or does not answer.
async fn watch_at(
    node: NodeId,
    keys: &[Bytes],
    forwarder: &Forwarder<'_>,
    session: &mut Session,
) -> Result<bool, WireError> {
    let Some(exchange) = Exchange::begin(node, Purpose::Read, forwarder, session).await else { return Ok(false) };
    let sender = exchange.sender().clone();
    let words = OwnedArgs::from_words(keys);
    let words = CallWriter::of([words.args()].into_iter());
    let subject = Subject::KeySlot(KeySlot::of_key(&keys[0]));
    let Some(exchange) = exchange.offer(Call::Watch, words, subject, forwarder, session).await else {
        return Ok(false);
    };
    let (refusal, Response::Replied { .. }) = exchange.complete([subject].into_iter(), forwarder, session).await else {
        return Ok(false);
    };
    if !refusal.is_empty() {
        return Err(WireError::NoMemoryLeft);
    }
    let remote = || RemoteWatch::new(sender.clone(), Call::Unwatch.alone());
    session.watched.get_or_insert_default().add_remote(&sender, remote, keys, session.database);
    Ok(true)
}

async fn register(args: &Args<'_>, executor: &Executor<'_>, session: &mut Session) -> Result<(), WireError> {
    let row = table::resolve(args)?;
    let key_slot = target_of(row, args, executor.local)?.key_slot;
    let watched = session.watched.get_or_insert_default();
    let _reservation = session.client.account.admit_registration(watched.registration(&args.behind(1))).await?;
    let keys = watched.new_keys(args.iter().skip(1), session.database)?;
    if keys.is_empty() {
        return Ok(());
    }
    let mut retry = Retry::new(executor.local);
    let detour = Detour::of_client(&session.client, executor.local);
    loop {
        let is_watched = match retry.next_leader(key_slot, detour, args.span(), &executor.forwarder).await? {
            Leader::Local(group) => watch_here(&group, &keys, session).await,
            Leader::Remote(node) => watch_at(node, &keys, &executor.forwarder, session).await?,
        };
        if is_watched {
            session.client.watched_keys.add(&keys, session.database);
            return Ok(());
        }
        session.check_again(row, args, &executor.access)?;
    }
}
