//! The command table's rows for `CLUSTER`.

use super::keys::{count_keys_in_slot, keys_in_slot};
use crate::flags::Flags;
use crate::spec::{Control, Spec};

const CLUSTER: &[Spec] = &[
    Spec::local("cluster|info", 2).flags(Flags::REPEATABLE).docs(
        "cluster",
        "3.0.0",
        "The state of the cluster.",
    ),
    Spec::local("cluster|nodes", 2).flags(Flags::REPEATABLE).docs(
        "cluster",
        "3.0.0",
        "The nodes and their slots.",
    ),
    Spec::local("cluster|slots", 2).flags(Flags::REPEATABLE).docs(
        "cluster",
        "3.0.0",
        "The slot ranges and their leaders.",
    ),
    Spec::local("cluster|shards", 2).flags(Flags::REPEATABLE).docs(
        "cluster",
        "7.0.0",
        "The slot ranges and their leaders.",
    ),
    Spec::local("cluster|myid", 2).flags(Flags::REPEATABLE).docs(
        "cluster",
        "3.0.0",
        "This node's name.",
    ),
    Spec::local("cluster|keyslot", 3).flags(Flags::REPEATABLE).docs(
        "cluster",
        "3.0.0",
        "The slot of a key.",
    ),
    Spec::listing("cluster|countkeysinslot", 3, count_keys_in_slot).docs(
        "cluster",
        "3.0.0",
        "The number of keys in a slot.",
    ),
    Spec::listing("cluster|getkeysinslot", 4, keys_in_slot).docs(
        "cluster",
        "3.0.0",
        "Some keys of a slot.",
    ),
    Spec::local("cluster|replicas", 3).flags(Flags::REPEATABLE).docs(
        "cluster",
        "5.0.0",
        "None: every node serves everything.",
    ),
    Spec::local("cluster|slaves", 3).flags(Flags::REPEATABLE).docs(
        "cluster",
        "3.0.0",
        "None: every node serves everything.",
    ),
    Spec::local("cluster|leader", 2).docs(
        "cluster",
        "7.2.0",
        "The leader's node id; not in Redis.",
    ),
    Spec::control("cluster|migrateslots", -7, Control::MigrateSlots).flags(Flags::ADMIN).docs(
        "cluster",
        "9.0.0",
        "Migrates slots to the group that a node leads.",
    ),
    Spec::control("cluster|cancelslotmigrations", 2, Control::CancelMigrations)
        .flags(Flags::ADMIN)
        .docs("cluster", "9.0.0", "Cancels all slot migrations."),
    Spec::local("cluster|slot-stats", -4).flags(Flags::NOSCRIPT).docs(
        "cluster",
        "8.0.0",
        "The number of keys in each slot.",
    ),
    Spec::local("cluster|getslotmigrations", 2).docs(
        "cluster",
        "9.0.0",
        "Lists the slot migrations.",
    ),
    Spec::control("cluster|migration", -3, Control::Migration).flags(Flags::ADMIN).docs(
        "cluster",
        "8.4.0",
        "IMPORT migrates slots to a group that this node leads; STATUS; CANCEL.",
    ),
    Spec::local("cluster|help", 2).flags(Flags::REPEATABLE).docs(
        "cluster",
        "5.0.0",
        "The subcommands.",
    ),
];

pub(crate) const SPECS: &[Spec] = &[Spec::container("cluster", CLUSTER).flags(Flags::NONE).docs(
    "cluster",
    "3.0.0",
    "Cluster topology and slot migration.",
)];
