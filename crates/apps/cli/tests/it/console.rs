//! The web console of a sharded cluster, in Chromium.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use crate::chromium::{Chromium, Tab};
use crate::cluster::{Process, free_ports, wait_until};
use crate::up::command;

pub(crate) const HOSTILE: &str = "<img src=x onerror=\"document.title='run'\">";

/// Starts three nodes with three groups. Node 1 has RESP on `port` and HTTP on `port + 6`.
fn start(directory: &Path, port: u16) -> (Process, redis::Connection) {
    let args = command(directory, port, &["--groups", "3"]);
    let mut process = Process::start(&args, &directory.join("log"));
    process.wait_for_line("ready").expect("it gets ready");
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).unwrap();
    (process, client.get_connection().unwrap())
}

/// The whole response to a `GET` with these header lines; empty if the port does not answer.
pub(crate) fn get(port: u16, path: &str, headers: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
    testkit::http::exchange(("127.0.0.1", port), &request).unwrap_or_default()
}

/// Runs a Redis command whose words are separated by `|`.
fn send(redis: &mut redis::Connection, words: &str) {
    let mut command = redis::Cmd::new();
    command.arg(words.split('|').collect::<Vec<_>>());
    command.exec(redis).unwrap();
}

/// Checks that a page ran no data as code, loaded under 300 KB of files and only from its own
/// origin, follows the colour scheme, and fits a phone.
pub(crate) fn check_layout(browser: &mut Chromium, tab: &Tab) {
    let loads = "performance.getEntries().filter((it) => 'decodedBodySize' in it)";
    let files = format!("{loads}.filter((it) => it.initiatorType != 'fetch')");
    for condition in [
        "document.images.length == 0 && document.title != 'run'",
        &format!("{loads}.every((it) => it.name.startsWith(location.origin))"),
        &format!("{files}.reduce((sum, it) => sum + it.decodedBodySize, 0) < 300000"),
    ] {
        assert_eq!(browser.ask(tab, condition), true, "{condition}");
    }
    for (scheme, comparison) in [("light", "> 200"), ("dark", "< 50")] {
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        browser.send(tab, "Emulation.setEmulatedMedia", &features);
        let red = r"getComputedStyle(document.body).backgroundColor.match(/\d+/)[0]";
        browser.expect(tab, &format!("{red} {comparison}"));
    }
    let phone = json!({"width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true});
    browser.send(tab, "Emulation.setDeviceMetricsOverride", &phone);
    browser.expect(tab, "document.documentElement.scrollWidth == 360");
}

/// Opens a key of each collection type in database 5, the first one with the keyboard.
fn browse_collections(browser: &mut Chromium, tab: &Tab, redis: &mut redis::Connection) {
    send(redis, "SELECT|5");
    let keys = [
        ("c:hash", "HSET|c:hash|field|@", "hash of length 1"),
        ("c:list", "RPUSH|c:list|a|@", "list of length 2"),
        ("c:set", "SADD|c:set|a|b|@", "set of length 3"),
        ("c:stream", "XADD|c:stream|1-1|field|@", "stream of length 1"),
        ("c:zset", "ZADD|c:zset|1.5|@", "zset of length 1"),
    ];
    for (_, command, _) in keys {
        send(redis, &command.replace('@', HOSTILE));
    }
    browser.fill(tab, &[("database", "5"), ("prefix", "c:")]);
    browser.ask(tab, "document.querySelector('[name=prefix]').focus()");
    browser.press_key(tab, "Enter");
    browser.see(tab, "Keys listed: 5");
    for key in ["Tab", "Tab", "Enter"] {
        browser.press_key(tab, key);
    }
    browser.see(tab, "hash of length 1");
    for (key, _, facts) in keys {
        browser.press(tab, key, 1);
        browser.see(tab, facts);
        let shown = browser.ask(tab, "document.querySelector('#value table').textContent");
        assert!(shown.as_str().unwrap().contains(HOSTILE), "{key}: {shown}");
    }
    let types = "[...document.querySelectorAll('#key-list small')].map((it) => it.textContent)";
    assert_eq!(browser.ask(tab, types), json!(["hash", "list", "set", "stream", "zset"]));

    send(redis, &format!("XGROUP|CREATE|c:stream|{HOSTILE}|0"));
    send(redis, &format!("XREADGROUP|GROUP|{HOSTILE}|worker|STREAMS|c:stream|>"));
    browser.press(tab, "c:stream", 1);
    browser.see(tab, "Last delivered");
    let cells = "[...document.querySelectorAll('#consumer-groups td')].map((it) => it.textContent)";
    assert_eq!(browser.ask(tab, cells), json!([HOSTILE, "1", "1", "0", "1-1"]));

    let stored = r#"{"b":12345678901234567890,"1":["a, \"{",{}]}"#;
    send(redis, &format!("SET|c:json|{stored}"));
    browser.fill(tab, &[("prefix", "*:j?[n-p]n")]);
    browser.press(tab, "List", 1);
    browser.see(tab, "Keys listed: 1");
    browser.press(tab, "c:json", 1);
    browser.see(tab, "Format JSON");
    let formatted =
        "{\n  \"b\": 12345678901234567890,\n  \"1\": [\n    \"a, \\\"{\",\n    {}\n  ]\n}";
    for expected in [formatted, stored] {
        assert_eq!(browser.ask(tab, "document.querySelector('pre').textContent"), expected);
        browser.ask(tab, "document.querySelector('#format').click()");
    }
}

/// Every node has a history before any page is open, and the charts show it with axes.
#[test]
fn the_charts_have_a_history_of_every_node() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let (up, _redis) = start(directory.path(), port);
    let disks = || {
        let lines = pages(port + 6, "charts?seconds=600")[0]["lines"].as_array().unwrap().clone();
        Vec::from_iter(lines.into_iter().filter(|it| it["chart"] == "disk"))
    };
    wait_until("all nodes are sampled", || disks().len() == 3);
    kill_process(up.children()[2], Signal::KILL).unwrap();
    wait_until("a node that is down has a gap", || disks()[2]["values"][0].is_null());
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let tab = browser.person(&format!("http://127.0.0.1:{}/", port + 6));
    browser.fill(&tab, &[("period", "86400")]);
    for (part, pattern) in [
        ("legend", "B node 1.*B node 2.* node 3"),
        ("y-axis", "iB.*0 B"),
        ("x-axis", "((00|06|12|18):00.*){2}"),
    ] {
        let text = format!("document.querySelector('#disk .{part}')?.textContent");
        browser.expect(&tab, &format!("/{pattern}/.test({text})"));
    }
}

#[test]
fn a_large_cluster_fits_the_first_screen_and_its_tables_begin_with_the_failures() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let args = command(directory.path(), port, &["--nodes=1"]);
    let mut up = Process::start(&args, &directory.path().join("log"));
    up.wait_for_line("ready").expect("it gets ready");
    for nodes in [48, 500] {
        let tab = browser.person("about:blank");
        let source = format!("{{ const NODES = {nodes}; {} }}", include_str!("console_large.js"));
        let screen = json!({"width": 1280, "height": 720, "deviceScaleFactor": 1, "mobile": false});
        browser.send(&tab, "Page.enable", &json!({}));
        browser.send(&tab, "Page.addScriptToEvaluateOnNewDocument", &json!({"source": source}));
        browser.send(&tab, "Emulation.setDeviceMetricsOverride", &screen);
        browser.go(&tab, &format!("http://127.0.0.1:{}/", port + 6));
        let down = nodes / 12;
        browser.see(&tab, &format!("{} healthy, 3 with a problem, {down} down", nodes - down - 3));
        browser.see(&tab, "3 other nodes report a problem");
        browser.expect(&tab, "overview.getBoundingClientRect().bottom <= innerHeight");
        for (table, first, all) in [("nodes", "12down", nodes), ("groups", "31", 2 * nodes)] {
            let rows = format!("[...document.querySelectorAll('#{table} tr')].slice(1)");
            browser.expect(&tab, &format!("{rows}[0].textContent.startsWith('{first}')"));
            assert_eq!(browser.ask(&tab, &format!("{rows}.length")), 8);
            browser.ask(&tab, &format!("document.getElementById('all-{table}').click()"));
            assert_eq!(browser.ask(&tab, &format!("{rows}.length")), all);
        }
        browser.see(&tab, "standby");
        check_layout(&mut browser, &tab);
    }
}

