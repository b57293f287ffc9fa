//! `kontiki market backup` and `restore`, and the flags for pictures, e-mail and Stripe.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use serde_json::Value;

use crate::cluster::{self, Cluster};
use crate::market::{Lines, Process, free_address, kontiki};

/// Items of the demo that have their own drawing.
const DRAWN_ITEMS: u32 = 27;

pub(crate) struct Market {
    _process: Process,
    grpc: String,
    web: String,
}

impl Market {
    pub(crate) fn start(mut command: Command) -> Self {
        let (grpc, web) = (free_address(), free_address());
        command.args(["--listen", &grpc, "--web", &web]).stderr(Stdio::inherit());
        let mut process = Process(command.spawn().unwrap());
        let mut lines = Lines::of(&mut process);
        lines.until("ready");
        std::thread::spawn(move || lines.drain());
        Self { _process: process, grpc, web }
    }

    /// Runs a client command, which must succeed.
    pub(crate) fn run(&self, dir: &Path, words: &[&str]) -> String {
        let (code, text) = run(dir, &[words, &["--market", &self.grpc]].concat());
        assert_eq!(code, 0, "{words:?}: {text}");
        text
    }

    fn thumbnails(&self) -> Vec<String> {
        let get = |item| http(&self.web, &format!("GET /items/{item}/thumbnail"), "", "");
        (1..=DRAWN_ITEMS).map(|item| get(item).1).collect()
    }

    /// Whether the shop tells its administrator that it holds back e-mail and refunds.
    fn is_held(&self) -> bool {
        let cookie = self.cookies("POST /sign-in", "name=admin&password=play+money");
        let (status, page) = http(&self.web, "GET /admin/queues", &cookie, "");
        assert_eq!(status, 200, "{page}");
        page.contains("kontiki market go-live")
    }

    /// Returns a header line with the cookies that a request sets.
    fn cookies(&self, line: &str, body: &str) -> String {
        let head = format!("host: a\r\nconnection: close\r\ncontent-length: {}", body.len());
        let request = format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}");
        let reply = testkit::http::exchange(&self.web, &request).unwrap();
        let set = reply.lines().filter_map(|it| it.strip_prefix("set-cookie: ")?.split(';').next());
        format!("cookie: {}\r\n", Vec::from_iter(set).join("; "))
    }

    pub(crate) fn sign_in(&self, path: &str, name: &str) -> u16 {
        let form = format!("name={name}&password=play+money");
        http(&self.web, &format!("POST {path}"), "", &form).0
    }
}

/// Returns the exit code, and both outputs.
fn run(dir: &Path, words: &[&str]) -> (i32, String) {
    let output = kontiki(dir, words).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), text.unwrap())
}

fn http(address: &str, line: &str, headers: &str, body: &str) -> (u16, String) {
    let length = body.len();
    let head = format!("host: {address}\r\nconnection: close\r\ncontent-length: {length}");
    let request = format!("{line} HTTP/1.1\r\n{head}\r\n{headers}\r\n{body}");
    let reply = testkit::http::exchange(address, &request).unwrap();
    let (head, body) = reply.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

/// Restores `shop.backup` into a new directory and serves it, with no other flags.
fn restored(dir: &Path) -> Market {
    let (code, text) = run(dir, &["restore", "shop.backup", "--data-dir", "new"]);
    assert_eq!(code, 0, "{text}");
    let market = Market::start(kontiki(dir, &["serve", "--data-dir", "new"]));
    assert!(market.run(dir, &["audit"]).contains("no inconsistency found"));
    market
}

#[test]
fn a_backup_during_writes_restores_records_accounts_and_pictures() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let market = Market::start(kontiki(dir, &["demo"]));
    let drawings = market.thumbnails();
    let distinct: std::collections::BTreeSet<_> = drawings.iter().collect();
    assert!(distinct.len() == drawings.len() && drawings.iter().all(|it| !it.contains("hsl(")));
    let (imports, is_over) = (AtomicU32::new(0), AtomicBool::new(false));
    let before = std::thread::scope(|scope| {
        scope.spawn(|| {
            for batch in (1..200).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                let rows = (0..20).map(|row| format!("Batch {batch} row {row},5,3\n"));
                let table = format!("name,price,quantity\n{}", rows.collect::<String>());
                fs::write(dir.join("rows.csv"), table).unwrap();
                market.run(dir, &["import", "--seller", "North Lights", "rows.csv"]);
                imports.store(batch, Ordering::SeqCst);
            }
        });
        testkit::eventually("an import", || imports.load(Ordering::SeqCst) > 0);
        let before = imports.load(Ordering::SeqCst);
        market.run(dir, &["backup", "shop.backup"]);
        is_over.store(true, Ordering::SeqCst);
        before
    });
    let (code, text) = run(dir, &["backup", "shop.backup", "--market", &market.grpc]);
    assert!(code == 2 && text.contains("exists"), "{text}");
    let file = dir.join("shop.backup");
    assert!(cluster::run(&["backup", "check", file.to_str().unwrap()]).status.success());

    let copy = restored(dir);
    let items = copy.run(dir, &["export"]);
    assert_eq!(items.matches(&format!("Batch {before} row")).count(), 20);
    assert_eq!(copy.thumbnails(), drawings);
    assert_eq!(copy.sign_in("/sign-in", "guest"), 303);
    copy.run(dir, &["import", "--seller", "Harbour Books", "rows.csv"]);

    let (code, text) = run(dir, &["restore", "shop.backup", "--data-dir", "new"]);
    assert!(code == 2 && text.contains("not empty"), "{text}");
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    assert_eq!(run(dir, &["restore", "shop.backup", "--data-dir", "cut"]).0, 2);
    assert!(!dir.join("cut").exists());
}

