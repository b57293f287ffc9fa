//! The pool's Stratum listener: a miner gets work over TCP, and its block is saved and submitted.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpStream;

use miner::template::{Template, hex, unhex};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::{Process, wait_until};
use crate::workdir::Workdir;

fn template(height: u32) -> String {
    let hash = "943cbb9637d9b16b92529b182ed0257ec729afc897ac0522b2ed2a86f6809917";
    let transaction = json!({"data": "abcd", "hash": hash});
    let fields = json!({
        "version": 0x2000_0000, "previousblockhash": format!("{height:064x}"), "height": height,
        "transactions": [transaction], "coinbasevalue": 50, "curtime": 1_296_688_603, "bits": "207fffff",
    });
    fields.to_string()
}

/// A pool, and a miner that is connected to it.
struct Pool {
    server: Process,
    stream: TcpStream,
    lines: Lines<BufReader<TcpStream>>,
    extranonce: String,
}

impl Pool {
    fn start(work: &Workdir, flags: &str) -> Self {
        work.write("template.json", &template(1));
        work.write("next.json", &template(2));
        let server = "miner server 0 --stratum 0 --template template.json --pay-to raw(51)";
        let mut server = work.start(&format!("{server} {flags}"), "log");
        let line = server.wait_for_line("Stratum listening on ").unwrap();
        let stream = TcpStream::connect(line.rsplit(' ').next().unwrap()).unwrap();
        stream.set_read_timeout(Some(testkit::DEADLINE)).unwrap();
        let mut pool = Self {
            server,
            lines: BufReader::new(stream.try_clone().unwrap()).lines(),
            stream,
            extranonce: String::new(),
        };
        let subscribed = pool.call("mining.subscribe", &json!([]));
        pool.extranonce = subscribed[1].as_str().unwrap().to_owned();
        pool.call("mining.authorize", &json!(["rig", ""]));
        pool
    }

    fn call(&mut self, method: &str, params: &Value) -> Value {
        let request = json!({"id": method, "method": method, "params": params});
        writeln!(self.stream, "{request}").unwrap();
        self.find(|it| it["id"] == method)["result"].take()
    }

    fn find(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let lines = self.lines.by_ref();
        let mut messages = lines.map(|line| serde_json::from_str(&line.unwrap()).unwrap());
        messages.find(is_wanted).unwrap()
    }

    /// The next job, which must be that of the template of this height.
    fn job(&mut self, height: u32) -> Value {
        let job = self.find(|it| it["method"] == "mining.notify")["params"].take();
        let previous = job[1].as_str().unwrap();
        assert!(previous.starts_with(&format!("{height:08x}")), "{job}");
        job
    }

    /// Solves and submits a job of height 1. Returns the block's file name and content.
    fn solve(&mut self, job: &Value, own_nonce: &str) -> (String, String) {
        let extranonce = self.extranonce.clone() + own_nonce;
        let [before, after, time] = [2, 3, 7].map(|at| job[at].as_str().unwrap());
        let expected = Template::parse(template(1).as_bytes(), &[0x51]).unwrap();
        let extra_nonce = u64::from_le_bytes(unhex(&extranonce).unwrap().try_into().unwrap());
        let mut bytes = *expected.header(extra_nonce).as_bytes();
        bytes[68..72].copy_from_slice(&u32::from_str_radix(time, 16).unwrap().to_le_bytes());
        let mut headers = (0..).map(|nonce| miner_kernels::Header::new(bytes).with_nonce(nonce));
        let header = headers.find(|it| expected.target().is_met_by(it.hash())).unwrap();
        let nonce = format!("{:08x}", header.nonce());
        let share = json!(["rig", job[0], own_nonce, time, nonce]);
        assert_eq!(self.call("mining.submit", &share), true);
        (
            format!("kontiki-blocks/1-{}.hex", header.hash()),
            format!("{}02{before}{extranonce}{after}abcd\n", hex(header.as_bytes())),
        )
    }
}

#[test]
fn a_block_is_saved_and_submitted_and_the_next_template_follows() {
    let work = Workdir::new();
    let submit = "--submit-command 'cat >submitted; mv next.json template.json'";
    let mut pool = Pool::start(&work, submit);
    let job = pool.job(1);
    let (file, block) = pool.solve(&job, "0000002a");
    assert_eq!(pool.job(2)[8], true);
    wait_until("it is submitted", || work.read("submitted") == block);
    assert_eq!(work.read(&file), block);
}

#[test]
fn a_failed_submit_is_repeated_and_a_parent_is_mined_again_after_a_reorganization() {
    let work = Workdir::new();
    work.write("submit.sh", "cat >last; mkdir up && exit 1; cp next.json template.json");
    let flags = "--template-interval 1s --submit-command 'sh submit.sh'";
    let mut pool = Pool::start(&work, flags);
    let job = pool.job(1);
    pool.solve(&job, "00000001");
    pool.job(2);
    work.write("template.json", &template(1));
    let job = pool.job(1);
    let (_, block) = pool.solve(&job, "00000002");
    pool.job(2);
    assert_eq!(work.read("last"), block);
}

#[test]
fn a_submit_command_that_hangs_delays_neither_saving_nor_the_shutdown() {
    let work = Workdir::new();
    let mut pool = Pool::start(&work, "--submit-command 'sleep 600 & echo $! >pid; wait'");
    let job = pool.job(1);
    std::fs::remove_dir(work.path("kontiki-blocks")).unwrap();
    let blocks = Vec::from_iter((0..20).map(|it| pool.solve(&job, &format!("{it:08x}"))));
    pool.server.signal(Signal::TERM);
    assert_eq!(pool.server.wait(), Some(0));
    for (file, block) in blocks {
        assert_eq!(work.read(&file), block);
    }
    assert!(work.read("log").contains("unsubmitted blocks"));
    // A zombie has no command line.
    let child = format!("/proc/{}/cmdline", work.read("pid").trim());
    testkit::eventually("the command's child has ended", || {
        !std::fs::read(&child).is_ok_and(|line| line.starts_with(b"sleep"))
    });
}
