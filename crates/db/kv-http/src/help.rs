//! The `# HELP` lines of the metrics that are counted through the process's recorder.

/// One metric per line: its name after `kontiki_`, then its description.
const DESCRIPTIONS: &str = "\
applied_index The last applied index of the home group.
apply_seconds Time to apply one batch of committed entries.
checkpoint_seconds Duration of the storage engine's checkpoints.
checkpoints_total Checkpoints of the storage engine.
commands_proposed_total Commands proposed as leader.
elections_total Elections that this node started.
entries_applied_total Log entries applied.
entries_proposed_total Log entries proposed as leader.
entry_bytes Bytes per proposed log entry.
entry_submissions Submissions per proposed log entry.
group_slots Slots of a group that this node leads.
groups_dozing Quiesced groups that this node leads.
groups_led Groups with data that this node leads.
is_leader 1 if this node leads the home group.
leader_changes_total Leader changes that this node has seen, in all groups.
moving_bytes_per_second Rate of slot migration out of a group.
moving_copied_bytes Bytes migrated out of a group since the last configuration change.
moving_left_bytes Estimated bytes that have yet to leave a group.
moving_left_seconds Estimated time until a group's migration ends.
moving_slots Slots that have yet to leave a group.
moving_writes_waited_seconds The longest time for which a migrating slot was unavailable.
passwords_checked_total Passwords hashed by this node.
passwords_told_total Password verifications learned from peers.
peer_dropped_total Raft messages dropped because the queue to a peer was full.
peer_queue_bytes Bytes queued for a peer.
peer_received_dropped_total Received Raft messages dropped because this node is behind.
snapshots_installed_total Snapshots installed.
snapshots_sent_total Snapshots sent.
transactions_unfinished Prepared cross-shard transactions that hold keys of a group.
wal_fsync_entries Entries per sync of the log.
wal_fsync_seconds Duration of the syncs of the log.
wal_fsyncs_total Syncs of the log.
wrong_passwords_total Failed authentications.";

/// Describes the metrics to the installed recorder, which finds a description by its name alone.
pub(crate) fn describe() {
    for (name, description) in DESCRIPTIONS.lines().filter_map(|it| it.split_once(' ')) {
        ::metrics::describe_gauge!(format!("kontiki_{name}"), description);
    }
}