#[test]
fn it_browses_keys_as_text_and_outlives_the_majority() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let (up, mut redis) = start(directory.path(), port);
    let mut keys = redis::cmd("MSET");
    for number in 0..150 {
        keys.arg(format!("user:{number:03}")).arg(number);
    }
    keys.arg(HOSTILE).arg(HOSTILE).exec(&mut redis).unwrap();

    let tab = browser.person(&format!("http://127.0.0.1:{}/", port + 6));
    for text in ["Healthy", "group 3", "1 (this node)"] {
        browser.see(&tab, text);
    }
    // The figures of other nodes, and of the groups that they lead, come from their reports.
    let all = |cells: &str, pattern: &str| {
        let cells = format!("[...document.querySelectorAll('{cells}')]");
        format!("{cells}.filter((it) => {pattern}.test(it.textContent)).length == 3")
    };
    browser.expect(&tab, &all("#groups td:last-child", "/node .*, node /"));
    browser.expect(&tab, &all("#nodes td:nth-child(9)", "/B$/"));
    browser.ask(&tab, "location.hash = '#keys'");
    browser.see(&tab, "Keys listed: 100");
    browser.fill(&tab, &[("prefix", r"\x75ser:14*")]);
    browser.press(&tab, "List", 1);
    browser.expect(&tab, "document.querySelectorAll('#key-list li').length == 10");
    browser.fill(&tab, &[("prefix", "user:")]);
    browser.press(&tab, "List", 1);
    browser.see(&tab, "Keys listed: 100");
    browser.press(&tab, "More", 1);
    browser.see(&tab, "Keys listed: 150");
    send(&mut redis, "SET|a\nb |1");
    browser.fill(&tab, &[("prefix", r"a\x0a")]);
    browser.press(&tab, "List", 1);
    browser.see(&tab, r"a\x0ab\x20");
    browser.fill(&tab, &[("prefix", "<")]);
    browser.press(&tab, "List", 1);
    browser.see(&tab, HOSTILE);
    browser.press(&tab, HOSTILE, 1);
    browser.see(&tab, "no expiry");
    assert_eq!(browser.ask(&tab, "document.querySelector('pre').textContent"), HOSTILE);
    assert_eq!(browser.ask(&tab, "document.images.length"), 0);
    browse_collections(&mut browser, &tab, &mut redis);
    check_layout(&mut browser, &tab);

    send(&mut redis, "CLIENT|SETNAME|billing");
    send(&mut redis, "CONFIG|SET|slowlog-log-slower-than|0");
    send(&mut redis, &format!("SET|{HOSTILE}|slow"));
    browser.ask(&tab, "location.hash = '#activity'");
    for text in ["billing", "SET \"<img src=x"] {
        browser.see(&tab, text);
    }
    check_layout(&mut browser, &tab);
    browser.ask(&tab, "location.hash = '#cluster'");
    browser.see(&tab, "1 (this node)");
    check_layout(&mut browser, &tab);

    for node in &up.children()[1..] {
        kill_process(*node, Signal::KILL).unwrap();
    }
    for text in ["16384 slots are unavailable", "Node 3 does not answer"] {
        browser.see(&tab, text);
    }
}

