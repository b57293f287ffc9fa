//! A Stratum session in virtual time, against a miner that knows only the messages.

use std::sync::Arc;
use std::time::Duration;

use miner_core::stratum::{Action, Session, Work};
use miner_kernels::{Header, double_sha256};
use serde_json::{Value, json};
use stdx::Instant;

/// One hash in 256 is a share.
const DIFFICULTY: f64 = 1.0 / 16_777_216.0;

fn work(id: u64, previous: u8, bits: u32) -> Arc<Work> {
    Arc::new(Work {
        id,
        version: 0x2000_0000,
        previous: double_sha256(&[previous]),
        time: 1_700_000_000,
        bits,
        coinbase: [vec![1, 2, 3], vec![4, 5]],
        branch: vec![[6; 32], [7; 32]],
    })
}

fn bytes(text: &Value) -> Vec<u8> {
    let text = text.as_str().unwrap();
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

struct Miner {
    session: Session,
    now: Instant,
    job: Value,
    difficulty: f64,
    others: Vec<Action>,
}

impl Miner {
    fn new(bits: u32) -> Self {
        let now = Instant::EPOCH;
        let session = Session::new(now, [9; 4], DIFFICULTY, work(0, 0, bits));
        Self { session, now, job: Value::Null, difficulty: 1.0, others: Vec::new() }
    }

    fn ready(bits: u32) -> Self {
        let mut miner = Self::new(bits);
        assert_eq!(miner.call("mining.subscribe", &json!([]))[1], "09090909");
        assert_eq!(miner.call("mining.authorize", &json!(["w", "x"])), true);
        miner
    }

    /// The result, or the error code.
    fn call(&mut self, method: &str, params: &Value) -> Value {
        let line = json!({"id": 1, "method": method, "params": params}).to_string();
        self.session.on_line(self.now, line.as_bytes());
        self.receive()
    }

    fn receive(&mut self) -> Value {
        let mut reply = Value::Null;
        while let Some(action) = self.session.poll_action() {
            let Action::Send(line) = action else {
                self.others.push(action);
                continue;
            };
            let message: Value = serde_json::from_str(&line).unwrap();
            match message["method"].as_str() {
                Some("mining.notify") => self.job = message["params"].clone(),
                Some(_) => self.difficulty = message["params"][0].as_f64().unwrap(),
                None if message["error"].is_null() => reply = message["result"].clone(),
                None => reply = message["error"][0].clone(),
            }
        }
        reply
    }

    /// The first header with this extranonce whose hash starts with a zero byte, or does not.
    fn find(&self, own: u32, is_share: bool, rolled: u8) -> (Value, Header) {
        let job = &self.job;
        let coinbase = [bytes(&job[2]), vec![9; 4], own.to_be_bytes().to_vec(), bytes(&job[3])];
        let mut root = double_sha256(&coinbase.concat());
        for node in job[4].as_array().unwrap() {
            root = double_sha256(&[root.to_vec(), bytes(node)].concat());
        }
        let swapped = |at: usize| {
            let mut bytes = bytes(&job[at]);
            bytes.chunks_mut(4).for_each(<[u8]>::reverse);
            bytes
        };
        let mut fields =
            [swapped(5), swapped(1), root.to_vec(), swapped(7), swapped(6), vec![0; 4]].concat();
        fields[2] |= rolled;
        let header = Header::new(fields.try_into().unwrap());
        let mut headers = (0..).map(|nonce| header.with_nonce(nonce));
        let header = headers.find(|it| (it.hash().0[31] == 0) == is_share).unwrap();
        let [own, nonce] = [own, header.nonce()].map(|word| format!("{word:08x}"));
        (json!(["w", job[0], own, job[7], nonce]), header)
    }

    fn submit(&mut self, share: &Value) -> Value {
        self.call("mining.submit", share)
    }
}

const HARD: u32 = 0x1d00_ffff;

#[test]
fn each_kind_of_bad_share_gets_its_code() {
    assert_eq!(Miner::new(HARD).submit(&json!([])), 25);
    let mut miner = Miner::ready(HARD);
    let (share, _) = miner.find(0, true, 0);
    for (at, value, code) in
        [(0, "other", 24), (1, "ff", 21), (2, "00", 20), (3, "00000001", 20), (4, "+1234567", 20)]
    {
        let mut bad = share.clone();
        bad[at] = json!(value);
        assert_eq!(miner.submit(&bad), code, "{bad}");
    }
    assert_eq!(miner.submit(&miner.find(0, false, 0).0), 23);
    assert_eq!(miner.submit(&share), true);
    assert_eq!(miner.submit(&share), 22);
    let worker = "w".to_owned();
    assert_eq!(miner.others, [Action::Share { worker, difficulty: DIFFICULTY }]);
}

#[test]
fn only_a_new_block_makes_shares_stale() {
    let mut miner = Miner::ready(HARD);
    let shares = [0, 1].map(|own| miner.find(own, true, 0).0);
    miner.session.on_work(miner.now, work(1, 0, HARD));
    assert_eq!(miner.submit(&shares[0]), true);
    assert_eq!(miner.job[8], false);
    assert_ne!(miner.job[7], shares[0][3], "a new job has new headers");
    miner.session.on_work(miner.now, work(2, 1, HARD));
    assert_eq!(miner.submit(&shares[1]), 21);
    assert_eq!(miner.job[8], true);
}

#[test]
fn a_block_is_reported_with_its_rolled_version() {
    let mut miner = Miner::ready(0x207f_ffff);
    let (mut share, header) = miner.find(5, true, 1);
    share.as_array_mut().unwrap().push(json!("00010000"));
    assert_eq!(miner.submit(&share), 20, "not negotiated");
    let wanted = json!([["version-rolling"], {"version-rolling.mask": "ffffffff"}]);
    assert_eq!(miner.call("mining.configure", &wanted)["version-rolling.mask"], "1fffe000");
    assert_eq!(miner.submit(&share), true);
    let extranonce = [9, 9, 9, 9, 0, 0, 0, 5];
    assert_eq!(miner.others[1], Action::Block { work: 0, header, extranonce });
}

#[test]
fn the_difficulty_follows_the_rate_of_shares() {
    let mut miner = Miner::ready(HARD);
    for own in 0..16 {
        miner.now = miner.now.after(Duration::from_secs(1));
        assert_eq!(miner.submit(&miner.find(own, true, 0).0), true);
    }
    assert!((miner.difficulty / DIFFICULTY - 10.0).abs() < 1e-9);
    for factor in [2.5, 1.0, 1.0] {
        miner.session.on_timeout(miner.session.poll_timeout());
        miner.receive();
        assert!((miner.difficulty / DIFFICULTY - factor).abs() < 1e-9);
    }
}

#[test]
fn silent_and_foreign_clients_are_disconnected() {
    let mut miner = Miner::new(HARD);
    miner.session.on_timeout(miner.session.poll_timeout());
    miner.session.on_line(miner.now, b"GET / HTTP/1.1\r\n");
    miner.session.on_line(miner.now, &[b' '; 5_000]);
    miner.receive();
    assert!(matches!(miner.others[..], [Action::Close(_), Action::Close(_), Action::Close(_)]));
}

#[test]
fn rolled_bits_may_replace_or_join_those_of_the_job() {
    let mut miner = Miner::ready(HARD);
    miner.call("mining.configure", &json!([["version-rolling"], {}]));
    let work = Work { version: 0x2002_0000, ..(*work(1, 1, HARD)).clone() };
    miner.session.on_work(miner.now, Arc::new(work));
    miner.receive();
    for (own, base) in [(1, "20020000"), (2, "20000000")] {
        miner.job[5] = json!(base);
        let (mut share, _) = miner.find(own, true, 1);
        share.as_array_mut().unwrap().push(json!("00010000"));
        assert_eq!(miner.submit(&share), true, "{base}");
        assert_eq!(miner.submit(&share), 22);
    }
}

#[test]
fn a_fast_miner_gets_harder_work_and_keeps_its_connection_and_its_shares() {
    let mut miner = Miner::ready(HARD);
    let shares = Vec::from_iter((0..5_000).map(|own| miner.find(own, true, 0).0));
    for share in &shares {
        assert_eq!(miner.submit(share), true);
    }
    assert!(miner.difficulty >= 256.0 * DIFFICULTY);
    assert_eq!(miner.job[8], true, "it is told to leave the easy job");
    assert_eq!(miner.submit(&shares[4_999]), 22);
    miner.session.on_work(miner.now, work(1, 1, HARD));
    for share in &shares[..1_000] {
        assert_eq!(miner.submit(share), 21);
    }
    assert!(!miner.others.iter().any(|it| matches!(it, Action::Close(_))));
    for _ in 0..256 {
        miner.call("mining.unknown", &json!([]));
    }
    assert!(matches!(miner.others.last(), Some(Action::Close(_))));
}
