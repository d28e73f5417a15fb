//! Publish/subscribe.

use crate::spec::PubsubCommand::{Channels, Numpat, Numsub, Subscribe, Unsubscribe};
use crate::spec::{ChannelKind, SubscriptionKind, commands};

commands! { []
    "publish"       3 [Pubsub Loading Stale Fast] node(Publish(ChannelKind::Plain));
    "subscribe"    -2 [Pubsub Noscript Loading Stale] node(Pubsub(Subscribe(SubscriptionKind::Channel)));
    "unsubscribe"  -1 [Pubsub Noscript Loading Stale] node(Pubsub(Unsubscribe(SubscriptionKind::Channel)));
    "psubscribe"   -2 [Pubsub Noscript Loading Stale] node(Pubsub(Subscribe(SubscriptionKind::Pattern)));
    "punsubscribe" -1 [Pubsub Noscript Loading Stale] node(Pubsub(Unsubscribe(SubscriptionKind::Pattern)));

    "spublish"      3 [Pubsub Loading Stale Fast] key(1, Route) node(Publish(ChannelKind::Shard));
    "ssubscribe"   -2 [Pubsub Noscript Loading Stale] keys(1, -1, 1, Route) node(Pubsub(Subscribe(SubscriptionKind::Shard)));
    "sunsubscribe" -1 [Pubsub Noscript Loading Stale] keys(1, -1, 1, Route) node(Pubsub(Unsubscribe(SubscriptionKind::Shard)));

    "pubsub"               -2 [];
    "pubsub|channels"      -2 [Pubsub Loading Stale] node(Pubsub(Channels(ChannelKind::Plain)));
    "pubsub|numsub"        -2 [Pubsub Loading Stale] node(Pubsub(Numsub(ChannelKind::Plain)));
    "pubsub|numpat"         2 [Pubsub Loading Stale] node(Pubsub(Numpat));
    "pubsub|shardchannels" -2 [Pubsub Loading Stale] node(Pubsub(Channels(ChannelKind::Shard)));
    "pubsub|shardnumsub"   -2 [Pubsub Loading Stale] node(Pubsub(Numsub(ChannelKind::Shard)));
    "pubsub|help"           2 [Loading Stale] node(Help);
}
