//! Classic failures of distributed systems, each without and with its safeguard.
//!
//! No safeguard is removed from code that a server runs. The Raft exhibits use `raft-planted`, a
//! separate compilation of the core whose types no server accepts. The others misbehave in the
//! simulated environment, or change a documented setting.

mod bug;
mod consensus;
mod deferred;
mod replica;
mod sandbox;
mod services;
mod stage;

use sim::Run;

pub(crate) use self::bug::Bug;

/// A failure and its safeguard.
#[derive(Debug)]
pub struct Exhibit {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its headline.
    pub title: &'static str,
    /// The mistake and its consequence.
    pub about: &'static str,
    /// The rule that prevents it.
    pub safeguard: &'static str,
    script: fn() -> [Run; 2],
}

impl Exhibit {
    /// Runs it without its safeguard, then with it.
    #[must_use]
    pub fn run(&self) -> [Run; 2] {
        (self.script)()
    }
}

/// All exhibits.
pub static EXHIBITS: [Exhibit; 15] = [
    Exhibit {
        name: "figure-8",
        title: "Figure 8 of the Raft paper: a committed entry is overwritten",
        about: "An entry from an earlier term can be on a majority and still be overwritten: a \
                node whose last entry has a higher term can win the next election. A leader that \
                commits such an entry by counting its replicas applies a write that later \
                vanishes.",
        safeguard: "A leader counts replicas only for entries of its own term. Earlier entries \
                    are committed indirectly, with those.",
        script: consensus::figure_8,
    },
    Exhibit {
        name: "membership",
        title: "The single-server membership bug: two disjoint majorities",
        about: "Adding or removing one server keeps any old and new majority overlapping. But two \
                leaders can each start a different change from the same configuration, and the \
                majorities of those two results need not overlap.",
        safeguard: "A leader changes the membership only after it has committed an entry of its \
                    own term. Kontiki also uses joint consensus for every change.",
        script: consensus::membership,
    },
    Exhibit {
        name: "double-vote",
        title: "A forgotten vote: two leaders in one term",
        about: "A node that keeps its vote only in memory can restart and vote again in the same \
                term. Two candidates then each have a majority.",
        safeguard: "A node writes its term and its vote to disk before it replies.",
        script: consensus::double_vote,
    },
    Exhibit {
        name: "outdated-leader",
        title: "No election restriction: a lagging node erases a write",
        about: "Followers adopt the leader's log. If a node that missed a committed entry can win \
                an election, it overwrites that entry on all other nodes.",
        safeguard: "A node votes only for a candidate whose log is at least as up to date as its \
                    own.",
        script: consensus::outdated_leader,
    },
    Exhibit {
        name: "stale-read",
        title: "A stale read without leases",
        about: "A partitioned leader does not know that it has been replaced. If it answers reads \
                from its own state, it returns values that the new leader has overwritten.",
        safeguard: "A leader reads locally only while it holds a lease, during which no other \
                    leader can be elected. Otherwise it confirms with a quorum (ReadIndex).",
        script: consensus::stale_read,
    },
    Exhibit {
        name: "lease-transfer",
        title: "A lease that outlives a leadership transfer",
        about: "A lease rests on the followers' promise not to elect another leader. A leadership \
                transfer overrides that promise, so the old leader's lease no longer protects its \
                reads.",
        safeguard: "A leader gives up its lease before it starts a transfer.",
        script: consensus::lease_transfer,
    },
    Exhibit {
        name: "early-read",
        title: "A new leader reads before it knows the commit index",
        about: "A new leader has every committed entry, but does not yet know which of its \
                entries are committed. A read at its old commit index misses acknowledged writes.",
        safeguard: "A new leader commits a no-op entry of its own term before it serves reads.",
        script: consensus::early_read,
    },
    Exhibit {
        name: "missing-fsync",
        title: "An acknowledgement before fsync: a power loss undoes a commit",
        about: "A follower that acknowledges an entry from its page cache counts toward the \
                majority. After a power loss, the entry is on a minority only.",
        safeguard: "A follower acknowledges an entry only after fsync has returned.",
        script: consensus::missing_fsync,
    },
    Exhibit {
        name: "torn-write",
        title: "A torn write: replicas apply different data",
        about: "A power loss can leave half of a log record on disk. Raft compares entries by \
                index and term only, so it takes the damaged entry for the leader's.",
        safeguard: "Each log record has a checksum. Recovery discards a torn tail, and the leader \
                    sends the entry again.",
        script: consensus::torn_write,
    },
    Exhibit {
        name: "moving-slot",
        title: "A slot moves during a transaction",
        about: "In two-phase commit, a shard that has prepared promises to commit if asked. If \
                its keys migrate in between and the promise does not, the other shards commit \
                their part alone.",
        safeguard: "A migration waits until no prepared transaction locks a key of its slots.",
        script: services::moving_slot,
    },
    Exhibit {
        name: "unilateral-abort",
        title: "A participant aborts a transaction that has committed",
        about: "A prepared participant that hears nothing cannot tell an abort from a lost commit \
                message. If it aborts on a timeout, a transfer is applied on one shard only.",
        safeguard: "The decision is stored in a replicated log. After a timeout, a participant \
                    asks for it there.",
        script: services::unilateral_abort,
    },
    Exhibit {
        name: "read-skew",
        title: "Read skew: a read sees half of a transaction",
        about: "Shards answer a cross-shard read at different moments. A transfer that commits in \
                between is visible on one shard and not on the other.",
        safeguard: "A second round validates that no key has changed. If one has, the read is \
                    retried.",
        script: services::read_skew,
    },
    Exhibit {
        name: "double-execution",
        title: "A retry is executed twice after a migration",
        about: "A client whose reply is lost retries with the same idempotency key. If the key's \
                slot has moved without the saved reply, the new owner executes the request again.",
        safeguard: "Saved replies are stored in the slot of their key, and migrate with it.",
        script: services::double_execution,
    },
    Exhibit {
        name: "straggler",
        title: "A straggler holds up a MapReduce job",
        about: "A job ends with its last task. A worker that is slow but alive keeps sending \
                heartbeats, so failure detection never reassigns its task.",
        safeguard: "Speculative execution: an idle worker runs a copy of a slow task, and the \
                    first attempt to finish is committed.",
        script: services::straggler,
    },
    Exhibit {
        name: "zombie-delete",
        title: "A deleted key comes back",
        about: "To a replica, a key that it deleted and forgot looks like a key that it never \
                received. If a tombstone is purged while another region still has the value, \
                replication restores it.",
        safeguard: "A tombstone is kept until every region has acknowledged it, and version \
                    vectors remember which writes a region has seen.",
        script: services::zombie_delete,
    },
];
