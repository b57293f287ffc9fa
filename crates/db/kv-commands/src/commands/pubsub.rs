//! The command table's rows for pub/sub and `MONITOR`. The frontend implements them.

use crate::flags::Flags;
use crate::spec::Spec;

const fn subscription(name: &'static str, arity: i32) -> Spec {
    Spec::local(name, arity).flags(Flags::PUBSUB.with(Flags::NOSCRIPT))
}

const fn publication(name: &'static str) -> Spec {
    Spec::local(name, 3).flags(Flags::PUBSUB.with(Flags::FAST))
}

const fn query(name: &'static str, arity: i32, since: &'static str, summary: &'static str) -> Spec {
    let spec = Spec::local(name, arity).flags(Flags::PUBSUB);
    spec.docs("pubsub", since, summary)
}

const PUBSUB: &[Spec] = &[
    query("pubsub|channels", -2, "2.8.0", "The channels that have subscribers."),
    query("pubsub|numsub", -2, "2.8.0", "The number of subscribers of channels."),
    query("pubsub|numpat", 2, "2.8.0", "The number of subscribed patterns."),
    query("pubsub|shardchannels", -2, "7.0.0", "The shard channels that have subscribers."),
    query("pubsub|shardnumsub", -2, "7.0.0", "The number of subscribers of shard channels."),
    Spec::local("pubsub|help", 2).docs("pubsub", "6.2.0", "The subcommands."),
];

pub(crate) const SPECS: &[Spec] = &[
    subscription("subscribe", -2).docs("pubsub", "2.0.0", "Subscribes to channels."),
    subscription("psubscribe", -2).docs("pubsub", "2.0.0", "Subscribes to patterns."),
    subscription("ssubscribe", -2).docs("pubsub", "7.0.0", "Subscribes to shard channels."),
    subscription("unsubscribe", -1).docs("pubsub", "2.0.0", "Leaves channels."),
    subscription("punsubscribe", -1).docs("pubsub", "2.0.0", "Leaves patterns."),
    subscription("sunsubscribe", -1).docs("pubsub", "7.0.0", "Leaves shard channels."),
    publication("publish").docs("pubsub", "2.0.0", "Sends a message to a channel."),
    publication("spublish").docs("pubsub", "7.0.0", "Sends a message to a shard channel."),
    Spec::container("pubsub", PUBSUB).docs("pubsub", "2.8.0", "The subscriptions of all nodes."),
    Spec::local("monitor", 1).flags(Flags::ADMIN.with(Flags::NOSCRIPT)).docs(
        "server",
        "1.0.0",
        "Streams the commands that this node receives.",
    ),
];
