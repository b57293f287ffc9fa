//! Patterns and hash slots are those of a real `redis-server`.

use kv_core::{glob_match, hash_slot};
use resp::Value;
use stdx::Prng;
use testkit::Client;

/// A running server and a connection to it.
struct Redis {
    _server: testkit::Redis,
    client: Client,
}

impl Redis {
    /// Returns `None` if `redis-server` is not installed.
    fn start(options: &[&str]) -> Option<Self> {
        let server = testkit::Redis::start_with(options)?;
        Some(Self { client: Client::connect(server.address()), _server: server })
    }

    fn call(&mut self, arguments: &[&[u8]]) -> Value {
        self.client.call_bytes(arguments)
    }
}

#[test]
fn patterns_match_the_keys_that_they_match_in_redis() {
    const ALPHABET: &[u8] = b"ab-*?[]^\\c";
    let Some(mut redis) = Redis::start(&[]) else {
        return;
    };
    let mut prng = Prng::from_seed(77);
    let mut draw = |length: usize| -> Vec<u8> {
        (0..prng.index(length) + 1).map(|_| *prng.choose(ALPHABET).unwrap()).collect()
    };
    let mut keys: Vec<_> = (0..300).map(|_| draw(5)).collect();
    keys.sort();
    keys.dedup();
    for key in &keys {
        redis.call(&[b"SET", key, b""]);
    }
    for _ in 0..3_000 {
        let pattern = draw(7);
        let Value::Array(found) = redis.call(&[b"KEYS", &pattern]) else { panic!("KEYS") };
        let mut expected: Vec<_> = found
            .into_iter()
            .map(|key| match key {
                Value::Bulk(key) => key.to_vec(),
                other => panic!("a key: {other:?}"),
            })
            .collect();
        expected.sort();
        let matching = keys.iter().filter(|key| glob_match(&pattern, key));
        let actual: Vec<_> = matching.cloned().collect();
        assert_eq!(actual, expected, "{}", String::from_utf8_lossy(&pattern));
    }
}

#[test]
fn keys_have_the_slots_that_redis_gives_them() {
    // Only a server in cluster mode answers `CLUSTER KEYSLOT`.
    let bus = testkit::free_ports(1).to_string();
    let options = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let Some(mut redis) = Redis::start(&options) else {
        return;
    };
    let mut prng = Prng::from_seed(78);
    for _ in 0..500 {
        let length = prng.index(40);
        let key: Vec<u8> = (0..length).map(|_| *prng.choose(b"ab{}c12").unwrap()).collect();
        let expected = redis.call(&[b"CLUSTER", b"KEYSLOT", &key]);
        assert_eq!(Value::Integer(hash_slot(&key).into()), expected, "{key:?}");
    }
}
