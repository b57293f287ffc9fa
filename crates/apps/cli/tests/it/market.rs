//! `kontiki market` as real processes: the gRPC seller and buyer, a server that is killed, and a
//! client in Python.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{ChildStdout, Command, Output, Stdio};

pub(crate) use testkit::{Process, free_address};

pub(crate) fn kontiki(dir: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
    command.arg("market").args(words).current_dir(dir);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The output lines of a running process.
pub(crate) struct Lines(BufReader<ChildStdout>);

impl Lines {
    pub(crate) fn of(process: &mut Process) -> Self {
        Self(BufReader::new(process.0.stdout.take().unwrap()))
    }

    fn next(&mut self) -> String {
        let mut line = String::new();
        assert!(self.0.read_line(&mut line).unwrap() > 0, "it has ended");
        line.trim_end().to_owned()
    }

    /// Discards the output until EOF.
    pub(crate) fn drain(mut self) {
        // EOF or an error: either way the process has exited.
        let _end = std::io::copy(&mut self.0, &mut std::io::sink());
    }

    /// Skips lines until one has this text.
    pub(crate) fn until(&mut self, text: &str) -> String {
        loop {
            let line = self.next();
            if line.contains(text) {
                return line;
            }
        }
    }
}

pub(crate) fn serve(dir: &Path, listen: &str) -> (Process, Lines, String) {
    let mut server =
        Process(kontiki(dir, &["serve", "--listen", listen, "--web", "off"]).spawn().unwrap());
    let mut lines = Lines::of(&mut server);
    let address = lines.next().rsplit(' ').next().unwrap().to_owned();
    assert_eq!(lines.next(), "ready");
    (server, lines, address)
}

fn run(dir: &Path, words: &[&str]) -> Output {
    kontiki(dir, words).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// A market, a seller and a buyer that run one command at a time.
struct Town {
    dir: tempfile::TempDir,
    _server: Process,
    log: Lines,
    market: String,
    shop: String,
    anna: String,
}

impl Town {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (server, log, market) = serve(dir.path(), "127.0.0.1:0");
        Self { dir, _server: server, log, market, shop: free_address(), anna: free_address() }
    }

    fn run(&self, who: &[&str], words: &[&str]) -> Output {
        run(self.dir.path(), &[who, words].concat())
    }

    fn seller(&self, words: &[&str]) -> Output {
        let who = ["seller", "--market", &self.market, "--listen", &self.shop];
        self.run(&[&who[..], &["--uuid", "u"]].concat(), words)
    }

    fn buyer(&self, words: &[&str]) -> Output {
        let who = ["buyer", "--market", &self.market, "--listen", &self.anna];
        self.run(&who, words)
    }
}

#[test]
fn both_sides_print_the_original_s_lines() {
    let mut town = Town::new();
    sell_and_find(&mut town);
    wish_and_hear(&mut town);
    buy_rate_and_delete(&mut town);
}

fn sell_and_find(town: &mut Town) {
    let shop = town.shop.clone();
    assert_eq!(text(&town.seller(&["register"])), "SUCCESS\n");
    let line = format!("Seller join request from {shop}, uuid = ...");
    assert_eq!(town.log.next(), line);
    let again = town.seller(&["register"]);
    let outcome = (text(&again), again.status.code());
    assert_eq!(outcome, ("FAIL\n".to_owned(), Some(1)));
    let sell = "sell --name iPhone --category electronics --quantity 5 --price 500 --description";
    let mut sell: Vec<&str> = sell.split(' ').collect();
    sell.push("This is iPhone 15.");
    assert_eq!(text(&town.seller(&sell)), "SUCCESS\nItem ID: 1\n");
    let line = town.log.until("Sell Item");
    assert_eq!(line, format!("Sell Item request from {shop}"));
    let found = town.buyer(&["search"]);
    let shown = format!(
        "\u{2013}\nItem ID: 1, Price: $500, Name: iPhone, Category: Electronics,\n\
         Description: This is iPhone 15.\nQuantity Remaining: 5\nRating: 0.0 / 5 | Seller: {shop}\n\u{2013}\n"
    );
    assert_eq!(text(&found), shown);
    let line = "Search request for Item name: <empty>, Category: ANY.";
    assert_eq!(town.log.next(), line);
}

fn wish_and_hear(town: &mut Town) {
    let (shop, anna) = (town.shop.clone(), town.anna.clone());
    let words = ["buyer", "--market", &town.market, "--listen", &anna, "listen"];
    let mut listening = Process(kontiki(town.dir.path(), &words).spawn().unwrap());
    let mut notifications = Lines::of(&mut listening);
    assert_eq!(text(&town.buyer(&["wish", "1"])), "SUCCESS\n");
    let line = format!("Wishlist request of item 1, from {anna}");
    assert_eq!(town.log.next(), line);
    let update = ["update", "1", "--price", "450.50", "--quantity", "2"];
    assert_eq!(text(&town.seller(&update)), "SUCCESS\n");
    let line = format!("Update Item 1 request from {shop}");
    assert_eq!(town.log.next(), line);
    assert_eq!(notifications.next(), "#######");
    notifications.until("The Following Item has been updated:");
    let item = notifications.until("Item ID");
    assert!(item.starts_with("Item ID: 1, Price: $450.50, Name: iPhone"), "{item}");
}

fn buy_rate_and_delete(town: &mut Town) {
    let (shop, anna) = (town.shop.clone(), town.anna.clone());
    assert_eq!(text(&town.buyer(&["buy", "1", "--quantity", "3"])), "FAIL\n");
    let line = format!("Buy request 3 of item 1, from {anna}");
    assert_eq!(town.log.next(), line);
    assert_eq!(text(&town.buyer(&["buy", "1", "--quantity", "2"])), "SUCCESS\n");
    assert_eq!(text(&town.buyer(&["rate", "1", "4"])), "SUCCESS\n");
    let line = town.log.until("rated");
    assert_eq!(line, format!("{anna} rated item 1 with 4 stars."));
    assert_eq!(text(&town.buyer(&["rate", "1", "2"])), "FAIL\n");
    let line = format!("Rating of item 1 from {anna} failed: {anna} has rated item 1 before");
    assert_eq!(town.log.next(), line);
    let items = text(&town.seller(&["items"]));
    assert!(items.contains(&format!("Seller: {shop}\nRating: 4.0 / 5\n")));
    let line = format!("Display Items request from {shop}");
    assert_eq!(town.log.next(), line);
    assert_eq!(text(&town.seller(&["delete", "1"])), "SUCCESS\n");
    let line = format!("Delete Item 1 request from {shop}");
    assert_eq!(town.log.next(), line);
    let ledger = text(&town.run(&["log", "--market", &town.market], &[]));
    let sold = format!("sold       2 x iPhone (item 1) to {anna} at $450.50, 0 left");
    assert!(ledger.contains(&sold), "{ledger}");
    let audit = text(&town.run(&["audit", "--market", &town.market], &[]));
    assert!(audit.ends_with("no inconsistency found\n"), "{audit}");
}

#[test]
fn the_interactive_programs_read_commands() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, _log, market) = serve(dir.path(), "127.0.0.1:0");
    let address = free_address();
    let words = ["seller", "--market", &market, "--listen", &address];
    let mut seller = Process(kontiki(dir.path(), &words).stdin(Stdio::piped()).spawn().unwrap());
    let mut input = seller.0.stdin.take().unwrap();
    let mut output = Lines::of(&mut seller);
    assert_eq!(output.next(), "SUCCESS");
    writeln!(input, "sell --name 'Red shirt' --category fashion --quantity 3 --price 9.99")
        .unwrap();
    assert_eq!((output.next(), output.next()), ("SUCCESS".into(), "Item ID: 1".into()));
    // The seller registered with a secret that it generated and saved.
    let bought = run(dir.path(), &["buyer", "--market", &market, "buy", "1"]);
    assert_eq!(text(&bought), "SUCCESS\n");
    output.until("The Following Item has been updated:");
    assert_eq!(output.until("Quantity"), "Quantity Remaining: 2");
    writeln!(input, "exit").unwrap();
    assert_eq!(seller.0.wait().unwrap().code(), Some(0));
    let again = ["seller", "--market", &market, "--listen", &address, "delete", "1"];
    assert_eq!(text(&run(dir.path(), &again)), "SUCCESS\n");
}

