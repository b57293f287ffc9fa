//! A rolling upgrade of the geo store from the previous release, named by `KONTIKI_OLD_BINARY`.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rustix::process::Signal;
use testkit::Client;

use crate::cluster::{Process, free_ports, kontiki, run, wait_until};
use crate::upgrade::old_binary;

const REGIONS: u16 = 3;

/// The rounds of writes of each running region while another is down, and again after its start.
const ROUNDS: usize = 40;

/// The directories and ports of the regions.
struct Layout<'a> {
    directory: &'a Path,
    first_port: u16,
    old_binary: OsString,
    /// The rounds that all regions have begun.
    rounds: AtomicUsize,
}

impl Layout<'_> {
    fn old(&self) -> Command {
        let mut command = Command::new(&self.old_binary);
        command.env_clear();
        command
    }

    /// Listener 0 is for regions, 1 for native clients and 2 for Redis clients.
    fn address(&self, region: u16, listener: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first_port + 3 * region + listener).into()
    }

    fn start(&self, binary: Command, region: u16) -> Process {
        let mut args = vec![
            "geo".to_owned(),
            "serve".to_owned(),
            format!("--region=r{region}"),
            format!("--port={}", self.address(region, 0).port()),
            format!("--resp-listen={}", self.address(region, 2)),
            format!("--data-dir={}/r{region}", self.directory.display()),
        ];
        args.extend((0..region).map(|other| format!("--join={}", self.address(other, 0))));
        let log = self.directory.join(format!("r{region}.log"));
        let mut process = Process::spawn(binary, &args, &log);
        assert!(process.wait_for_line("ready").is_some(), "{}", fs::read_to_string(&log).unwrap());
        process
    }

    fn connect(&self, region: u16) -> Client {
        let mut client = Client::connect(self.address(region, 2));
        wait_until("the region has loaded the store", || client.line("EXISTS nothing") == ":0");
        client
    }

    /// Writes keys of every type, and retries nothing.
    fn load(&self, region: u16) {
        let mut client = self.connect(region);
        for _ in 0..ROUNDS {
            let round = self.rounds.fetch_add(1, Ordering::Relaxed).to_string();
            let commands = "INCR total; SADD members #; EXPIRE members 9000; HINCRBY fields # 1; \
                            SET kept:# v EX 9000; SET gone:# v; DEL gone:#; SET brief:# v PX 1; \
                            MULTI; INCR left; DECR right; EXEC";
            for command in commands.replace('#', &round).split("; ") {
                let reply = client.line(command);
                assert!(!reply.starts_with('-'), "{command} at r{region}: {reply}");
            }
        }
    }

    /// Runs a step while clients write in all regions but one.
    fn under_load(&self, without: Option<u16>, step: impl FnOnce()) {
        thread::scope(|scope| {
            for region in (0..REGIONS).filter(|it| Some(*it) != without) {
                scope.spawn(move || self.load(region));
            }
            step();
        });
    }

    /// Waits until every region has exactly the acknowledged writes.
    fn check(&self) {
        let count = self.rounds.load(Ordering::Relaxed);
        let kept = Vec::from_iter((0..count).map(|round| format!("kept:{round}"))).join(" ");
        let expected = [
            ("INCRBY total 0".to_owned(), format!(":{count}")),
            ("INCRBY left 0".to_owned(), format!(":{count}")),
            ("INCRBY right 0".to_owned(), format!(":-{count}")),
            ("SCARD members".to_owned(), format!(":{count}")),
            ("HLEN fields".to_owned(), format!(":{count}")),
            (format!("EXISTS {kept}"), format!(":{count}")),
            ("DBSIZE".to_owned(), format!(":{}", count + 5)),
        ];
        for region in 0..REGIONS {
            let mut client = self.connect(region);
            for (command, reply) in &expected {
                let what = format!("{command:.20} at r{region} is {reply}");
                wait_until(&what, || client.line(command) == *reply);
            }
        }
    }

    fn geo(&self, region: u16, words: &[&str]) -> bool {
        let endpoint = format!("--endpoint={}", self.address(region, 1));
        run(&[&["geo"], words, &[&endpoint]].concat()).status.success()
    }
}

#[test]
fn regions_of_the_previous_release_are_upgraded_one_at_a_time_and_lose_no_write() {
    let Some(old_binary) = old_binary() else { return };
    let (directory, rounds) = (tempfile::tempdir().unwrap(), AtomicUsize::new(0));
    let first_port = free_ports(3 * REGIONS);
    let layout = Layout { directory: directory.path(), first_port, old_binary, rounds };
    let mut regions = [0, 1, 2].map(|region| layout.start(layout.old(), region));
    layout.under_load(None, || assert!(layout.geo(0, &["account", "deposit", "ann", "30"])));
    layout.check();
    // The second region is also rolled back once.
    for (region, is_new) in [(0, true), (1, true), (1, false), (2, true), (1, true)] {
        layout.under_load(Some(region), || {
            let process = &mut regions[usize::from(region)];
            process.signal(Signal::TERM);
            assert_eq!(process.wait(), Some(0));
            *process = layout.start(if is_new { kontiki() } else { layout.old() }, region);
        });
        layout.under_load(None, || {});
        layout.check();
    }
    for region in 0..REGIONS {
        wait_until("no warning", || layout.geo(region, &["status"]));
    }
    let spend = ["account", "spend", "ann", "30", "--idempotency-key=all"];
    wait_until("the coins are spent", || layout.geo(2, &spend));
    assert!(!layout.geo(0, &["account", "spend", "ann", "1"]));
}
