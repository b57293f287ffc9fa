//! A backup round-trips, and any corruption is detected and located.

#![expect(clippy::unwrap_used, reason = "a test may stop at the first surprise")]
#![expect(clippy::cast_possible_truncation, reason = "any bytes will do")]

mod archive;
mod replay;

use std::io::{Read as _, Write as _};

use backup::{About, BackupError, Contents, Reader, Writer};
use bytes::BytesMut;
use engine::{Engine as _, MemoryEngine};
use kv_core::layout::take_record;
use kv_core::{Batch, begin_payload};
use stdx::{LogIndex, Prng, Term};

fn about() -> About {
    About {
        cluster: "0123456789abcdef".to_owned(),
        node: 2,
        made_ms: 1_766_000_000_000,
        release: "1.2".to_owned(),
    }
}

/// The snapshot of an engine with `keys` keys.
fn snapshot(keys: usize, value: impl Fn(usize) -> Vec<u8>) -> Vec<u8> {
    let engine = MemoryEngine::new();
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 5_000);
    let mut batch = Batch::new();
    for key in 0..keys {
        batch.put(format!("key:{key}").as_bytes(), &value(key));
    }
    payload.extend_from_slice(batch.bytes());
    engine.apply(LogIndex::new(1), Term::new(1), &payload, None).unwrap();
    let mut bytes = Vec::new();
    engine.snapshot().unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

fn write(snapshot: &[u8]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), &about()).unwrap();
    for piece in snapshot.chunks(100_000) {
        writer.write_all(piece).unwrap();
    }
    let (file, bytes) = writer.finish().unwrap();
    assert_eq!(file.len() as u64, bytes);
    file
}

/// Reads a whole backup and returns the number of records.
fn read(file: &[u8]) -> Result<u64, BackupError> {
    let mut contents = Contents::open(file)?;
    let mut count = 0;
    while let Some(mut records) = contents.next()? {
        while take_record(&mut records).is_some() {
            count += 1;
        }
    }
    assert_eq!(contents.count(), count);
    assert_eq!(contents.file_bytes(), file.len() as u64);
    Ok(count)
}

#[test]
fn a_backup_holds_the_snapshot_as_it_was() {
    let mut prng = Prng::from_seed(1);
    let random: Vec<u8> = (0..3_000).map(|_| prng.below(256) as u8).collect();
    let compressible = snapshot(2_000, |key| vec![key as u8; 2_000]);
    let incompressible = snapshot(2_000, |key| {
        let mut value = random.clone();
        value.rotate_left(key);
        value.truncate(1_500);
        value
    });
    for snapshot in [compressible, incompressible, snapshot(0, |_| Vec::new())] {
        let file = write(&snapshot);
        let mut reader = Reader::open(&file[..]).unwrap();
        assert_eq!(*reader.about(), about());
        let mut found = Vec::new();
        reader.read_to_end(&mut found).unwrap();
        assert!(found == snapshot, "other bytes");
        read(&file).unwrap();
    }
}

#[test]
fn every_flipped_bit_and_every_cut_is_found() {
    let file = write(&snapshot(20, |key| vec![7; key]));
    assert_eq!(read(&file).unwrap(), 20);
    for at in 0..file.len() {
        for bit in 0..8 {
            let mut damaged = file.clone();
            damaged[at] ^= 1 << bit;
            let error = read(&damaged).unwrap_err();
            match error {
                BackupError::Foreign | BackupError::Newer { .. } => assert!(at < 17, "{at}"),
                BackupError::Damaged { at: found, .. } => assert!(found <= at as u64, "{at}"),
                BackupError::Cut { at: found } => assert_eq!(found, file.len() as u64),
                BackupError::Read { .. } => panic!("memory can be read"),
            }
        }
        let error = read(&file[..at]).unwrap_err();
        match error {
            BackupError::Foreign => assert!(at < 15),
            BackupError::Cut { at: found } => assert_eq!(found, at as u64),
            other => panic!("cut at {at}: {other}"),
        }
    }
    let longer = [&file[..], b"x"].concat();
    let error = read(&longer).unwrap_err().to_string();
    assert!(error.contains("trailing data after the end block"), "{error}");
}

/// Corruption is also located in a backup of several blocks, whose order is checked too.
#[test]
fn damage_in_a_large_backup_is_named_to_the_block() {
    let mut prng = Prng::from_seed(2);
    let file = write(&snapshot(6_000, |key| {
        let byte = (key % 251) as u8;
        (0..700_u16).map(|at| byte.wrapping_mul(at as u8) ^ 0x5a).collect()
    }));
    for _ in 0..60 {
        let at = prng.index(file.len());
        let mut damaged = file.clone();
        damaged[at] ^= 1 << prng.below(8);
        match read(&damaged).unwrap_err() {
            BackupError::Damaged { at: found, .. } => {
                assert!(found <= at as u64 && at as u64 <= found + (1 << 20) + 16);
            }
            BackupError::Cut { .. } | BackupError::Foreign | BackupError::Newer { .. } => {}
            BackupError::Read { .. } => panic!("memory can be read"),
        }
    }
}

#[test]
fn other_files_and_newer_backups_are_told_apart() {
    let error = |file: &[u8]| read(file).unwrap_err().to_string();
    for file in [&b""[..], b"PK\x03\x04", b"kontiki", b"REDIS0011\xfa\x09redis-ver"] {
        assert!(error(file).contains("this is not a backup"));
    }
    let newer = error(b"kontiki backup 7\nwhatever");
    assert!(newer.contains("format 7") && newer.contains("use a newer one"), "{newer}");
    assert!(error(b"kontiki backup x\n").contains("damaged at byte 0"));
}
