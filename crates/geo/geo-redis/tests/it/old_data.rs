//! Generation zero keeps its meaning. No command creates it, so these tests write its registers.

use bytes::Bytes;
use geo_core::{EXPIRY_PREFIX, HASH_PREFIX, Key, RENEWAL_PREFIX, Space, Time, prefixed_name};

use crate::region::{Region, START_MS, heal};

impl Region {
    /// Writes the registers of commands in generation zero. `RENEW` hides all that a key has, and
    /// `INCRBY` replaces the region's running total.
    pub(crate) fn write_old(&mut self, ms: u64, commands: &str) {
        let writer = self.replica.writer().to_be_bytes();
        for command in commands.split(';') {
            let words: Vec<_> = command.split_whitespace().collect();
            let (key, number) = (words[1].as_bytes(), || words[2].parse::<u64>().unwrap());
            let name = |prefix: &[u8], rest: &[u8]| prefixed_name(prefix, key, rest).to_vec();
            let registers = match words[0] {
                "SET" => vec![(Space::Value, key.to_vec(), words[2].as_bytes().to_vec())],
                "INCRBY" => {
                    let part = [&writer[..], &START_MS.to_be_bytes(), b"r"].concat();
                    vec![(Space::Count, name(b"", &part), number().to_le_bytes().to_vec())]
                }
                "SADD" => {
                    let members = words[2..].iter();
                    members.map(|it| (Space::Member, name(b"", it.as_bytes()), vec![])).collect()
                }
                "HSET" => {
                    let field = prefixed_name(b"", words[2].as_bytes(), b"");
                    vec![(Space::Wish, name(HASH_PREFIX, &field), words[3].as_bytes().to_vec())]
                }
                "PEXPIRE" => {
                    let deadline = (START_MS + ms + number()).to_le_bytes().to_vec();
                    vec![(Space::Wish, [EXPIRY_PREFIX, key].concat(), deadline)]
                }
                "RENEW" => {
                    let hidden = self.replica.clear().raw().to_le_bytes().repeat(2);
                    let record = (Space::Wish, name(RENEWAL_PREFIX, &writer), hidden);
                    vec![record, (Space::Wish, name(RENEWAL_PREFIX, b""), vec![])]
                }
                other => panic!("{other}"),
            };
            for (space, name, value) in registers {
                let (key, value) = (Key { space, name: name.into() }, Bytes::from(value));
                let change = self.replica.write(START_MS + ms, key, Some(value), Time::ZERO);
                self.replica.commit(change.clone());
                self.log.push(change);
            }
        }
    }
}

#[test]
fn a_renewal_hides_no_concurrent_write() {
    for (before, at_eu, at_us, query, expected) in [
        ("SET k old", "SET k new", "SADD k a", "GET k; DBSIZE", "new; 1"),
        ("SET k 7", "SET k 10", "INCRBY k 1", "GET k; TTL k", "11; -1"),
        ("SET k 7", "SET k 10; PEXPIRE k 9000", "INCRBY k 1", "GET k; TTL k", "11; 9"),
        ("SADD k a b", "RENEW k; SADD k a", "SADD k c", "SMEMBERS k", "[a c]"),
    ] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.write_old(0, &format!("{before}; PEXPIRE k 5"));
        heal(&mut [&mut eu, &mut us]);
        eu.write_old(10, at_eu);
        us.write_old(20, &format!("RENEW k; {at_us}"));
        for horizon_ms in [0, 12, 25] {
            eu.reclaim(30, horizon_ms);
            heal(&mut [&mut eu, &mut us]);
            assert_eq!([eu.run(30, query), us.run(30, query)], [expected; 2], "{at_eu}");
        }
    }
}

#[test]
fn removing_from_an_expired_key_keeps_what_another_region_has_extended() {
    for (create, query, expected) in [
        ("SADD k a b", "SMEMBERS k", "[b]"),
        ("SET k v", "GET k", "v"),
        ("INCRBY k 7", "GET k", "7"),
    ] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.write_old(0, &format!("{create}; PEXPIRE k 5"));
        heal(&mut [&mut eu, &mut us]);
        us.run(3, "EXPIRE k 900");
        assert_eq!(eu.run(10, "SREM k a; EXISTS k"), "0; 0");
        heal(&mut [&mut eu, &mut us]);
        assert_eq!([eu.run(20, query), us.run(20, query)], [expected; 2]);
    }
}

#[test]
fn a_set_of_several_steps_is_reclaimed_whole_also_if_it_was_renewed() {
    let members: Vec<String> = (0..10_000).map(|it| it.to_string()).collect();
    for (then, left) in [("SADD k expired", 0), ("RENEW k; SADD k new", 1)] {
        let mut eu = Region::new(0);
        eu.write_old(0, &format!("SADD k {}; PEXPIRE k 5", members.join(" ")));
        eu.write_old(10, then);
        eu.reclaim(2_000, 1_500);
        assert_eq!(eu.live_registers(), left, "{then}");
        assert_eq!(eu.run(2_000, "SCARD k"), left.to_string());
    }
}
