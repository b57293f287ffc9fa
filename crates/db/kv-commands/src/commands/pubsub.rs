//! The command table's rows for pub/sub and `MONITOR`. The frontend implements them.

use crate::flags::Flags;
use crate::role::Role;
use crate::spec::Spec;

const fn pubsub(name: &'static str, arity: i32) -> Spec {
    Spec::local(name, arity).flags(Flags::PUBSUB.with(Flags::UNQUALIFIED))
}

const fn subscription(name: &'static str, arity: i32) -> Spec {
    pubsub(name, arity).flags(Flags::NOSCRIPT.with(Flags::WHILE_SUBSCRIBED))
}

const fn subscribe(name: &'static str, is_pattern: bool) -> Spec {
    subscription(name, -2).role(Role::Subscribe { is_pattern })
}

const fn unsubscribe(name: &'static str) -> Spec {
    subscription(name, -1).role(Role::Unsubscribe)
}

const fn publish(name: &'static str, is_sharded: bool) -> Spec {
    pubsub(name, 3).values(|at| at == 2).flags(Flags::FAST).role(Role::Publish { is_sharded })
}

const fn query(name: &'static str, arity: i32, since: &'static str, summary: &'static str) -> Spec {
    pubsub(name, arity).role(Role::QuerySubscribers).docs("pubsub", since, summary)
}

const PUBSUB: &[Spec] = &[
    query("pubsub|channels", -2, "2.8.0", "The channels that have subscribers."),
    query("pubsub|numsub", -2, "2.8.0", "The number of subscribers of channels."),
    query("pubsub|numpat", 2, "2.8.0", "The number of subscribed patterns."),
    query("pubsub|shardchannels", -2, "7.0.0", "The shard channels that have subscribers."),
    query("pubsub|shardnumsub", -2, "7.0.0", "The number of subscribers of shard channels."),
    Spec::local("pubsub|help", 2).flags(Flags::REPEATABLE).docs(
        "pubsub",
        "6.2.0",
        "The subcommands.",
    ),
];

pub(crate) const SPECS: &[Spec] = &[
    subscribe("subscribe", false).docs("pubsub", "2.0.0", "Subscribes to channels."),
    subscribe("psubscribe", true).docs("pubsub", "2.0.0", "Subscribes to patterns."),
    subscribe("ssubscribe", false).docs("pubsub", "7.0.0", "Subscribes to shard channels."),
    unsubscribe("unsubscribe").docs("pubsub", "2.0.0", "Leaves channels."),
    unsubscribe("punsubscribe").docs("pubsub", "2.0.0", "Leaves patterns."),
    unsubscribe("sunsubscribe").docs("pubsub", "7.0.0", "Leaves shard channels."),
    publish("publish", false).docs("pubsub", "2.0.0", "Sends a message to a channel."),
    publish("spublish", true).docs("pubsub", "7.0.0", "Sends a message to a shard channel."),
    Spec::container("pubsub", PUBSUB).docs("pubsub", "2.8.0", "The subscriptions of all nodes."),
    Spec::local("monitor", 1).flags(Flags::ADMIN.with(Flags::NOSCRIPT)).docs(
        "server",
        "1.0.0",
        "Streams the commands that this node receives.",
    ),
];
