//! The directories and backups of earlier releases open with all their data.
//!
//! `tests/released/COMMIT` holds what the binary of that commit wrote: two regions that took writes
//! in a partition, and an earlier backup of `eu`. In `geo.expected.json`, `merged` is what both show
//! once they have met, and `differences` what each and the backup show alone. Bytes are Latin-1.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use geo::actors::{Answer, Collection, Operation};
use geo::{Signature, idempotent, proto as pb};
use resp::{Value, encode_request};
use serde_json::{Value as Json, json};
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

use crate::redis::{Redis, partition};
use crate::regions::{Region, eventually};

/// A time after all the writes, and before the deadlines of the keys that remain.
const NOW_MS: u64 = 1_800_000_000_000;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Release {
    expected: Json,
    root: tempfile::TempDir,
    started: Instant,
    /// The ports that the regions remember of each other, so that they reach no other test there.
    _former_ports: Vec<TcpListener>,
}

impl Release {
    fn unpack(commit: &str) -> Self {
        let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(commit);
        let (root, archive) = (tempfile::tempdir().unwrap(), files.join("geo.tar.zst"));
        let archive = zstd::Decoder::new(File::open(archive).unwrap()).unwrap();
        tar::Archive::new(archive).unpack(root.path()).unwrap();
        geo::backup::restore(&files.join("geo.backup"), &root.path().join("geo/backup")).unwrap();
        let expected = fs::read(files.join("geo.expected.json")).unwrap();
        let expected: Json = serde_json::from_slice(&expected).unwrap();
        // A port that is taken is nearly always a client's, and stays so for a minute after its use.
        let ports = expected["ports"].as_array().unwrap().iter();
        let ports = ports.flat_map(|port| TcpListener::bind(format!("127.0.0.1:{port}"))).collect();
        Self { expected, root, started: Instant::now(), _former_ports: ports }
    }

    async fn start(&self, name: &str, directory: &str, joins: &[&Region]) -> Region {
        let started = self.started;
        let clock = move || NOW_MS + u64::try_from(started.elapsed().as_millis()).unwrap();
        let region = Region::start_with(name, 1, joins, |options| {
            options.data_dir = Some(self.root.path().join("geo").join(directory));
            options.resp_listen = Some("127.0.0.1:0".to_owned());
            options.clock = Arc::new(clock);
        });
        region.await
    }

    /// Checks all that the directories and the backup hold. Returns both regions, which have met.
    async fn check(&self) -> [Region; 2] {
        let backup = self.start("eu", "backup", &[]).await;
        let eu = self.start("eu", "eu", &[]).await;
        eu.relay.block(true);
        let regions = [self.start("us", "us", &[&eu]).await, eu];
        for (region, name) in regions.iter().chain([&backup]).zip(["us", "eu", "backup"]) {
            assert_eq!(self.contents(region).await, self.alone(name), "{name}");
        }
        backup.server.stop().await;
        partition(&regions, false);
        for region in &regions {
            let is_merged = async || self.contents(region).await == self.expected["merged"];
            eventually(TIMEOUT, "the regions merge", is_merged).await;
        }
        regions
    }

    fn alone(&self, name: &str) -> Json {
        let mut all = self.expected["merged"].clone();
        for (kind, keys) in self.expected["differences"][name].as_object().unwrap() {
            let kind = all[kind].as_object_mut().unwrap();
            kind.extend(keys.as_object().unwrap().clone());
            kind.retain(|_, value| !value.is_null());
        }
        all
    }

    async fn contents(&self, region: &Region) -> Json {
        let (mut redis, mut all) = (Redis::of(region).await, json!({}));
        if let Some(password) = self.expected["passwords"]["admin"].as_str() {
            assert_eq!(redis.ask(&format!("AUTH admin {password}")).await, "OK");
        }
        for key in ask(&mut redis, "KEYS", "*").await.as_array().unwrap() {
            let key = key.as_str().unwrap();
            match ask(&mut redis, "TYPE", key).await.as_str().unwrap() {
                "string" => all["strings"][key] = ask(&mut redis, "GET", key).await,
                "set" => all["sets"][key] = ask(&mut redis, "SMEMBERS", key).await,
                _ => {
                    let words = ask(&mut redis, "HGETALL", key).await;
                    for pair in words.as_array().unwrap().chunks(2) {
                        all["hashes"][key][pair[0].as_str().unwrap()] = pair[1].clone();
                    }
                }
            }
            match ask(&mut redis, "PEXPIRETIME", key).await {
                deadline if deadline == -1 => {}
                deadline => all["deadlines"][key] = deadline,
            }
        }
        let local = region.server.local();
        let names = local.run(vec![Operation::Names(Collection::Accounts, None)]).await.unwrap();
        let [Answer::Entries(names, false)] = &names[..] else { panic!("{names:?}") };
        for (name, _) in names {
            let balance = local.run(vec![Operation::Balance(name.clone())]).await.unwrap();
            let [Answer::Balance(balance)] = &balance[..] else { panic!("{balance:?}") };
            all["accounts"][str::from_utf8(name).unwrap()] = balance.total.into();
        }
        all
    }
}