#[test]
fn a_market_moves_into_a_cluster_and_back_without_the_clusters_other_keys() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let demo = Market::start(kontiki(dir, &["demo", "--pictures", "pictures"]));
    let drawings = demo.thumbnails();
    demo.run(dir, &["backup", "first.backup"]);
    let lost = fs::read_dir(dir.join("pictures")).unwrap().next();
    fs::remove_file(lost.unwrap().unwrap().path()).unwrap();
    let (code, text) = run(dir, &["backup", "partial.backup", "--market", &demo.grpc]);
    assert!(code == 1 && text.contains("is missing"), "{text}");

    let cluster = Cluster::start(dir, 1);
    let (endpoints, first) = (cluster.endpoints(), dir.join("first.backup"));
    for words in [&["restore", first.to_str().unwrap()][..], &["put", "payroll", "x"]] {
        let output = cluster::run(&[words, &["--endpoint", &endpoints]].concat());
        assert!(output.status.success(), "{output:?}");
    }
    let clustered = Market::start(kontiki(dir, &["serve", "--store", &endpoints]));
    assert_eq!(clustered.sign_in("/sign-up", "newcomer"), 303);
    let mut redis = redis::Client::open(cluster.resp_url(0)).unwrap();
    let code = kv::store::Names::Services.stored(b"market/code");
    redis::cmd("SET").arg(&*code).arg(&["x", "EX", "3"]).exec(&mut redis).unwrap();
    clustered.run(dir, &["backup", "shop.backup"]);
    cluster::wait_until("the code expires", || {
        redis::cmd("EXISTS").arg(&*code).query(&mut redis) == Ok(false)
    });
    let dump = cluster::run(&["backup", "dump", dir.join("shop.backup").to_str().unwrap()]);
    let dump = String::from_utf8(dump.stdout).unwrap();
    assert!(dump.contains("market/format") && !dump.contains("payroll"));
    let copy = restored(dir);
    assert_eq!(copy.thumbnails(), drawings);
    assert_eq!(copy.sign_in("/sign-in", "newcomer"), 303);
    copy.run(dir, &["backup", "copy.backup"]);
    let dump = cluster::run(&["backup", "dump", dir.join("copy.backup").to_str().unwrap()]);
    assert!(!String::from_utf8(dump.stdout).unwrap().contains("market/code"));
}

#[test]
#[cfg(feature = "objects")]
fn pictures_in_an_object_store_are_served_and_backed_up() {
    let Some(python) = testkit::peers::python(&["moto", "flask", "flask_cors"]) else {
        return;
    };
    let (dir, port) = (tempfile::tempdir().unwrap(), testkit::free_ports(1).to_string());
    let mut moto = Command::new(python);
    moto.args(["-m", "moto.server", "-H", "127.0.0.1", "-p", &port]);
    let mut moto = Process(moto.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(moto.0.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("Running on")));
    std::thread::spawn(move || log.map_while(Result::ok).count());
    let address = format!("127.0.0.1:{port}");
    let signed =
        "authorization: AWS4-HMAC-SHA256 Credential=k/20260101/us-east-1/s3/aws4_request\r\n";
    assert_eq!(http(&address, "PUT /bucket", signed, "").0, 200);

    let mut demo = kontiki(dir.path(), &["demo", "--pictures", "s3://bucket/shop"]);
    demo.env("AWS_ENDPOINT_URL", format!("http://{address}"));
    demo.envs([("AWS_ACCESS_KEY_ID", "k"), ("AWS_SECRET_ACCESS_KEY", "s")]);
    let demo = Market::start(demo);
    let drawings = demo.thumbnails();
    let objects = http(&address, "GET /bucket", signed, "").1;
    assert_eq!(objects.matches("<Key>shop/").count(), drawings.len());
    demo.run(dir.path(), &["backup", "shop.backup"]);
    drop((demo, moto));
    assert!(drawings.iter().all(|drawing| drawing.starts_with("<svg")));
    assert_eq!(restored(dir.path()).thumbnails(), drawings);
}

