//! The HTTP frontend.

use std::net::SocketAddr;

use crate::frontends::Frontends;

fn fetch(address: SocketAddr, path: &str) -> (String, String) {
    let answer = testkit::http::get(address.port(), path, "");
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_health_and_the_page() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    assert_eq!(client.line("SET k v"), "+OK");
    assert_eq!(client.line("GET k"), "$1 v");
    assert_eq!(client.line("GET nosuch"), "$-1".replace("$-1", "_"));
    let (status, text) = fetch(frontends.http, "/metrics");
    assert_eq!(status, "HTTP/1.1 200 OK");
    for line in [
        "kontiki_resp_commands_total{class=\"read\"} 2",
        "kontiki_resp_commands_total{class=\"write\"} 1",
        "kontiki_resp_connections 1",
        "kontiki_resp_key_hits_total 1",
        "kontiki_resp_key_misses_total 1",
        "kontiki_resp_pipeline_seconds_count{class=\"writes\"} 1",
        "kontiki_raft_role{role=\"leader\"} 1",
        "kontiki_engine_keys 1",
        "kontiki_peers_relayed 0",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    let value = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("{name} is not in\n{text}")).parse::<f64>().unwrap()
    };
    for (used, limit) in [
        ("kontiki_disk_free_bytes", "kontiki_disk_size_bytes"),
        ("process_resident_memory_bytes", "kontiki_memory_limit_bytes"),
        ("kontiki_engine_memory_limit_bytes", "kontiki_memory_limit_bytes"),
        ("process_open_fds", "process_max_fds"),
        ("kontiki_group_term{group=\"1\"}", "kontiki_raft_term"),
    ] {
        assert!(0.0 < value(used) && value(used) <= value(limit), "{used} in\n{text}");
    }
    assert!(value("process_cpu_seconds_total") >= 0.0);
    let page = include_str!("../../../../../docs/operations/metrics.md");
    let shown = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let counted = include_str!("../../../kv-node/src/replica/telemetry.rs").split("!(\"").skip(1);
    let names = shown.chain(counted).map(|rest| {
        let end = rest.find(|c: char| c != '_' && !c.is_ascii_alphanumeric());
        &rest[..end.unwrap_or(rest.len())]
    });
    for name in names {
        let is_there = [format!("`{name}`"), format!("`{name}{{")];
        assert!(
            is_there.iter().any(|quoted| page.contains(quoted)),
            "docs/operations/metrics.md has no row for {name}"
        );
    }
    assert_eq!(fetch(frontends.http, "/healthz").0, "HTTP/1.1 200 OK");
    assert_eq!(fetch(frontends.http, "/readyz").0, "HTTP/1.1 200 OK");
    assert_eq!(fetch(frontends.http, "/nosuch").0, "HTTP/1.1 404 Not Found");
    let (_, page) = fetch(frontends.http, "/");
    // The page shows the host name that the client used.
    for frontend in [
        format!("gRPC      localhost:{},", frontends.grpc.port()),
        format!("redis-cli -h localhost -p {}\n", frontends.resp.local_addr().port()),
        format!("nc localhost {}\n", frontends.line.local_addr().port()),
    ] {
        assert!(page.contains(&frontend), "{page}");
    }
    frontends.close().await;
}
