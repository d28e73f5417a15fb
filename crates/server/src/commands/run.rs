//! Which function answers which command, and when: inline or as a barrier. Hot path: PING.

use kvorum_command::{
    ChannelKind, ClusterCommand, NodeCommand, PubsubError, WireError, command_reply_with, modules_reply,
};
use kvorum_protocol::Args;

use crate::backup;
use crate::commands::clients::{acl, client, connection};
use crate::commands::context::CommandContext;
use crate::commands::info::{hot_keys, memory, observe, slow_commands};
use crate::commands::pubsub::Setting;
use crate::commands::scripts::{function, script};
use crate::commands::{cluster, config, following, info, keyspace, proxy, pubsub, scan, search, wait, watch};
use crate::local_node::LocalNode;
use crate::per_group::await_earlier_messages;
use crate::session::Flow;

/// Whether `run` answers the command; otherwise `run_barrier` does.
pub fn runs_inline(command: NodeCommand) -> bool {
    inline_function(command).is_some()
}

/// Answers a command that runs inline.
pub fn run(command: NodeCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    inline_function(command).expect("barriers go to run_barrier")(args, context);
}

fn inline_function(command: NodeCommand) -> Option<fn(&Args<'_>, &mut CommandContext<'_>)> {
    Some(match command {
        NodeCommand::Ping => connection::ping,
        NodeCommand::Echo => |args, context| context.reply.bulk(&args[1]),
        NodeCommand::Time => |_, context| connection::time(context),
        NodeCommand::Lastsave => |_, context| connection::last_save(context),
        NodeCommand::Asking => |_, context| match context.shared.config.cluster_enabled {
            // Slots move in one step here, so there is never a half-moved one to ask for.
            true => context.reply.ok(),
            false => WireError::ClusterDisabled.reply(context.reply),
        },
        NodeCommand::Migrate => |_, context| WireError::MigrateNotNeeded.reply(context.reply),
        NodeCommand::Lolwut => info::lolwut,
        NodeCommand::ModuleList => |_, context| modules_reply(context.reply),
        NodeCommand::ModuleChange => |_, context| WireError::NoModules.reply(context.reply),
        NodeCommand::Failover => |_, context| WireError::UseClusterFailover.reply(context.reply),
        NodeCommand::Publish(ChannelKind::Shard) => |args, context| pubsub::publish(ChannelKind::Shard, args, context),
        NodeCommand::Publish(ChannelKind::Plain) => |args, context| pubsub::publish(ChannelKind::Plain, args, context),
        NodeCommand::Help => |args, context| kvorum_command::help_reply(args, context.reply),
        // Any command may be a barrier, and `run_barrier` lists them all.
        _ => return None,
    })
}

/// [`run_barrier`] for a command outside a transaction. Only such a command may be MONITOR, or confirm subscriptions by
/// pushes.
pub async fn run_at_top_level(command: NodeCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    if let NodeCommand::Pubsub(which) = command {
        pubsub::run(which, Setting::TopLevel, args, context).await;
    } else if command == NodeCommand::Monitor {
        pubsub::monitor(context).await;
    } else if command == NodeCommand::Cluster(ClusterCommand::Nodes) {
        let mark = context.reply.len();
        cluster::run(ClusterCommand::Nodes, args, context).await;
        context.session.shown_slots = backup::own_slots_in(&context.reply.buffer()[mark..]).map(Box::new);
    } else {
        return run_barrier(command, args, context).await;
    }
    Flow::Continue
}

