//! Data directories written by released versions open with all their data.
//!
//! `tests/released/COMMIT` holds what the binary of that commit left behind: `up` three nodes that
//! were stopped gracefully, and `text` one node with `--log-format text` that was killed. The files
//! are archives of `tar --sparse`; spare log segments are left out. [`check`] describes their
//! contents.

use std::fs::File;
use std::path::{Path, PathBuf};

use redis::Value;

use crate::cluster::{Cluster, free_ports};
use crate::up::Up;

/// Keys of each kind.
const COUNT: u8 = 60;

/// The start of the year 2100.
const EXPIRES_AT: i64 = 4_102_444_800;

fn unpack(name: &str, directory: &Path) {
    let released = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let file = File::open(released.join(name)).unwrap();
    let plain = zstd::Decoder::new(file).unwrap();
    tar::Archive::new(plain).unpack(directory).unwrap();
}

/// Reads everything that the archives' writer stored.
fn check(connection: &mut redis::Connection) {
    let mut ask = |command: &str, key: &str| -> Value {
        redis::cmd(command).arg(key).query(connection).unwrap()
    };
    let text = |text: &str| Value::BulkString(text.as_bytes().to_vec());
    for n in 0..COUNT {
        let expected = [
            ("string", text(&format!("value {n}"))),
            ("binary", Value::BulkString(vec![0, 255, b'\r', b'\n', n])),
            ("expires", text("until 2100")),
            ("gone", Value::Nil),
            ("appended", text(&format!("ab{n}"))),
            ("counter", text(&(i32::from(n) - 1).to_string())),
            ("float", text(&format!("{n}.5"))),
            ("deleted", Value::Nil),
            ("one", text("1")),
            ("other", text("2")),
            ("many", text("m")),
            ("more", text("n")),
        ];
        for (kind, value) in expected {
            let key = format!("{kind}:{n}");
            assert_eq!(ask("GET", &key), value, "{key}");
        }
        let expires = ask("EXPIRETIME", &format!("expires:{n}"));
        assert_eq!(expires, Value::Int(EXPIRES_AT));
    }
    let size: u64 = redis::cmd("DBSIZE").query(connection).unwrap();
    assert_eq!(size, 10 * u64::from(COUNT));
}

/// Writes everything once more.
fn change(connection: &mut redis::Connection) {
    for n in 0..COUNT {
        let key = format!("counter:{n}");
        let count: i32 = redis::cmd("INCR").arg(&key).query(connection).unwrap();
        assert_eq!(count, i32::from(n));
        let _: i32 = redis::cmd("DECR").arg(&key).query(connection).unwrap();
    }
}

#[test]
fn a_cluster_of_fc7205b_opens_whole_and_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    unpack("fc7205b/up.tar.zst", &directory.path().join("data"));
    // The second start reads what this version wrote.
    for _ in 0..2 {
        let up = Up::start(directory.path(), free_ports(9), "3");
        for node in 0..3 {
            check(&mut up.redis(node));
        }
        change(&mut up.redis(0));
        up.stop();
    }
}

#[test]
fn a_text_log_of_fc7205b_opens_whole_and_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    unpack("fc7205b/text.tar.zst", &directory.path().join("node-1"));
    for _ in 0..2 {
        let cluster = Cluster::start_with(directory.path(), 1, &["--log-format=text"]);
        let client = redis::Client::open(cluster.resp_url(0)).unwrap();
        let mut connection = client.get_connection().unwrap();
        check(&mut connection);
        change(&mut connection);
        cluster.stop();
    }
}