#[test]
fn a_wrong_configuration_stops_the_start_and_shows_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let stripe = "api_base = 'http://127.0.0.1:9'\nwebhook_secret = 'whsec_hush'\n";
    let mail = "\u{feff}host = '127.0.0.1'\r\nsecurity = 'none'\r\n";
    for (flag, start, rest, message) in [
        ("--stripe", stripe, "secret_key = 'pk_test_hush'", "must start with sk_"),
        ("--stripe", stripe, "secret_key = sk_test_hush", "config.toml, line 3"),
        ("--stripe", stripe, "", "missing field `secret_key`"),
        ("--mail", mail, "from = 'the shop'", "`from` must look like"),
        ("--mail", mail, "from = 'a@b.example'\npassword = 'hush'", "given together"),
        ("--mail", mail, "from = 'a@b.example'\npasword = 'hush'", "unknown field"),
        ("--pictures", "", "", "cannot store pictures in config.toml"),
    ] {
        fs::write(dir.path().join("config.toml"), format!("{start}{rest}")).unwrap();
        let serve = "serve --listen 127.0.0.1:0 --web 127.0.0.1:0 --public-url https://a.example";
        let words: Vec<&str> = serve.split(' ').chain([flag, "config.toml"]).collect();
        let (code, text) = run(dir.path(), &words);
        assert!(code == 2 && text.contains(message) && !text.contains("hush"), "{text}");
    }
    let words = "serve --listen 127.0.0.1:0 --web 127.0.0.1:0 --no-direct-payment";
    let (code, text) = run(dir.path(), &words.split(' ').collect::<Vec<_>>());
    assert!(code == 2 && text.contains("no payment provider"), "{text}");
}

#[test]
fn a_restored_shop_sends_no_mail_and_no_refund_until_it_goes_live() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    // A mail server that only counts its connections.
    let smtp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    smtp.set_nonblocking(true).unwrap();
    let port = smtp.local_addr().unwrap().port();
    let mail =
        format!("host = '127.0.0.1'\nport = {port}\nsecurity = 'none'\nfrom = 'a@b.example'");
    fs::write(dir.join("mail.toml"), mail).unwrap();
    Market::start(kontiki(dir, &["demo"])).run(dir, &["backup", "shop.backup"]);
    assert_eq!(run(dir, &["restore", "shop.backup", "--data-dir", "new"]).0, 0);
    let flags = "serve --data-dir new --pay demo --mail mail.toml --public-url https://a.example";
    let start = || Market::start(kontiki(dir, &Vec::from_iter(flags.split(' '))));
    let copy = start();

    let ask = |line: &str, cookie: &str, body: &str| {
        let head = format!(
            "host: a\r\nconnection: close\r\ncookie: {cookie}\r\ncontent-length: {}",
            body.len()
        );
        testkit::http::exchange(&copy.web, &format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}"))
            .unwrap()
    };
    let header = |reply: String, name: &str| {
        reply
            .split_once(&format!("{name}: "))
            .unwrap()
            .1
            .split([';', '\r'])
            .next()
            .unwrap()
            .to_owned()
    };
    let admin = header(ask("POST /sign-in", "", "name=admin&password=play+money"), "set-cookie");
    let guest = header(ask("POST /cart", "", "item=1&quantity=1"), "set-cookie");
    let mut form = "key=k&pay=demo&email=a%40b.example&recipient=A&address=B&city=C&postal-code=53111&country=DE".to_owned();
    if let Some((_, rate)) = ask("POST /cart/review", &guest, &form).split_once("name=\"rate-") {
        let parts = Vec::from_iter(rate.split('"').take(3));
        form += &format!("&rate-{}={}", parts[0].replace("&amp;", "%26"), parts[2]);
    }
    let order = header(ask("POST /cart/order", &guest, &form), "location");
    let link = header(ask(&format!("GET {order}/pay"), &guest, ""), "location");
    let link =
        link.split_once('?').unwrap().1.replace('%', "%25").replace('&', "%26").replace('+', "%2B");
    ask("POST /demo-pay", &guest, &format!("way=pay&link={link}"));
    ask(&format!("POST {order}/cancel"), &guest, "");
    assert!(ask("GET /admin/queues", &admin, "").contains("kontiki market go-live"));

    // A start would send whatever is due.
    drop(copy);
    let copy = start();
    let page = || http(&copy.web, &format!("GET {order}"), &format!("cookie: {guest}\r\n"), "").1;
    assert!(copy.run(dir, &["audit"]).contains("no inconsistency found"));
    assert!(page().contains("refund pending") && smtp.accept().is_err());
    copy.run(dir, &["go-live"]);
    testkit::eventually("the mail is sent", || smtp.accept().is_ok());
    testkit::eventually("the refund is made", || page().contains(" refunded."));
}