/// Plants the causes at node 2, and looks for them at node 1.
#[test]
fn the_first_screen_and_top_show_a_hot_key_a_huge_hash_and_a_slow_script() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let (up, _) = start(directory.path(), port);
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", port + 1)).unwrap();
    let mut redis = client.get_connection().unwrap();
    let pairs = |prefix| Vec::from_iter((0..2_000).map(|it| format!("{prefix}{it}|v"))).join("|");
    send(&mut redis, &format!("MSET|{}", pairs("plain:")));
    send(&mut redis, "SELECT|2");
    send(&mut redis, &format!("HSET|huge|{}", pairs("field:")));
    send(&mut redis, "EVAL|local planted = 0; for i = 1, 2e7 do planted = planted + i end|0");
    redis::cmd("INCR").arg("huge").exec(&mut redis).unwrap_err();
    send(&mut redis, "SWAPDB|8|9");
    let mut reads = redis::pipe();
    (0..200).for_each(|_| _ = reads.get(HOSTILE));
    let endpoint = format!("--endpoint=127.0.0.1:{}", port + 3);
    wait_until("top shows the causes", || {
        reads.exec(&mut redis).unwrap();
        let report = crate::cluster::run(&["top", "--interval=100ms", &endpoint]).stdout;
        let report = String::from_utf8(report).unwrap();
        let first_row = |title| report.lines().skip_while(|it| !it.contains(title)).nth(1);
        first_row("hottest key").is_some_and(|it| it.ends_with(HOSTILE))
            && first_row("largest key")
                .is_some_and(|it| it.contains("hash") && it.ends_with("huge"))
            && [
                "local planted",
                "redis WRONGTYPE",
                "SWAPDB 8 9 by default",
                "node 3 started",
                "disk-free",
            ]
            .iter()
            .all(|it| report.contains(it))
    });
    let rebound = get(port + 6, "/console/causes", "Host: site.example");
    assert!(["huge", "planted", "by default"].iter().all(|it| !rebound.contains(it)), "{rebound}");

    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let tab = browser.person(&format!("http://127.0.0.1:{}/", port + 6));
    let laptop = json!({"width": 1366, "height": 768, "deviceScaleFactor": 1, "mobile": false});
    browser.send(&tab, "Emulation.setDeviceMetricsOverride", &laptop);
    for (id, text) in [
        ("hot-keys", HOSTILE),
        ("large-keys", "db 2: huge"),
        ("slowest", "local planted"),
        ("errors", "WRONGTYPE"),
        ("events", "SWAPDB 8 9"),
    ] {
        let element = format!("document.getElementById('{id}')");
        let is_visible = format!("{element}.getBoundingClientRect().top < innerHeight - 100");
        let condition = format!("{element}.textContent.includes({}) && {is_visible}", json!(text));
        wait_until(id, || {
            reads.exec(&mut redis).unwrap();
            browser.ask(&tab, &condition) == true
        });
    }
    browser.expect(&tab, "document.getElementById('nodes').textContent.match(/ %/g)?.length == 3");
    // Only the loss of a leader causes an election.
    let leads = |node| format!(r"document.body.innerText.includes('\tnode {node}\t1, 2, 3')");
    browser.expect(&tab, &format!("{} || {}", leads(2), leads(3)));
    let node = if browser.ask(&tab, &leads(3)) == true { 3 } else { 2 };
    kill_process(up.children()[node - 1], Signal::KILL).unwrap();
    browser.see(&tab, &format!("node {node} stopped answering"));
    browser.see(&tab, "was elected in group");
    check_layout(&mut browser, &tab);
}

