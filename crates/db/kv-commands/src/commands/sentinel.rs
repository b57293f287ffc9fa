//! The command table's rows for `SENTINEL`.

use crate::flags::Flags;
use crate::spec::Spec;

const fn row(name: &'static str, arity: i32, summary: &'static str) -> Spec {
    Spec::local(name, arity).flags(Flags::NOSCRIPT).docs("sentinel", "2.8.4", summary)
}

const SENTINEL: &[Spec] = &[
    row("sentinel|get-master-addr-by-name", 3, "The address of the leader."),
    row("sentinel|master", 3, "The state of the leader."),
    row("sentinel|masters", 2, "The state of the leader, under each of its names."),
    row("sentinel|replicas", 3, "The nodes other than the leader."),
    row("sentinel|slaves", 3, "The nodes other than the leader."),
    row("sentinel|sentinels", 3, "The nodes other than this one."),
    row("sentinel|myid", 2, "This node's name."),
    row("sentinel|help", 2, "The subcommands."),
];

pub(crate) const SPECS: &[Spec] = &[Spec::container("sentinel", SENTINEL).flags(Flags::NONE).docs(
    "sentinel",
    "2.8.4",
    "Service discovery for clients of Redis Sentinel.",
)];