/// Answers a command that stands between two batches. It may wait; whether the connection goes on is the result.
pub async fn run_barrier(command: NodeCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    let shared = context.shared;
    if let Some(refusal) = refusal(command, args, &shared.local).await {
        context.reply.error(&refusal);
        return Flow::Continue;
    }
    match command {
        NodeCommand::Auth => connection::auth(args, context),
        NodeCommand::Hello => connection::hello(args, context),
        NodeCommand::Reset => connection::reset(context),
        NodeCommand::Monitor => WireError::from(PubsubError::MonitorInTransaction).reply(context.reply),
        NodeCommand::Pubsub(which) => pubsub::run(which, Setting::Transaction, args, context).await,
        NodeCommand::Select => connection::select(args, context),
        NodeCommand::Watch => watch::watch(args, context).await,
        NodeCommand::Unwatch => watch::unwatch(context),
        NodeCommand::Transaction(_) | NodeCommand::Eval(_) => {
            unreachable!("a pipeline evaluates these")
        }
        NodeCommand::Readonly => connection::set_readonly(context, true),
        NodeCommand::Readwrite => connection::set_readonly(context, false),
        NodeCommand::Quit => return quit(context),
        NodeCommand::Acl(which) => return acl::run(which, args, context).await,
        NodeCommand::Client(which) => return client::run(which, args, context).await,
        NodeCommand::Command(which) => command_reply_with(&shared.local.command_names, which, args, context.reply),
        NodeCommand::Keys => keyspace::keys(args, context).await,
        NodeCommand::Scan => scan::scan(args, context).await,
        NodeCommand::Clusterscan => scan::clusterscan(args, context).await,
        NodeCommand::Randomkey => keyspace::random_key(context).await,
        NodeCommand::Dbsize => keyspace::database_size(context).await,
        NodeCommand::Flushall => return keyspace::flush(args, None, context).await,
        NodeCommand::Flushdb => return keyspace::flush(args, Some(context.session.database), context).await,
        NodeCommand::Function(which) => function::run(which, args, context).await,
        NodeCommand::Script(which) => script::run(which, args, context).await,
        NodeCommand::Search(which) => Box::pin(search::run(which, args, context)).await,
        NodeCommand::Labels(which) => Box::pin(super::labels::run(which, args, context)).await,
        NodeCommand::Wait => wait::wait(args, context).await,
        NodeCommand::Cluster(which) => cluster::run(which, args, context).await,
        NodeCommand::Info => info::info(args, context).await,
        NodeCommand::Role => info::role(context).await,
        NodeCommand::Replicaof => following::replica_of(args, context).await,
        NodeCommand::Standby => Box::pin(super::standby::standby(args, context)).await,
        NodeCommand::Config(which) => config::run(which, args, context).await,
        NodeCommand::Slowlog(which) => Box::pin(slow_commands::slowlog(which, args, context)).await,
        NodeCommand::Latency(which) => observe::latency(which, args, context),
        NodeCommand::HotKeys(which) => Box::pin(hot_keys::run(which, args, context)).await,
        NodeCommand::Memory(which) => memory::run(which, context),
        NodeCommand::Debug => observe::debug(args, context).await,
        NodeCommand::Save => backup::save(&shared.backups(), &context.session.client, context.reply).await,
        NodeCommand::Bgsave => backup::background_save(args, &shared.backups(), context.reply),
        NodeCommand::Bgrewriteaof => backup::background_rewrite(&shared.backups(), context.reply),
        NodeCommand::Replconf => backup::replconf(args, &shared.local, context.session, context.reply).await,
        // A connection's pipeline answers SYNC itself, because the reply is a stream.
        NodeCommand::Sync => context.reply.error(&kvorum_command::BackupError::NoReplicas.to_string()),
        NodeCommand::Shutdown => return observe::shutdown(args, context).await,
        NodeCommand::Publish(kind) => Box::pin(publish_in_order(kind, args, context)).await,
        NodeCommand::Ping
        | NodeCommand::Echo
        | NodeCommand::Time
        | NodeCommand::Lastsave
        | NodeCommand::Asking
        | NodeCommand::Migrate
        | NodeCommand::Lolwut
        | NodeCommand::ModuleList
        | NodeCommand::ModuleChange
        | NodeCommand::Failover
        | NodeCommand::Help => run(command, args, context),
    }
    Flow::Continue
}

/// Publishes once the connection's earlier messages, which other nodes may have published, have reached all nodes.
async fn publish_in_order(kind: ChannelKind, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let executor = context.shared.executor();
    await_earlier_messages(executor.local.control.replicas.node(), &executor, context.session).await;
    pubsub::publish_asking(kind, args, context).await;
}

async fn refusal(command: NodeCommand, args: &Args<'_>, local: &LocalNode) -> Option<String> {
    if super::standby::lacks_keys_for(command, local).await {
        return Some(WireError::Loading.to_string());
    }
    local.control.replicas.is_proxy().then(|| proxy::refusal(command, args))?.map(str::to_owned)
}

fn quit(context: &mut CommandContext<'_>) -> Flow {
    context.reply.ok();
    Flow::Close
}
