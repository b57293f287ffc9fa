//! The consoles of a MapReduce coordinator and a geo region, in Chromium.

use std::fs;
use std::path::Path;

use crate::chromium::Chromium;
use crate::cluster::{Process, free_ports, kontiki, run};
use crate::console::{HOSTILE, check_layout};
use crate::market_proxy::under_prefix;

/// Starts `kontiki WORDS MORE` in a directory.
fn start(dir: &Path, words: &str, more: &[&str]) -> Process {
    let words = words.split(' ').chain(more.iter().copied());
    let mut command = kontiki();
    command.current_dir(dir);
    let words = Vec::from_iter(words.map(str::to_owned));
    Process::spawn(command, &words, &dir.join("log"))
}

fn start_ready(dir: &Path, words: &str, more: &[&str]) -> Process {
    let mut process = start(dir, words, more);
    process.wait_for_line("ready").expect("it gets ready");
    process
}

#[test]
fn a_coordinator_shows_its_jobs_live_and_a_region_its_peers() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    watch_a_job(&mut browser, directory.path());
    watch_a_region(&mut browser, directory.path());
}

fn watch_a_job(browser: &mut Chromium, dir: &Path) {
    let port = free_ports(2);
    let (grpc, http) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 1));
    let words = format!("mr coordinator --listen={grpc} --http-listen={http}");
    let _coordinator = start_ready(dir, &words, &[]);
    fs::write(dir.join("input"), "a\n").unwrap();
    // The map ends when the test opens the gate, or removes its directory.
    let at = dir.display();
    let map = format!("sh -c 'while [ -d {at} -a ! -e {at}/gate ]; do sleep 0.05; done; cat'");
    // Wider than a phone.
    let output = "output".repeat(20);
    let words = format!("mr submit --endpoint={grpc} --input=input --output={output}");
    let mut job = start(dir, &words, &["--name", HOSTILE, "--map", &map]);

    let tab = browser.person(&format!("http://{http}/"));
    browser.see(&tab, "no worker is connected");
    let words = format!("mr worker --endpoint={grpc} --slots=1 --dir=work --name=ann");
    let _worker = start(dir, &words, &[]);
    browser.expect(&tab, "document.querySelector('.track .running').title.endsWith('running')");
    browser.see(&tab, "0 of ");
    fs::write(dir.join("gate"), "").unwrap();
    assert_eq!(job.wait(), Some(0));
    let is_done = "document.querySelector('.track div:not(.running)').title.endsWith('done')";
    browser.expect(&tab, is_done);
    for text in [", succeeded", HOSTILE, "ann"] {
        browser.see(&tab, text);
    }
    check_layout(browser, &tab);
}

fn watch_a_region(browser: &mut Chromium, dir: &Path) {
    let port = free_ports(5);
    let http = format!("127.0.0.1:{}", port + 4);
    let words = format!("geo serve --in-memory --region=eu --port={port} --http-listen={http}");
    let _eu = start_ready(dir, &words, &[]);
    let words = format!("geo serve --in-memory --port={} --join=127.0.0.1:{port}", port + 2);
    let other = start_ready(dir, &words, &["--region", HOSTILE]);

    let tab = browser.person(&format!("http://{http}/"));
    for text in [HOSTILE, "Healthy", "region eu"] {
        browser.see(&tab, text);
    }
    let draw = "import('./console/common.js').then(({ chart }) => { \
                document.body.append(Object.assign(document.createElement('div'), { id: 'one' })); \
                chart('one', ['a'], String, [1]); \
                const canvas = one.querySelector('canvas'); \
                const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, 5); \
                window.isDrawn = data.some((alpha, at) => at % 4 == 3 && alpha > 128); \
                one.remove() })";
    browser.ask(&tab, draw);
    browser.expect(&tab, "window.isDrawn");
    drop(other);
    let actor = format!("--endpoint=127.0.0.1:{}", port + 1);
    assert!(run(&["geo", "put", "k", "v", &actor]).status.success());
    let lag = "document.querySelector('#peers td:nth-child(4)').textContent.includes('change')";
    browser.expect(&tab, lag);
    check_layout(browser, &tab);

    if let Some((_proxy, url)) = under_prefix(dir, &format!("http://{http}")) {
        browser.go(&tab, &url);
        browser.see(&tab, "region eu");
    }
}
