//! The names of tasks and attempts, in messages and files.

use mapreduce_core::{Digest, Epoch, Stage, Tally, TaskId, WorkerId};
use serde::Deserialize as _;
use serde::de::IntoDeserializer as _;
use serde::de::value::{Error, StrDeserializer};

#[test]
fn names_are_short() {
    assert_eq!(Epoch(3).to_string(), "e3");
    assert_eq!(WorkerId(255).to_string(), "wff");
    assert_eq!(TaskId::map(7).to_string(), "m7");
    assert_eq!(TaskId::reduce(0).to_string(), "r0");
    assert_eq!(Stage::Map.to_string(), "map");
    assert_eq!(Stage::Reduce.to_string(), "reduce");
}

#[test]
fn digests_are_read_as_they_are_written() {
    let read = |text: &str| {
        let text: StrDeserializer<'_, Error> = text.into_deserializer();
        Digest::deserialize(text)
    };
    let digest = Digest(u128::MAX - 5);
    assert_eq!(read(&digest.to_string()), Ok(digest));
    assert!(read("no digest").is_err());
}

#[test]
fn tallies_are_compared_by_their_records_and_not_by_their_bytes() {
    let one = Tally { records: 2, bytes: 10, digest: Digest(u128::MAX) };
    assert!(one.same_records(&Tally { bytes: 11, ..one }));
    assert!(!one.same_records(&Tally { records: 3, ..one }));
    assert!(!one.same_records(&Tally { digest: Digest(0), ..one }));
    let both = Tally { records: 4, bytes: 20, digest: Digest(u128::MAX - 1) };
    assert_eq!(one.plus(one), both);
}