#[test]
fn keys_are_shown_only_to_clients_that_may_read_them() {
    const LOCAL: &str = "Host: localhost";
    // ann:secret
    const ANN: &str = "Host: db.example\r\nAuthorization: Basic YW5uOnNlY3JldA==";
    // root:r
    const ROOT: &str = "Authorization: Basic cm9vdDpy";
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let (up, mut redis) = start(directory.path(), port);
    let mut run = |words: &str| {
        let mut command = redis::Cmd::new();
        command.arg(words.split(' ').collect::<Vec<_>>());
        command.exec(&mut redis).unwrap();
    };
    let answers = |path: &str, headers: &str, status: &str, text: &str| {
        let response = get(port + 6, &format!("/console/{path}"), headers);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {response}");
        assert!(response.contains(text), "{path}: {response}");
    };
    run("MSET a1 hers b1 his");
    answers("key?name=6231", LOCAL, "200", "\"his\"");
    // A web site that resolves its own name to this machine.
    let rebound = get(port + 6, "/console/key?name=6231", "Host: site.example");
    assert!(rebound.starts_with("HTTP/1.1 40"), "{rebound}");

    for path in ["state", "charts", "causes", "slow", "clients", "log"] {
        let rebound = get(port + 6, &format!("/console/{path}"), "Host: site.example");
        assert!(rebound.starts_with("HTTP/1.1 40"), "{rebound}");
    }

    run("RPUSH a2 listed");
    run("SADD a3 member");
    run("ACL SETUSER root on >r allkeys +@all");
    run("ACL SETUSER ann on >secret ~a* +@read -sscan +select|3");
    run("ACL SETUSER default >other");
    wait_until("a password is required", || {
        get(port + 6, "/console/key?name=6231", LOCAL).starts_with("HTTP/1.1 401")
    });
    answers("keys?prefix=a", ANN, "200", "\"a1\"");
    answers("key?name=6131", ANN, "200", "\"hers\"");
    answers("key?name=6231", ANN, "403", "ann");
    answers("keys?prefix=", ANN, "403", "ann");
    answers("keys?pattern=a*2", ANN, "200", "\"list\"");
    answers("keys?pattern=*1", ANN, "403", "ann");
    answers("consumer-groups?name=6231", ANN, "403", "ann");
    answers("charts?seconds=600", ANN, "403", "'info'");
    answers("state", ANN, "403", "'info'");
    answers("key?name=zz", ANN, "400", "hexadecimal");
    answers("key?name=6132", ANN, "200", "\"listed\"");
    answers("key?name=6133", ANN, "403", "'sscan'");
    answers("keys?prefix=a&database=1", ANN, "403", "'select'");
    answers("keys?prefix=a&database=3", ANN, "200", "keys");
    answers("slow", ANN, "403", "'slowlog|get'");
    answers("clients", ANN, "403", "'client|list'");
    answers("log", ANN, "403", "'kontiki.admin'");
    answers("causes", ANN, "403", "'info'");
    check_causes_of_ann(port, ANN, &mut run);

    // Without a majority, only a local client with the permission sees the state, and no data.
    let (near, far) = (format!("{LOCAL}\r\n{ROOT}"), format!("Host: db.example\r\n{ROOT}"));
    for node in &up.children()[1..] {
        kill_process(*node, Signal::KILL).unwrap();
    }
    // Each refusal takes the node's wait for a leader, so they overlap.
    std::thread::scope(|scope| {
        for (path, headers) in [("/console/state", &far), ("/console/slow", &near)] {
            let is_refused = move || get(port + 6, path, headers).contains("cannot confirm");
            scope.spawn(move || wait_until(path, is_refused));
        }
    });
    answers("state", &near, "200", "\"members\"");
    answers("state", LOCAL, "401", "authentication");
    answers("clients", &near, "200", "\"clients\"");
    answers("log", &near, "200", "[");
    check_monitoring_of_survivor(port, &far, ANN);
}

