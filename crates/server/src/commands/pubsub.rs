//! PUBLISH, SUBSCRIBE and their variants, PUBSUB and MONITOR, and what a client that listens may run.

use kvorum_command::{
    Audience, ChannelKind, Flag, NodeCommand, PubsubCommand, PubsubError, Row, Run, SubscriptionKind, WireError,
};
use kvorum_protocol::{Args, Protocol, Reply};

use crate::clients::{Registration, Signal};
use crate::commands::context::CommandContext;
use crate::commands::subscribers::{count_elsewhere, names_everywhere};
use crate::pubsub;
use crate::pubsub::{Confirm, SUBSCRIPTION_BYTES};
use crate::session::{Session, whole_reply_bytes_max};
use crate::shared::Shared;

/// Whether a command is part of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    Transaction,
    TopLevel,
}

/// For a node that has all its peers' counts.
pub fn publish(kind: ChannelKind, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let (remote_count, _) = context.shared.remote_listeners.count(Audience::Receivers, kind, &args[1]);
    publish_beside(remote_count, kind, args, context);
}

/// Like [`publish`], on any node.
pub async fn publish_asking(kind: ChannelKind, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let remote_count = count_elsewhere(&context.shared.messaging(), Audience::Receivers, kind, &args[1]).await;
    publish_beside(remote_count, kind, args, context);
}

fn publish_beside(remote_count: usize, kind: ChannelKind, args: &Args<'_>, context: &mut CommandContext<'_>) {
    context.session.note_published();
    match pubsub::publish(context.session.client.id, &context.shared.messaging(), kind, &args[1], &args[2]) {
        Ok(count) => context.reply.integer(count.saturating_add(remote_count) as i64),
        Err(error) => error.reply(context.reply),
    }
}

pub async fn run(command: PubsubCommand, setting: Setting, args: &Args<'_>, context: &mut CommandContext<'_>) {
    if let Err(error) = answer(command, setting, args, context).await {
        error.reply(context.reply);
    } else if let PubsubCommand::Subscribe(kind) = command
        && args.iter().skip(1).any(|name| pubsub::may_match_events(kind, name))
    {
        // § A client that has read the confirmations is counted on all nodes, and hears the events of all later writes.
        context.shared.messaging().confirm_subscription(&context.session.client).await;
    } else if matches!(command, PubsubCommand::Subscribe(_) | PubsubCommand::Unsubscribe(_)) {
        context.session.has_untold_subscriptions = true;
    }
}

/// As in Redis, a second MONITOR gets no reply.
pub async fn monitor(context: &mut CommandContext<'_>) {
    if !context.session.client.is_monitor() {
        context.shared.monitors.add(&context.session.client);
        context.shared.relay.tell_peers(&context.shared.local).await;
        context.reply.ok();
    }
}

/// Why a subscriber or a monitor may not run this command.
pub fn refusal_to_listener(row: &'static Row, session: &Session) -> Option<PubsubError> {
    let is_for_subscribers = matches!(
        row.run,
        Run::Node(
            NodeCommand::Pubsub(PubsubCommand::Subscribe(_) | PubsubCommand::Unsubscribe(_))
                | NodeCommand::Ping
                | NodeCommand::Quit
                | NodeCommand::Reset
        )
    );
    let touches_data = || {
        row.has(Flag::Write)
            || row.has(Flag::Readonly)
            || matches!(row.run, Run::Node(NodeCommand::Publish(_) | NodeCommand::Eval(_)))
    };
    if session.is_in_subscriber_mode() && !is_for_subscribers {
        Some(PubsubError::SubscriberMode(row.name))
    } else if session.client.is_monitor() && touches_data() {
        Some(PubsubError::MonitorMode)
    } else {
        None
    }
}

async fn answer(
    command: PubsubCommand,
    setting: Setting,
    args: &Args<'_>,
    context: &mut CommandContext<'_>,
) -> Result<(), WireError> {
    let CommandContext { shared, session, reply } = context;
    let names = || args.iter().skip(1).collect::<Vec<_>>();
    match command {
        PubsubCommand::Subscribe(SubscriptionKind::Shard) if setting == Setting::Transaction => {
            return Err(PubsubError::ShardSubscriptionInTransaction.into());
        }
        PubsubCommand::Subscribe(kind) => {
            let registration = Registration {
                count: args.len() - 1,
                name_bytes: args.span(),
                entry_bytes: SUBSCRIPTION_BYTES,
                held_count: session.client.subscription_counts().iter().sum(),
                ..Registration::default()
            };
            let _reservation = session.client.account.admit_registration(registration).await?;
            shared.pubsub.subscribe(&session.client, kind, &names(), setting.confirm(reply))?;
            // § A change of the user's channels since the request was checked has not seen these subscriptions.
            session.refresh_permissions(&shared.users);
            if !args.iter().skip(1).all(|name| session.permissions.allows_subscription(kind, name)) {
                shared.pubsub.forget(&session.client);
                session.client.send(Signal::Kill);
            }
        }
        PubsubCommand::Unsubscribe(kind) => {
            shared.pubsub.unsubscribe(&session.client, kind, &names(), setting.confirm(reply));
            // § Messages that arrived during the transaction would follow its reply, and be taken for the next reply.
            if setting == Setting::Transaction && session.protocol == Protocol::Resp2 && !session.client.is_listener() {
                session.client.mailbox.clear();
            }
        }
        PubsubCommand::Channels(kind) => list_channels(kind, args, shared, reply).await?,
        PubsubCommand::Numsub(kind) => {
            reply.array(2 * (args.len() - 2));
            for channel in args.iter().skip(2) {
                let remote_count = count_elsewhere(&shared.messaging(), Audience::Subscribers, kind, channel).await;
                let own_count = shared.pubsub.own_count(Audience::Subscribers, kind, channel);
                reply.bulk(channel);
                reply.integer(own_count.saturating_add(remote_count) as i64);
            }
        }
        PubsubCommand::Numpat => {
            reply.integer(names_everywhere(&shared.messaging(), SubscriptionKind::Pattern, None).await?.len() as i64)
        }
    }
    Ok(())
}

async fn list_channels(
    kind: ChannelKind,
    args: &Args<'_>,
    shared: &Shared,
    reply: &mut Reply,
) -> Result<(), WireError> {
    if args.len() > 3 {
        return Err(WireError::UnknownSubcommandOrArity { name: WireError::echo(&args[1]), container: "PUBSUB" });
    }
    let channels = names_everywhere(&shared.messaging(), kind.into(), args.get(2)).await?;
    if channels.iter().map(|channel| channel.len()).sum::<usize>() > whole_reply_bytes_max(&shared.reply_limits()) {
        return Err(PubsubError::TooManyChannels.into());
    }
    reply.array(channels.len());
    channels.iter().for_each(|channel| reply.bulk(channel));
    Ok(())
}

impl Setting {
    fn confirm(self, reply: &mut Reply) -> Confirm<'_> {
        match self {
            Self::Transaction => Confirm::InReply(reply),
            Self::TopLevel => Confirm::ByPush,
        }
    }
}
