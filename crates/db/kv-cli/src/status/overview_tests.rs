//! The summary of clusters of 48 and 500 nodes.

use kv_proto::admin::v1::DegradedGroup;

use super::*;

/// Five voters and their standbys, in three zones, with two groups for each node. All nodes up to
/// `troubled` report a problem, and the last `down` nodes do not answer.
fn cluster(size: u64, troubled: u64, down: u64) -> Cluster {
    let members = Vec::from_iter((1..=size).map(|id| Member {
        node_id: id,
        address: format!("h:{id}"),
        voter: id <= 5,
        state: if id <= 5 { "replicating" } else { "replicating, standby" }.to_owned(),
        zone: format!("zone-{}", id % 3),
        lag: 900 * u64::from(id == 17),
        ..Member::default()
    }));
    let degraded_groups = Vec::from_iter((0..down * 2).map(|nth| DegradedGroup {
        group: nth + 2,
        slots: 10,
        replicas_wanted: 3,
        replicas_live: if nth == 0 { 1 } else { 2 },
        available: nth > 0,
    }));
    let statuses = (1..=size - down).map(|id| {
        let role = [Role::Leader, Role::Follower, Role::Learner]
            [usize::from(id > 1) + usize::from(id > 5)];
        let (_, (address, status)) = tests::status(id, role, 3);
        let trouble =
            if id <= troubled { format!("the disk of node {id} is full") } else { String::new() };
        let (members, degraded_groups) = (members.clone(), degraded_groups.clone());
        (id, (address, StatusResponse { members, degraded_groups, trouble, ..status }))
    });
    let groups = (2..2 + 2 * size).map(|id| {
        let mut group = shard::ShownGroup::default();
        group.nodes = (id..id + 3).map(|it| it % size + 1).collect();
        (group.id, group.count, group.leader) = (id, 10, Some(id % size + 1));
        group
    });
    Cluster { groups: groups.collect(), ..summarise(&statuses.collect(), &BTreeMap::new()) }
}

#[test]
fn standbys_are_healthy_nodes_and_only_the_text_is_a_summary() {
    let cluster = cluster(48, 0, 0);
    assert!(cluster.is_large() && cluster.is_flawless());
    let text = cluster.overview();
    for expected in [
        "\nno problems\n\n",
        "\nnodes     48 of 48 up; voters: 1, 2, 3, 4, 5; 43 standbys up\n",
        "\ngroups    96 with slots\n",
        "\nzones     zone-0: 16 of 16 up; zone-1: 16 of 16 up; zone-2: 16 of 16 up\n",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    let row = |name: &str| {
        let line = text.lines().find(|it| it.starts_with(name)).unwrap();
        Vec::from_iter(line.split_whitespace()).join(" ")
    };
    assert_eq!([row("lag"), row("replicas")], ["lag 0 - 0 900 node 17", "replicas 6 - 6 6 -"]);
    assert_eq!(cluster.table().matches(" standby ").count(), 43);
    let json = serde_json::to_value(&cluster).unwrap();
    assert_eq!(["nodes", "groups"].map(|it| json[it].as_array().unwrap().len()), [48, 96]);
    let last = &json["nodes"][47];
    assert!(last["role"] == "learner" && last["standby"] == true, "{last}");
}

#[test]
fn the_problems_come_first_and_fit_one_screen_however_many_nodes_have_them() {
    for (size, down) in [(48, 12), (500, 160)] {
        let cluster = cluster(size, 20, down);
        let text = cluster.overview();
        let lines = Vec::from_iter(text.lines());
        assert!(lines.len() <= 24 && lines.iter().all(|it| it.len() <= 110), "{text}");
        let first = size - down + 1;
        let expected = [
            "unavailable (1 of 3 replicas): group 2 with 10 slots".to_owned(),
            format!("{down} nodes do not answer: {first}, "),
            format!("  for example, node {first} does not answer: "),
            "20 nodes report a problem: 1, 2, 3, 4, 5, 6, 7, 8 and 12 more".to_owned(),
            "  for example, the disk of node 1 is full".to_owned(),
            "under-replicated (2 of 3 replicas): groups 3, 4, ".to_owned(),
        ];
        assert!(lines[1..].iter().zip(&expected).all(|(line, it)| line.starts_with(it)), "{text}");
        assert_eq!(cluster.table().matches("does not answer").count() as u64, down);
    }
}

#[test]
fn a_cluster_of_sixteen_nodes_is_not_summarised() {
    assert!(!cluster(16, 0, 3).is_large() && cluster(17, 0, 3).is_large());
}