/// A user sees only the keys that its patterns cover, and no slow commands.
fn check_causes_of_ann(port: u16, ann: &str, run: &mut dyn FnMut(&str)) {
    run("AUTH root r");
    run("ACL SETUSER ann +info");
    let causes = || get(port + 6, "/console/causes", ann);
    wait_until("ann sees her keys", || causes().contains("\"a2\""));
    let seen = causes();
    assert!(seen.contains("`slowlog|get`") && !seen.contains("\"b1\""), "{seen}");
    run("ACL SETUSER ann -info");
    wait_until("it is revoked", || causes().starts_with("HTTP/1.1 403"));
}

/// Metrics and `kontiki status` authorize against the node's last known users.
fn check_monitoring_of_survivor(port: u16, permitted: &str, forbidden: &str) {
    let metrics = get(port + 6, "/metrics", permitted);
    assert!(metrics.contains("kontiki_slots_unavailable"), "{metrics}");
    assert!(get(port + 6, "/metrics", forbidden).starts_with("HTTP/1.1 403"));
    let status = |password: &str| {
        let endpoint = format!("127.0.0.1:{}", port + 3);
        let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
        command.args(["status", "--json", "--endpoint", &endpoint, "--user", "root"]);
        command.env("KONTIKI_PASSWORD", password).output().unwrap()
    };
    let unhealthy = status("r");
    assert_eq!(unhealthy.status.code(), Some(1), "{unhealthy:?}");
    assert!(String::from_utf8_lossy(&unhealthy.stdout).contains("cluster_id"));
    assert!(status("wrong").stdout.is_empty());
}