#[test]
fn a_killed_market_goes_on_where_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let (mut server, _, market) = serve(dir.path(), &free_address());
    let shop = free_address();
    let seller = ["seller", "--market", &market, "--listen", &shop];
    run(dir.path(), &[&seller[..], &["register"]].concat());
    let sell = ["sell", "--name", "Lamp", "--quantity", "5", "--price", "5"];
    assert!(text(&run(dir.path(), &[&seller[..], &sell].concat())).ends_with("Item ID: 1\n"));
    // The seller is offline during a purchase.
    let bought = run(dir.path(), &["buyer", "--market", &market, "buy", "1"]);
    assert_eq!(text(&bought), "SUCCESS\n");
    server.0.kill().unwrap();
    server.0.wait().unwrap();
    let (_server, _, _) = serve(dir.path(), &market);
    let listen = ["seller", "--market", &market, "--listen", &shop, "listen"];
    let mut listening = Process(kontiki(dir.path(), &listen).spawn().unwrap());
    assert_eq!(Lines::of(&mut listening).until("Quantity"), "Quantity Remaining: 4");
    let audit = run(dir.path(), &["audit", "--market", &market]);
    assert!(text(&audit).ends_with("no inconsistency found\n"), "{}", text(&audit));
}

/// Runs the documented example with generated stubs, and type-checks it if a checker is installed.
#[test]
fn python_drives_every_call_if_it_has_grpcio() {
    let Some(python) = testkit::peers::python(&["grpc", "grpc_tools"]) else {
        return;
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let out = |kind: &str| format!("--{kind}_out={}", dir.path().display());
    let run = |words: &[&str]| {
        let mut command = Command::new(&python);
        let path = dir.path();
        command.args(words).current_dir(&root).env("PYTHONPATH", path).env("MYPYPATH", path);
        command.env("MYPY_CACHE_DIR", path.join("cache")).output()
    };
    let proto = "proto/kontiki/market/classic/v1/market.proto";
    let (plain, types, grpc) = (out("python"), out("pyi"), out("grpc_python"));
    let stubs = ["-m", "grpc_tools.protoc", "-Iproto", &plain, &types, &grpc, proto];
    let generated = run(&stubs).unwrap();
    assert!(generated.status.success(), "{generated:?}");
    let example = "crates/apps/market/examples/tour.py";
    let check = [
        "-m",
        "mypy",
        "--follow-imports=silent",
        "--ignore-missing-imports",
        "--disallow-untyped-defs",
        example,
    ];
    if testkit::peers::python(&["mypy"]).is_some() {
        let checked = run(&check).unwrap();
        assert!(checked.status.success(), "{}", text(&checked));
    }
    let (_server, _log, market) = serve(dir.path(), "127.0.0.1:0");
    let tour = run(&[example, &market]).unwrap();
    let trouble = String::from_utf8_lossy(&tour.stderr);
    assert!(text(&tour).ends_with("done: sold 3 phones\n"), "{}{trouble}", text(&tour));
}
