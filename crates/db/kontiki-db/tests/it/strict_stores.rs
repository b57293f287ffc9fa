//! Backups and the archive in stores that are as strict as the real ones: Object Lock, stores that
//! know no checksums, and keys that are rotated.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use stdx::Prng;
use testkit::{DEADLINE, eventually};

use crate::cluster::{Cluster, Environment, connect};
use crate::stores::{KEY, Latency, Request, Store};

const ARCHIVE: &str = "s3://data/archive";
const ARCHIVING: &str = "--archive s3://data/archive --archive-interval 100ms";
const INVALID: &str = "400 Bad Request";
const CHECKSUM_REQUIRED: &str = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put \
                                 Object requests with Object Lock parameters";

/// A bucket with a default retention period. Every object and part needs a correct checksum, and a
/// multipart upload must announce the algorithm and list the checksums of its parts.
fn locked_store() -> Store {
    let announced = Mutex::new(BTreeSet::new());
    Store::start_with(Latency::None, move |request| {
        let header = |name: &str| request.headers.get(name).map(String::as_str);
        let (checksum, mut announced) =
            (header("x-amz-checksum-sha256"), announced.lock().unwrap());
        let has_upload = request.query.contains("uploadId=");
        let count = |tag| String::from_utf8_lossy(&request.body).matches(tag).count();
        request.refusal = match request.method.as_str() {
            "POST" if header("x-amz-checksum-algorithm") == Some("SHA256") => {
                announced.insert(request.path.clone());
                None
            }
            "POST" if has_upload && count("<Part>") != count("<ChecksumSHA256>") => {
                Some((INVALID, "InvalidRequest", "The request must include the part checksums."))
            }
            "PUT" if checksum.is_none() => Some((INVALID, "InvalidRequest", CHECKSUM_REQUIRED)),
            "PUT" if checksum != Some(&STANDARD.encode(Sha256::digest(&request.body))) => {
                Some((INVALID, "BadDigest", "The SHA256 did not match the calculated checksum."))
            }
            "PUT" if has_upload && !announced.contains(&request.path) => {
                Some((INVALID, "InvalidRequest", "Checksum Type mismatch occurred."))
            }
            _ => None,
        };
        true
    })
}

/// Writes more than one part of an upload, which does not compress.
fn fill(cluster: &Cluster) {
    let mut value = vec![0; 9 << 20];
    Prng::from_seed(1).fill(&mut value);
    let mut connection = connect(cluster.port, DEADLINE).unwrap();
    redis::cmd("SET").arg("large").arg(value).exec(&mut connection).unwrap();
}

/// Backs up with one request and in parts, and restores the second backup.
fn backs_up_and_restores(cluster: &Cluster, store: &Store) {
    cluster.ask::<()>("SET small 1");
    cluster.run("backup s3://data/small").unwrap();
    fill(cluster);
    cluster.run("backup s3://data/large").unwrap();
    assert!(store.get("data/large").unwrap().len() > 9 << 20);
    cluster.ask::<()>("FLUSHALL");
    cluster.run("restore s3://data/large").unwrap();
    assert_eq!(cluster.ask::<usize>("STRLEN large"), 9 << 20);
}

#[test]
fn a_bucket_with_object_lock_takes_the_archive_and_backups() {
    let store = locked_store();
    let mut cluster = Cluster::start(1, ARCHIVING, store.environment());
    cluster.ask::<()>("SET archived 1");
    cluster.until_archived(ARCHIVE, cluster.now());
    cluster.flags.clear();
    cluster.restart(0);

    let mut command = cluster.command("backup s3://data/refused");
    command.env("KONTIKI_ENDPOINT", format!("127.0.0.1:{}", cluster.port + 1));
    cluster.leader();
    let refused =
        command.env("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required").output().unwrap();
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && error.contains(CHECKSUM_REQUIRED), "{error}");
    backs_up_and_restores(&cluster, &store);
}

#[test]
fn a_store_that_knows_no_checksums_gets_none() {
    let store = Store::start_with(Latency::None, |request| {
        let has_checksum = request.headers.keys().any(|it| it.starts_with("x-amz-checksum-"));
        let is_upload = request.method == "PUT" || request.query.starts_with("uploads");
        let message = "Unsupported header 'x-amz-checksum-sha256' received for this API call.";
        request.refusal =
            (has_checksum && is_upload).then_some((INVALID, "InvalidArgument", message));
        true
    });
    backs_up_and_restores(&Cluster::start(1, "", store.environment()), &store);
}