async fn ask(redis: &mut Redis, command: &str, key: &str) -> Json {
    let key: Vec<u8> = key.chars().map(|it| u8::try_from(it).unwrap()).collect();
    let mut request = BytesMut::new();
    encode_request(&mut request, &[command.as_bytes(), &key]);
    redis.0.stream.write_all(&request).await.unwrap();
    json_of(&redis.next().await.unwrap())
}

fn json_of(reply: &Value) -> Json {
    match reply {
        Value::Null => Json::Null,
        Value::Integer(number) => (*number).into(),
        Value::Simple(text) | Value::Bulk(text) => {
            text.iter().copied().map(char::from).collect::<String>().into()
        }
        Value::Array(items) => items.iter().map(json_of).collect(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_store_of_76200ece_opens_whole_and_goes_on() {
    let release = Release::unpack("76200ece");
    let [us, eu] = release.check().await;
    let commands = "INCR attempts:a0; PEXPIREAT longest:b0 1900000000000; HINCRBY again:a0 n 2";
    assert_eq!(Redis::of(&us).await.ask(commands).await, "2; 1; 3");
    let query = "GET attempts:a0; PEXPIRETIME attempts:a0; PEXPIRETIME longest:b0; HGET again:a0 n";
    Redis::of(&eu).await.await_replies(query, "2; 4102444800000; 1900000000000; 3").await;
}

#[tokio::test]
async fn a_store_of_cbb5205_opens_with_its_users_accounts_and_idempotency_keys() {
    let release = Release::unpack("cbb5205");
    let [us, eu] = release.check().await;
    let password = |user: &str| release.expected["passwords"][user].as_str().unwrap();
    let (app, former) = (password("app"), password("former"));
    let commands =
        format!("GET k; AUTH former {former}; AUTH app {app}; SET session:new v; GET hits:a1");
    assert_eq!(Redis::of(&us).await.ask(&commands).await, "NOAUTH; WRONGPASS; OK; OK; NOPERM");

    let client = eu.client(0).with_credentials(Signature::new("admin", password("admin")));
    let retry = pb::SpendRequest { account: "ann-a".into(), amount: 30 };
    assert_eq!(release.expected["retry"], json!(["ann-a", 30, "order-a"]));
    client.signed_stub().unwrap().spend(idempotent(retry, "order-a").unwrap()).await.unwrap();
    for (name, coins) in release.expected["merged"]["accounts"].as_object().unwrap() {
        let spend = async |amount| {
            let request = pb::SpendRequest { account: name.clone().into(), amount };
            let spent = client.signed_stub().unwrap().spend(request).await;
            spent.map(|it| it.into_inner().total).map_err(|it| it.code())
        };
        let coins = coins.as_u64().unwrap();
        eventually(TIMEOUT, "every coin is spent", async || spend(coins).await == Ok(0)).await;
        assert_eq!(spend(1).await, Err(tonic::Code::FailedPrecondition));
    }
}

#[tokio::test]
async fn a_store_of_a777df59_opens_with_its_generations_and_goes_on() {
    let release = Release::unpack("a777df59");
    let [us, eu] = release.check().await;
    let commands = "INCR blocked:a0; PEXPIREAT parts:a0 1900000000000; HINCRBY extended:a0 a 2";
    assert_eq!(Redis::of(&us).await.ask(commands).await, "102; 1; 4");
    let query = "GET blocked:a0; PEXPIRETIME parts:a0; SCARD parts:a0; HGET extended:a0 a";
    Redis::of(&eu).await.await_replies(query, "102; 1900000000000; 1; 4").await;
}
