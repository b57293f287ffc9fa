//! The summary of the nodes' answers, and its text.

use kv_proto::admin::v1::LineDoor;

use super::table::{aligned, size};
use super::*;

pub(super) fn status(id: u64, role: Role, term: u64) -> (u64, (String, StatusResponse)) {
    let member = |id: u64| Member {
        node_id: id,
        address: format!("h:{id}"),
        voter: true,
        lag: id * 10,
        ..Member::default()
    };
    let status = StatusResponse {
        node_id: id,
        cluster_id: "00000000000000aa".to_owned(),
        role: role.into(),
        term,
        members: vec![member(1), member(2), member(3)],
        ..StatusResponse::default()
    };
    (id, (format!("h:{id}"), status))
}

#[test]
fn a_leader_of_an_older_term_does_not_count() {
    let statuses = BTreeMap::from([status(1, Role::Leader, 3), status(2, Role::Leader, 4)]);
    let cluster = summarise(&statuses, &BTreeMap::new());
    assert_eq!((cluster.leader, cluster.term), (2, 4));
    assert_eq!(cluster.nodes[0].lag, 10);
    assert_eq!(cluster.unreachable.keys().collect::<Vec<_>>(), [&3]);
    assert!(cluster.table().contains("node 3 does not answer"), "{}", cluster.table());
}

#[test]
fn who_answers_and_hears_no_leader_is_cut_off() {
    let mut statuses = BTreeMap::from([status(1, Role::PreCandidate, 3)]);
    assert_eq!(summarise(&statuses, &BTreeMap::new()).cut_off, [0_u64; 0]);
    statuses.extend([status(2, Role::Leader, 3), status(3, Role::Follower, 3)]);
    let cluster = summarise(&statuses, &BTreeMap::new());
    assert_eq!(cluster.cut_off, [1]);
    assert!(cluster.table().contains("node 1 is partitioned from the leader"));
}

#[test]
fn a_removed_node_is_named_and_its_view_is_not_used() {
    for role in [Role::Leader, Role::PreCandidate] {
        let (mut member, mut removed) = (status(1, role, 3), status(2, Role::Follower, 3));
        member.1.1.committed = 9;
        member.1.1.members.remove(1);
        removed.1.1.members[2].lost_data = true;
        let text = summarise(&BTreeMap::from([member, removed]), &BTreeMap::new()).table();
        assert!(text.contains("h:2      not a member"), "{text}");
        assert!(text.contains("node 2 is not a member"), "{text}");
        assert!(!text.contains("lost its data"), "{text}");
    }
}

#[test]
fn zones_and_what_waits_for_them_are_told() {
    let (id, (address, mut leader)) = status(1, Role::Leader, 3);
    leader.members[0].zone = "a".to_owned();
    leader.members[2].zone = "b".to_owned();
    leader.preferred_zones = vec!["a".to_owned(), "b".to_owned()];
    leader.commit_zones = 2;
    leader.trouble = "writes wait".to_owned();
    let statuses = BTreeMap::from([(id, (address, leader))]);
    let text = summarise(&statuses, &BTreeMap::new()).table();
    let expected = "\nzones  a: 1; b: 3; leaders in a, then b; a commit spans 2\n\nwrites wait\n";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn clients_that_send_lines_are_counted() {
    let listener = |active, answers_dropped| LineDoor {
        address: "h:5555".to_owned(),
        active,
        dropped: 7,
        answers_dropped,
    };
    let (mut first, mut second) = (status(1, Role::Leader, 3), status(2, Role::Follower, 3));
    first.1.1.line = Some(listener(2, 0));
    second.1.1.line = Some(listener(0, 9));
    let text = summarise(&BTreeMap::from([first, second]), &BTreeMap::new()).table();
    let expected = "\nline clients  node 1: 2 active, 7 dropped; \
                node 2: 0 active, 7 dropped, 9 answers unread\n";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn the_clients_of_each_listener_are_counted() {
    let listener = |name: &str, active, dropped| Door { name: name.to_owned(), active, dropped };
    let (mut first, second) = (status(1, Role::Leader, 3), status(2, Role::Follower, 3));
    first.1.1.doors = vec![listener("redis", 2, 7), listener("grpc", 1, 0), listener("http", 0, 0)];
    let text = summarise(&BTreeMap::from([first, second]), &BTreeMap::new()).table();
    let expected = "\nclients  node 1: 1 grpc (0 closed), 2 redis (7 closed)\n";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn an_upgrade_names_the_nodes_that_it_waits_for() {
    let mut new = status(1, Role::Leader, 3);
    (new.1.1.feature_level, new.1.1.feature_level_supported) = (1, 2);
    let statuses = BTreeMap::from([new, status(2, Role::Follower, 3)]);
    let text = summarise(&statuses, &BTreeMap::new()).table();
    let line = "\nfeatures  level 1; level 2 waits for the upgrade of node 2, node 3\n";
    assert!(text.contains(line), "{text}");
}

#[test]
fn a_wrong_clock_is_named() {
    let (id, (address, mut leader)) = status(1, Role::Leader, 3);
    leader.members[0].clock_ahead_ms = Some(-3_700_000);
    let statuses = BTreeMap::from([(id, (address, leader)), status(2, Role::Follower, 3)]);
    let text = summarise(&statuses, &BTreeMap::new()).table();
    let expected =
        "\nthe clock of node 1 is 1 h 1 min behind: the cluster uses the majority's time\n";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn a_cluster_without_a_leader_says_so() {
    let cluster = summarise(&BTreeMap::from([status(1, Role::Follower, 3)]), &BTreeMap::new());
    assert_eq!(cluster.leader, 0);
    assert!(
        cluster.table().starts_with("cluster 00000000000000aa, term 3, no leader, lease unknown\n")
    );
}

#[test]
fn sizes_and_columns_are_readable() {
    assert_eq!(size(999), "999 B");
    assert_eq!(size(1536), "1.5 KiB");
    assert_eq!(size(3 << 30), "3.0 GiB");
    let rows = [["1", "ab", "x", "10"], ["20", "b", "yy", "1"]].map(|row| row.map(str::to_owned));
    assert_eq!(aligned(&rows), " 1  ab  x   10\n20  b   yy   1\n");
}