/// The replies to a query, page after page.
fn pages(port: u16, path: &str) -> Vec<Value> {
    let (mut pages, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(next) = cursor {
        let path = format!("/console/{path}&cursor={next}");
        let response = get(port, &path, "Host: localhost");
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
        let page: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        cursor = page["cursor"].as_str().map(str::to_owned);
        pages.push(page);
        assert!(pages.len() < 100, "{path}");
    }
    pages
}

#[test]
fn pages_cover_each_database_and_each_type_exactly_once() {
    const COUNT: usize = 330;
    let names = || (0..COUNT).map(|number| format!("*{number:03}"));
    let each = |item: &dyn Fn(usize, String) -> String| -> Vec<String> {
        names().enumerate().map(|(at, it)| item(at, it)).collect()
    };
    let long = "\u{20ac}".repeat(50_000);
    for groups in ["--groups=1", "--groups=3"] {
        let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
        let args = command(directory.path(), port, &["--nodes=1", groups]);
        let mut up = Process::start(&args, &directory.path().join("log"));
        up.wait_for_line("ready").expect("it gets ready");
        let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).unwrap();
        let mut redis = client.get_connection().unwrap();
        let items = |path: &str, field: &str| -> Vec<Value> {
            let pages = pages(port + 6, path).into_iter();
            (pages.flat_map(|page| page[field].as_array().unwrap().clone())).collect()
        };
        for database in [15, 3, 0] {
            send(&mut redis, &format!("SELECT|{database}"));
            let pairs = each(&|_, name| format!("{name}/{database}|v"));
            send(&mut redis, &format!("MSET|{}|other|v", pairs.join("|")));
        }
        for (database, prefix, more) in [(0, "", 1), (0, "*", 0), (3, "", 1), (15, "*", 0)] {
            let keys = items(&format!("keys?database={database}&prefix={prefix}"), "keys");
            let texts = BTreeSet::from_iter(keys.iter().filter_map(|it| it["text"].as_str()));
            assert_eq!(keys.len(), COUNT + more, "{groups} {database} {prefix}");
            assert!(names().all(|name| texts.contains(&*format!("{name}/{database}"))));
        }

        for database in [0, 3] {
            let keys = items(&format!("keys?database={database}&pattern=%3F*[05]/*"), "keys");
            assert_eq!(keys.len(), COUNT / 5, "{groups} {database}");
        }

        // The last key of the first page is too long for a URL.
        send(&mut redis, &format!("SET|*098{}|v", "x".repeat(40_000)));
        assert_eq!(items("keys?prefix=*", "keys").len(), COUNT + 1);

        send(&mut redis, "SELECT|3");
        let mut stream = redis::pipe();
        for (at, name) in (1..).zip(names()) {
            stream.cmd("XADD").arg(&["k", &format!("{at}-0"), "f", &name]);
        }
        let fill = |command: &str, items: Vec<String>| format!("{command}|k|{}", items.join("|"));
        let (plain, scored) = (each(&|_, it| it), each(&|at, it| format!("{at}.5|{it}")));
        let fields = each(&|at, it| format!("{it}|{at}"));
        for (command, mut expected) in [
            (Some(fill("HSET", fields.clone())), fields),
            (Some(fill("SADD", plain.clone())), plain.clone()),
            (Some(fill("RPUSH", plain)), each(&|at, it| format!("{at}|{it}"))),
            (Some(fill("ZADD", scored)), each(&|at, it| format!("{it}|{at}.5"))),
            (None, each(&|at, it| format!("{}-0|f: {it}", at + 1))),
        ] {
            send(&mut redis, "DEL|k");
            match &command {
                Some(command) => send(&mut redis, command),
                None => stream.exec(&mut redis).unwrap(),
            }
            let rows = items("key?database=3&name=6b", "rows").into_iter();
            let rows = rows.map(|row| serde_json::from_value::<Vec<String>>(row).unwrap());
            let mut rows = Vec::from_iter(rows.map(|row| row.join("|")));
            rows.sort();
            expected.sort();
            assert_eq!(rows, expected, "{groups}");
        }
        send(&mut redis, &format!("SET|k|{long}"));
        let pages = pages(port + 6, "key?database=3&name=6b");
        let text = String::from_iter(pages.iter().filter_map(|page| page["text"].as_str()));
        assert!(pages.len() == 3 && text == long);
    }
}
