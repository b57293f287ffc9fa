//! Which limits the page shows, and where they are defined.

use self::Source::{Module, Named};

/// Where rows come from.
pub(super) enum Source {
    /// A crate or its folder, and the constants of its `limits.rs` to omit: those that only tune the
    /// code, or have a [`Named`] row. Every other limit gets a row with its documentation.
    Module(&'static str, &'static [&'static str]),
    /// One row: a file as `CRATE/PATH` without `src`, expressions separated by `; `, and the text.
    /// They use the file's constants, `CONSTANT.field`, or `Type.field` for a type's default.
    Named(&'static str, &'static str, &'static str),
}

/// The titles and rows. An imported constant is taken from the last [`Module`] that defined it.
#[rustfmt::skip]
pub(super) const SECTIONS: &[(&str, &[Source])] = &[
    ("Limits that applications meet", &[
        Named("kv-core/limits.rs", "KEY_BYTES_MAX",
            "A key. Redis allows 512 MiB. The error is `key is longer than 65472 bytes`."),
        Named("kv-core/limits.rs", "STRING_BYTES_MAX",
            "A string, a value of a hash, an element of a list, an entry of a stream or a \
             published message, as in Redis. The error for a string that would grow beyond it is `string exceeds maximum allowed size`."),
        Named("kv-core/limits.rs", "ELEMENT_BYTES_MAX",
            "A member of a set or sorted set, or the name of a hash field. \
             Redis allows 512 MiB. The error is `an argument of N bytes exceeds the limit` \
             or `string exceeds maximum allowed size`. A whole collection may have any size."),
        Named("kv-core/limits.rs", "VALUE_BYTES_MAX",
            "Any other argument of a Redis command, and a value over gRPC or the line protocol. \
             Redis allows 512 MiB. The error says that it `exceeds the limit`."),
        Named("kv-resp/limits.rs", "QUEUED_COMMANDS_MAX; QUEUED_BYTES_MAX",
            "The commands between `MULTI` and `EXEC`, and their size. Redis does not limit their \
             number. The error is `the transaction exceeds 1,048,576 commands or 576 MiB`."),
        Named("kv-resp/limits.rs", "WATCHED_KEYS_MAX; WATCHED_BYTES_MAX",
            "The keys that a connection watches, and the size of their names. Redis has no limit. \
             The error is `more than 32,768 keys or 2 MiB of their names are watched`."),
        Named("kv-core/limits.rs", "WORKING_ELEMENTS_MAX; WORKING_BYTES_MAX",
            "The elements that a command such as `SUNION`, `SORT` or `DUMP` processes, and their \
             size. Redis has no limit. The error is `the command would process more than ..`."),
        Named("kv-node/visitors.rs", "CLIENTS_MAX",
            "The Redis clients of a node, authenticated or not, as in Redis by default. The line \
             protocol has the same limit. The error is `max number of clients reached`."),
        Named("raft/limits.rs", "NODES_MAX",
            "The nodes of a cluster, with its learners. Redis Cluster is meant for up to 1,000."),
        // The constant counts both configurations of a joint consensus.
        Named("raft/limits.rs", "MEMBERS_MAX / 2", "The voters of a group."),
    ]),
    ("Database", &[
        Module("kv-core", &[
            "ALARM_ELEMENTS_MAX", "ELEMENT_BYTES_MAX", "KEY_BYTES_MAX", "OUTPUT_BYTES_MAX",
            "PART_NAME_BYTES_MAX", "PEEKED_PAGES_MAX", "REMOVALS_KEPT_MIN", "STRING_BYTES_MAX",
            "VALUE_BYTES_MAX", "WORKING_BYTES_MAX", "WORKING_ELEMENTS_MAX",
        ]),
        Named("kv-core/limits.rs", "REMOVALS_KEPT_MIN; REMOVALS_KEPT_MS",
            "For `WATCH`, a group remembers a removed key until it has removed at least this many \
             others, or for this long."),
    ]),
    ("Sharding", &[
        Named("shard-core/configuration.rs", "GROUPS_KNOWN_MAX",
            "Groups of a cluster, including those that have left."),
        Named("shard-core/records.rs", "KEPT; KEPT_BYTES",
            "Configurations that are kept, and their size."),
        Named("kv-core/limits.rs", "BATCH_COMMANDS_MAX",
            "Keys of a cross-shard read. A longer one is staged, and locks its keys."),
        Named("shard-core/cross_shard.rs", "HELD_MAX",
            "The time after which the locks of a cross-shard transaction expire."),
    ]),
    ("Scripts", &[
        Named("kv-resp/executor/scripts.rs", "LIMITS.memory_bytes",
            "A script's Lua heap, and its reply."),
        Named("kv-core/overlay.rs", "PRELOADED_BYTES_MAX", "The values of one `MGET` in a script."),
        Named("kv-core/overlay.rs", "HELD_BYTES_MAX", "Records that a script reads."),
        Named("kv-core/overlay.rs", "SIZE_MAX.bytes",
            "Records that a batch of scripts writes."),
        Named("kv-core/overlay.rs", "SIZE_MAX.steps",
            "Keys used, records written and keyspace events of a batch of scripts, together."),
        Named("kv-resp/executor/host.rs", "PUBLISHED_BYTES_MAX",
            "Messages that a batch of scripts publishes."),
        Named("script-core/retry.rs", "RETRY_TIME_MAX; LOCKED_ATTEMPTS_MIN",
            "How long a script is retried after conflicts, and the attempts with locks that a long \
             one gets regardless."),
        Named("kv-script/budget.rs", "DEPTH_MAX", "Nesting of replies, JSON and MessagePack."),
        Named("kv-resp/executor/cache.rs", "CACHED_MAX; CACHED_BYTES_MAX",
            "Scripts in a node's cache, and their total size."),
        Named("kv-resp/executor/registry.rs", "LOADED_MAX; LOADED_BYTES_MAX",
            "Scripts that `SCRIPT LOAD` stores, and their total size."),
        Named("kv-resp/executor/functions.rs", "LIBRARIES_MAX; LIBRARIES_BYTES_MAX",
            "Libraries, and their total size."),
        Named("kv-core/limits.rs", "SYSTEM_VALUE_BYTES_MAX", "One stored script or library."),
        Named("kv-script/functions.rs", "FUNCTIONS_MAX", "Functions of a library."),
        Named("kv-script/interpreter.rs", "LOAD_TIME", "The run time of a library's top level."),
    ]),
    ("Clients", &[
        Named("kv-grpc/lib.rs", "MESSAGE_BYTES_MAX", "A gRPC request."),
        Named("kv-grpc/kv_service.rs", "OPERATIONS_MAX",
            "Comparisons, and operations, of a gRPC transaction or of all those in a `Batch`."),
        Named("kv-node/replica/watches.rs", "WATCHES_MAX", "Watches of one replica."),
        Named("kv-core/streamed.rs", "STREAMED_BYTES_MAX", "A streamed reply."),
        Named("engine/pin.rs", "RESIDENT_BYTES_MAX",
            "Data that may be overwritten while it is being streamed to a read."),
        Named("engine/pin.rs", "IMAGE_BYTES_MAX",
            "The same for a command in the log, whose old data moves to a temporary file."),
        Named("kv-node/api/accounts.rs", "UNAUTHENTICATED_REQUEST_BYTES_MAX",
            "A request before authentication."),
        Named("listen/handshakes.rs", "PENDING_MAX",
            "Unfinished handshakes on the gRPC port, and on the HTTP port."),
        Named("listen/admission.rs", "GREETING_TIMEOUT", "The duration of a handshake."),
    ]),
    ("Redis connections", &[
        Module("kv-resp", &[
            "BATCHED_REQUEST_BYTES_MAX", "BATCH_COMMANDS_MAX", "CREATED_BYTES_MAX", "HANDOFF_MAX",
            "INLINE_QUEUE_BYTES_MAX", "KEYS_BEHIND_WRITES_MAX", "PREFETCH_BYTES_MIN",
            "QUEUED_BYTES_MAX", "QUEUED_COMMANDS_MAX", "READS_BEHIND_WRITES_MAX",
            "READS_BETWEEN_WRITES_MAX", "READS_PER_VIEW_MAX", "READ_AHEAD_BYTES_MAX",
            "READ_BYTES_MAX", "ROUTED_READS_MAX", "SUBSCRIPTION_BYTES_MAX",
            "UNCOUNTED_OFFSET_MAX", "VIEW_TIME_MAX",
            "WATCHED_BYTES_MAX", "WATCHED_KEYS_MAX",
        ]),
        Named("kv-resp/limits.rs", "SUBSCRIPTION_BYTES_MAX; SUBSCRIPTION_OVERHEAD_BYTES",
            "Memory of one connection's subscriptions, and what each counts besides its name."),
    ]),
    ("Line protocol", &[
        Module("kv-line", &[
            "BATCH_REQUESTS_MAX", "PIPELINE_BYTES_MIN", "READ_BYTES_IN_BATCH_MAX",
            "ROUTED_READS_MAX", "UNSENT_BYTES_MAX",
        ]),
    ]),
    ("Geo store", &[
        Named("geo-core/change.rs", "KEY_BYTES_MAX", "A key, set member or hash field."),
        Named("geo-core/change.rs", "VALUE_BYTES_MAX", "A value."),
        // The constant counts a region's peers.
        Named("geo-core/region.rs", "REGIONS_MAX + 1", "Regions."),
        Named("geo/server.rs", "ACTORS_MAX", "Actors of a region."),
        Named("geo-core/message.rs", "PACKET_BYTES_MAX", "A message between regions or actors."),
        Named("geo/grpc/watch.rs", "EVENTS_MAX; EVENT_BYTES_MAX",
            "Changes by which a watch may lag, and their size."),
        Named("geo-core/region.rs", "NOTES_MAX; NOTES_BYTES_MAX",
            "Conflicts that are kept, and their size."),
        Named("geo-core/replica/idempotency.rs", "IDEMPOTENCY_KEY_BYTES_MAX",
            "An idempotency key."),
        Named("geo-core/region/maintenance.rs", "RECEIPTS_MAX; RECEIPT_LASTS",
            "Idempotency keys that are kept, and for at least how long."),
        Named("geo/redis.rs", "CLIENTS_MAX", "Redis clients of a region."),
        Named("geo/redis/connection.rs",
            "LIMITS.request_bytes_max; UNAUTHENTICATED_REQUEST_BYTES_MAX",
            "A Redis request, and one before authentication."),
        Named("geo/redis/connection.rs", "UNREAD_BYTES_MAX; BACKLOG_BYTES_MAX; STALL_TIMEOUT",
            "A Redis client's unread replies, the requests that are then buffered, and how long it \
             may then read nothing."),
        Named("geo-redis/transaction.rs", "QUEUE_BYTES_MAX", "The commands of a transaction."),
        Named("geo-redis/keyspace.rs", "TRANSACTION_BYTES_MAX",
            "The writes of a transaction or script."),
        Named("geo-redis/commands/keys.rs", "RENAME_BYTES_MAX",
            "The writes of `RENAME` of a hash or set."),
        Named("geo/redis/scripts.rs", "LIMITS.time; LIMITS.memory_bytes",
            "A script's run time, and its Lua heap."),
        Named("geo-redis/scan.rs", "CURSOR_BYTES_MAX", "Memory of a region's scan cursors."),
    ]),
    ("Input files and object stores", &[Module("io-formats", &[])]),
    ("MapReduce data", &[Module("mapreduce-data", &["FAN_IN_MAX"])]),
    ("MapReduce jobs", &[
        Module("mapreduce", &[
            "CHUNKS_MAX", "FETCHES_MAX", "FETCH_MEMORY_MAX", "HOST_LOCAL_BYTES_MIN", "INPUTS_MAX",
            "RESULTS_MAX", "TO_WORKER_MAX",
        ]),
    ]),
    ("k-means", &[
        Module("kmeans", &["SHIFT_VALUES_MAX", "SILHOUETTE_POINTS_MAX"]),
        Named("kmeans/limits.rs", "SILHOUETTE_POINTS_MAX",
            "Sampled points from which the silhouette is computed."),
    ]),
    ("Marketplace", &[
        Module("market-core/values", &["HELD_MAX", "ROUND_REQUESTS_MAX", "SNAPSHOT_ROUND_REQUESTS_MAX"]),
    ]),
    ("Text game", &[
        Named("mud/terminal.rs", "CONNECTIONS_MAX", "Connections of a telnet port."),
        Named("mud/web.rs", "CONNECTIONS_MAX", "WebSocket connections."),
        Named("mud/web.rs", "MESSAGE_BYTES", "A WebSocket frame or message."),
        Named("mud/telnet.rs", "DATA_MAX", "Bytes of a telnet subnegotiation."),
        Named("mud-core/game/input.rs", "LINE_MAX", "Characters of an input line."),
        Named("mud-core/names.rs", "LETTERS_MAX", "Letters of a player's name."),
        Named("mud-core/things.rs", "CARRIED_MAX", "Things that a player carries."),
        Named("mud-core/game/mail.rs", "MAILBOX_MAX; SENDER_MAX",
            "Letters in a mailbox, and those from one sender."),
        Named("mud-core/world/rules.rs", "FLAT_UNITS_MAX; GROWING_UNITS_MAX",
            "The `max` of a good with a fixed price, and with a growing one."),
        Named("mud-core/world/rules.rs", "POWER_MAX", "A player's power."),
    ]),
    ("LSP", &[
        Module("lsp-core", &[
            "ACKS_PENDING_MAX", "DATAGRAM_BYTES_MAX", "ENVELOPE_BYTES_MAX", "LENGTH_BYTES_MAX",
            "PAYLOAD_BYTES_MAX", "UDP_BYTES_MAX",
        ]),
        Named("lsp-core/limits.rs", "DATAGRAM_BYTES_MAX; PAYLOAD_BYTES_MAX",
            "A datagram of version 1, and its payload."),
    ]),
    ("Mining pool", &[
        Module("miner-core", &["CHECKS_MAX", "OUTSTANDING_MAX", "RECORD_BYTES_MAX"]),
        Named("miner/lib.rs", "PAYLOAD_BYTES_MAX", "A request, as JSON."),
        Named("miner-core/config.rs", "Config.workers_max", "Workers of a pool."),
        Named("miner-core/config.rs", "Config.jobs_max; Config.client_jobs_max",
            "Jobs of a pool, and of one connection."),
        Named("miner/stratum.rs", "MINERS_MAX", "Stratum miners."),
        Named("miner-core/stratum.rs", "LINE_BYTES_MAX", "A Stratum line."),
        Named("miner-core/stratum.rs", "ERRORS_MAX", "Consecutive refused requests of a miner."),
        Named("miner-core/stratum.rs", "HANDSHAKE_TIMEOUT", "The time for a miner to authorize."),
        Named("miner-core/stratum.rs", "JOBS_MAX", "A miner's latest jobs that accept shares."),
        Named("miner-cli/stratum.rs", "BLOCKS_MAX",
            "Blocks that wait to be saved, and to be submitted."),
        Named("miner-cli/stratum.rs", "COMMAND_TIMEOUT", "The run time of `--submit-command`."),
    ]),
    ("Raft", &[
        Module("raft", &[
            "FORWARDED_BATCHES_MAX", "LEASE_MARKS_MAX", "MEMBERS_MAX", "READ_LEASE_REQUESTS_MAX",
            "ROUNDS_REMEMBERED_MAX",
        ]),
    ]),
    ("Write-ahead log", &[
        Module("wal", &["CARRY_SEGMENTS_MIN", "ZERO_AHEAD_BYTES_MAX", "ZERO_AHEAD_BYTES_MIN"]),
    ]),
    ("Internal thresholds", &[
        Named("kv-core/limits.rs", "OUTPUT_BYTES_MAX",
            "A larger reply of a collection command takes a slower path. Each element counts nine \
             bytes besides its text."),
        Named("kv-resp/limits.rs", "BATCH_COMMANDS_MAX",
            "The commands of one pipeline that are proposed together."),
        Named("kv-resp/limits.rs", "CREATED_BYTES_MAX",
            "The bytes of strings that those commands create by writing at an offset. No \
             checkpoint frees memory, and no other client is served, until their entry is applied."),
        Named("kv-resp/limits.rs", "READS_PER_VIEW_MAX",
            "The reads of one pipeline that share a read view, which blocks writes."),
        Named("kv-resp/limits.rs", "READS_BEHIND_WRITES_MAX; READS_BETWEEN_WRITES_MAX",
            "The consecutive reads of a pipeline that are proposed with the writes before them, \
             and the same if another write follows."),
        Named("script-core/round.rs", "ROUND_BYTES_AIM",
            "The writes after which a batch of scripts takes no further script."),
    ]),
];