#[test]
fn a_copy_of_a_shops_directory_is_held_and_the_original_stays_live() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let serve = |name| Market::start(kontiki(dir, &["serve", "--data-dir", name]));
    let tool = |words: &[&str]| {
        let status = Command::new(words[0]).args(&words[1..]).current_dir(dir).status();
        assert!(status.unwrap().success(), "{words:?}");
    };
    Market::start(kontiki(dir, &["demo"])).run(dir, &["backup", "shop.backup"]);
    restored(dir).run(dir, &["go-live"]);
    tool(&["cp", "-a", "new", "copy"]);
    tool(&["chmod", "-R", "u+rwX", "new"]);
    tool(&["mv", "new", "renamed"]);
    assert!(!serve("renamed").is_held());
    assert!(serve("copy").is_held());
    let copy = serve("copy");
    assert!(copy.is_held(), "a restart does not end the hold");
    copy.run(dir, &["go-live"]);
    drop(copy);
    assert!(!serve("copy").is_held());
}

#[test]
fn a_shop_in_a_restored_cluster_is_held_and_the_original_stays_live() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    Market::start(kontiki(dir, &["demo"])).run(dir, &["backup", "shop.backup"]);
    let serve = |it: &Cluster| Market::start(kontiki(dir, &["serve", "--store", &it.endpoints()]));
    let database = |cluster: &Cluster, verb: &str, file: &str| {
        let file = dir.join(file);
        let output =
            cluster::run(&[verb, file.to_str().unwrap(), "--endpoint", &cluster.endpoints()]);
        assert!(output.status.success(), "{output:?}");
    };
    let [mut original, trial] = ["original", "trial"].map(|name| {
        fs::create_dir(dir.join(name)).unwrap();
        Cluster::start(&dir.join(name), 1)
    });
    database(&original, "restore", "shop.backup");
    serve(&original).run(dir, &["go-live"]);
    database(&original, "backup", "cluster.backup");
    database(&trial, "restore", "cluster.backup");

    original.kill_node(0);
    original.start_node(0);
    original.wait_ready(0);
    assert!(!serve(&original).is_held());
    let first = serve(&trial);
    assert!(first.is_held());
    first.run(dir, &["go-live"]);
    assert!(!serve(&trial).is_held(), "a second server does not hold it again");
}

#[test]
fn the_backups_of_three_releases_restore_with_their_goods_orders_and_links() {
    for release in ["cbb5205", "76200ece", "a777df59"] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../market/tests/released");
        let fixtures = fixtures.join(release);
        fs::copy(fixtures.join("shop.backup"), dir.join("shop.backup")).unwrap();
        let expected = fs::read_to_string(fixtures.join("shop.expected.json")).unwrap();
        let expected: Value = expected.parse().unwrap();
        let shop = restored(dir);

        let goods = shop.run(dir, &["export", "--json"]);
        let goods = goods.lines().filter_map(|line| line.parse::<Value>().ok());
        let stock = |it: &Value| ["name", "seller", "quantity"].map(|field| it[field].clone());
        let listed = expected["goods"].as_array().unwrap().iter().map(stock);
        assert_eq!(Vec::from_iter(goods.map(|it| stock(&it))), Vec::from_iter(listed), "{release}");

        let export = shop.run(dir, &["orders"]);
        for order in expected["orders"].as_object().unwrap().values() {
            let id = order["id"].as_str().unwrap();
            assert!(export.contains(id), "{release}: {id}");
            if let Some(link) = order["link"].as_str() {
                let cookie = shop.cookies(&format!("GET {link}"), "");
                let (status, page) = http(&shop.web, &format!("GET /orders/{id}"), &cookie, "");
                assert!(status == 200 && page.contains(id), "{release}: {link}: {page}");
            }
        }
        let name = expected["administrator"].as_str().unwrap();
        let password = expected["passwords"][name].as_str().unwrap().replace(' ', "+");
        let cookie = shop.cookies("POST /sign-in", &format!("name={name}&password={password}"));
        let queues = http(&shop.web, "GET /admin/queues", &cookie, "").1;
        assert!(queues.contains("kontiki market go-live"), "{release}: {queues}");
    }
}