/// The one key that a store accepts, with its session token.
type Accepted = Arc<Mutex<(&'static str, Option<&'static str>)>>;

fn store_with_one_key() -> (Store, Accepted) {
    let accepted = Arc::new(Mutex::new(("first", Some("1"))));
    let seen = Arc::clone(&accepted);
    let store = Store::start_with(Latency::None, move |request: &mut Request| {
        let (key, token) = *seen.lock().unwrap();
        let has_token = request.headers.get("x-amz-security-token").map(String::as_str) == token;
        let signature = request.headers.entry("authorization".to_owned()).or_default();
        if has_token && signature.contains(&format!("Credential={key}/")) {
            *signature = signature.replacen(key, KEY, 1);
        } else {
            request.refusal = Some(("403 Forbidden", "InvalidAccessKeyId", "It does not exist."));
        }
        true
    });
    (store, accepted)
}

/// A store's environment with further variables. A client without keys would ask only that store.
fn environment(store: &Store, variables: &[(&'static str, &str)]) -> Environment {
    let further = variables.iter().map(|(name, value)| (*name, (*value).to_owned()));
    let metadata = ("AWS_METADATA_ENDPOINT", store.url());
    store.environment().into_iter().chain(further).chain([metadata]).collect()
}

/// Writes a key, and waits until the node has archived it with the key that is now accepted.
fn archives(cluster: &Cluster, store: &Store, key: &str) {
    cluster.ask::<()>(&format!("SET {key} 1"));
    let before = store.requests();
    // No other client runs meanwhile, and refused requests are not counted.
    eventually("the node's requests", || store.requests() > before + 3);
}

#[test]
fn the_archive_follows_keys_that_are_rotated_in_the_credentials_file() {
    let (store, accepted) = store_with_one_key();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("credentials");
    let write = |key: &str, token: &str| {
        let keys = format!("aws_access_key_id = {key}\naws_secret_access_key = s");
        fs::write(&path, format!("[default]\n{keys}\naws_session_token = {token}\n")).unwrap();
    };
    write("first", "1");
    let variables = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap()),
        ("AWS_CONFIG_FILE", "/dev/null"),
    ];
    let cluster = Cluster::start(1, ARCHIVING, environment(&store, &variables));
    cluster.until_archived(ARCHIVE, cluster.now());
    // A tool that rewrites the file in place leaves it empty for a moment.
    fs::write(&path, "").unwrap();
    archives(&cluster, &store, "between");
    write("second", "2");
    *accepted.lock().unwrap() = ("second", Some("2"));
    cluster.ask::<()>("SET rotated 1");
    let time = cluster.now();
    cluster.until_archived(ARCHIVE, time);
    cluster.rewind(ARCHIVE, time);
    assert_eq!(cluster.ask::<usize>("EXISTS between rotated"), 2);
}

/// Updates a mounted Secret as the kubelet does: in a new directory, to which one link is moved.
fn mount(dir: &Path, version: &str, variables: &[(&str, &str)]) {
    fs::create_dir(dir.join(version)).unwrap();
    for (name, value) in variables {
        fs::write(dir.join(version).join(name), value).unwrap();
    }
    symlink(version, dir.join("..data_tmp")).unwrap();
    fs::rename(dir.join("..data_tmp"), dir.join("..data")).unwrap();
}

#[test]
fn the_archive_follows_a_mounted_secret_whose_first_values_are_in_the_environment() {
    let (store, accepted) = store_with_one_key();
    let dir = tempfile::tempdir().unwrap();
    let (key, secret) = ("AWS_ACCESS_KEY_ID", ("AWS_SECRET_ACCESS_KEY", "s"));
    mount(dir.path(), "..1", &[(key, "first"), secret, ("AWS_SESSION_TOKEN", "1")]);
    let variables = [(key, "first"), ("OBJECT_STORE_ENV_DIR", dir.path().to_str().unwrap())];
    let cluster = Cluster::start(1, ARCHIVING, environment(&store, &variables));
    cluster.until_archived(ARCHIVE, cluster.now());
    mount(dir.path(), "..2", &[(key, "second\n"), secret]);
    *accepted.lock().unwrap() = ("second", None);
    cluster.ask::<()>("SET rotated 1");
    let time = cluster.now();
    cluster.until_archived(ARCHIVE, time);
    cluster.rewind(ARCHIVE, time);
    assert_eq!(cluster.ask::<i32>("GET rotated"), 1);
}
