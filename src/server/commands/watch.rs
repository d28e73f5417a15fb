//! WATCH and UNWATCH. A watch lives on the leader of its keys' group; see `raft/group/watching.rs`.

use std::time::Duration;

use tokio::time::Instant;

use crate::command::{WireError, table};
use crate::protocol::Args;
use crate::server::client::Session;
use crate::server::commands::context::CommandContext;
use crate::server::commands::led::read_leading;
use crate::server::state::{Routed, Shared, target_of, wait_for_route};

/// Until a group that has lost its leader is asked again.
const NO_LEADER_PAUSE: Duration = Duration::from_millis(20);

/// § WATCH is a barrier, so the connection's earlier writes are applied and do not break it.
pub async fn watch(args: &Args<'_>, context: &mut CommandContext<'_>) {
    match register(args, context.shared, context.session).await {
        Ok(()) => context.reply.ok(),
        Err(error) => error.reply(context.reply),
    }
}

pub fn unwatch(context: &mut CommandContext<'_>) {
    context.session.watched = None;
    context.reply.ok();
}

async fn register(args: &Args<'_>, shared: &Shared, session: &mut Session) -> Result<(), WireError> {
    let key_slot = target_of(table::resolve(args)?, args, shared)?.key_slot;
    let (database, watched) = (session.database, session.watched.get_or_insert_default());
    let keys = watched.new_keys(args.iter().skip(1), database)?;
    if keys.is_empty() {
        return Ok(());
    }
    let give_up = Instant::now() + shared.config.park_time_max();
    while Instant::now() < give_up {
        let group = match wait_for_route(key_slot, args.span(), shared, give_up).await {
            Routed::Local(group) => group,
            Routed::Elsewhere(error) => return Err(error),
            Routed::Down => break,
        };
        if let Ok(watch) = read_leading(&group, |group| group.watch(&keys, database)).await {
            watched.add(watch, keys, database);
            return Ok(());
        }
        tokio::time::sleep(NO_LEADER_PAUSE).await;
    }
    Err(WireError::ClusterDown)
}
