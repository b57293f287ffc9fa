//! The market behind nginx, configured as in `docs/market/shop.md`: notifications arrive without
//! buffering, in pages and in streams.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use crate::chromium::Chromium;
use crate::market::{Process, free_address, kontiki};
use crate::shop::{join, serve};

/// Starts a proxy for pages and one for calls, if this machine has nginx.
fn proxy(dir: &Path, pages: [&str; 2], calls: [&str; 2]) -> Option<Process> {
    let ([front, web], [calls, market]) = (pages, calls);
    let servers = format!(
        "server {{ listen {front}; location / {{\n\
           proxy_pass http://{web};\n\
           proxy_set_header Host $host;\n\
           proxy_set_header X-Forwarded-Proto $scheme;\n\
           proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\n\
         }} }}\n\
         server {{ listen {calls} http2; location /kontiki.market.classic.v1.Market/ {{\n\
           grpc_pass grpc://{market};\n\
         }} }}"
    );
    nginx(dir, front, &servers)
}

/// Serves `target` under a path prefix, if this machine has nginx. Also returns the page's URL.
pub(crate) fn under_prefix(dir: &Path, target: &str) -> Option<(Process, String)> {
    let front = free_address();
    let servers = format!(
        "server {{ listen {front}; location /prefix/ {{\n\
           proxy_pass {target}/;\n\
           proxy_http_version 1.1;\n\
           proxy_set_header Upgrade $http_upgrade;\n\
           proxy_set_header Connection upgrade;\n\
           proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\n\
         }} }}"
    );
    let process = nginx(dir, &front, &servers)?;
    Some((process, format!("http://{front}/prefix/")))
}

/// Starts nginx with these `server` blocks, and waits until it listens on `front`.
fn nginx(dir: &Path, front: &str, servers: &str) -> Option<Process> {
    let nginx = testkit::peers::program("nginx")?;
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|it| format!("{it}_temp_path {};", dir.join(it).display()));
    let text = format!(
        "pid {dir}/nginx.pid; error_log {dir}/nginx.log; daemon off; master_process off;\n\
         events {{}}\n\
         http {{ access_log off; {} {servers} }}\n",
        folders.join(" "),
        dir = dir.display(),
    );
    fs::write(dir.join("nginx.conf"), text).unwrap();
    let process = Command::new(nginx).arg("-c").arg(dir.join("nginx.conf")).spawn().unwrap();
    let mut process = Process(process);
    testkit::eventually("nginx listens", || {
        let log = fs::read_to_string(dir.join("nginx.log"));
        assert!(!process.has_ended(), "nginx exited: {log:?}");
        TcpStream::connect(front).is_ok()
    });
    Some(process)
}

#[test]
fn news_come_at_once_through_nginx_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let [market, web, front, calls] = [(); 4].map(|()| free_address());
    let Some(_proxy) = proxy(dir.path(), [&front, &web], [&calls, &market]) else {
        return;
    };
    let mut server = serve(dir.path(), &market, &web);
    let streams = ["bench", "streams", "--market", &calls, "50"];
    let streamed = kontiki(dir.path(), &streams).output().unwrap();
    let said = String::from_utf8_lossy(&streamed.stdout);
    assert!(said.starts_with("50 done, 0 refused"), "{streamed:?}");

    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let shop = format!("http://{front}");
    let seller = join(&mut browser, &shop, "Oak & Co");
    browser.go(&seller, &format!("{shop}/desk"));
    browser.press(&seller, "Open my shop", 1);
    browser.see(&seller, "List an item");
    let lamp = [("name", "Lamp"), ("price", "12"), ("quantity", "5")];
    browser.fill(&seller, &lamp);
    browser.press(&seller, "Publish the listing", 1);
    browser.see(&seller, "5 left");
    let news = browser.tab(&seller.person, &format!("{shop}/news"));
    server.0.kill().unwrap();
    server.0.wait().unwrap();
    testkit::eventually("nginx refuses the stream with 502", || {
        let log = fs::read_to_string(dir.path().join("nginx.log")).unwrap();
        let is_stream =
            |line: &&str| line.contains("connect() failed") && line.contains("/news/live");
        // One for each of the seller's tabs.
        log.lines().filter(is_stream).count() >= 2
    });
    let _server = serve(dir.path(), &market, &web);
    let buyer = join(&mut browser, &shop, "Anna");
    // Item 1 belongs to the stream test.
    browser.go(&buyer, &format!("{shop}/items/2"));
    browser.press(&buyer, "Add to cart", 1);
    browser.see(&buyer, "Order now");
    browser.fill(&buyer, &crate::shop::ADDRESS);
    browser.press(&buyer, "Order now", 1);
    browser.see(&news, "Anna bought 1 \u{d7} Lamp, 4 left");
}
