//! `kontiki top`, into a pipe.

use crate::cluster::{Cluster, Process, run};

/// The words of the first row that begins with `first`, in the table with this first column.
fn row<'a>(report: &'a str, table: &str, first: &str) -> Vec<&'a str> {
    let rows = report.lines().map(|it| Vec::from_iter(it.split_whitespace()));
    let mut rows = rows.skip_while(|row| row.first() != Some(&table));
    let found = rows.find(|row| row.first() == Some(&first));
    found.unwrap_or_else(|| panic!("no {table} {first} in:\n{report}"))
}

#[test]
fn it_reports_traffic_and_outlives_the_node_that_it_was_given() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    let endpoint = format!("--endpoint={}", cluster.grpc(0));
    let args = ["top", "--interval=100ms", "--count=0", &endpoint].map(str::to_owned);
    let mut top = Process::start(&args, &directory.path().join("top.log"));
    let client = redis::Client::open(cluster.resp_url(1)).unwrap();
    let mut redis = client.get_connection().unwrap();
    // The lines up to the first one of the next report.
    let mut next_report = || {
        let lines = std::iter::from_fn(|| Some(top.next_line().expect("it runs")));
        let report = lines.take_while(|line| !line.starts_with("cluster "));
        Vec::from_iter(report).join("\n")
    };
    assert_eq!(next_report(), "");

    let began = std::time::Instant::now();
    let in_time = |report: &str| assert!(began.elapsed() < testkit::DEADLINE, "{report}");
    loop {
        // A change of leader may refuse a write; the next one counts as well.
        let written = redis::cmd("SET").arg("k").arg("v").exec(&mut redis);
        let report = next_report();
        in_time(&format!("{written:?}\n{report}"));
        if !report.contains("problem") && report.contains("held") {
            let (node, group) = (row(&report, "node", "2"), row(&report, "group", "1"));
            let (operations, write_p99, keys) = (node[2], node[4], group[4]);
            if !["0", "-"].contains(&operations) && write_p99.ends_with('s') && keys == "1" {
                break;
            }
        }
    }

    cluster.kill_node(0);
    loop {
        let report = next_report();
        in_time(&report);
        if report.contains("problem: node 1 does not answer") {
            assert_eq!(row(&report, "node", "1")[1], "down");
            break;
        }
    }
    let once = run(&["top", "--interval=100ms", "--endpoint", &cluster.endpoints()]);
    assert_eq!(once.status.code(), Some(1), "{once:?}");
    let report = String::from_utf8(once.stdout).unwrap();
    assert_eq!(report.matches(" of 3 nodes up").count(), 1, "{report}");
    assert!(!report.contains('\x1b'), "{report}");
}
