//! Samples for the target `rdb`.

macro_rules! fixtures {
    ($($name:literal)*) => {
        [$(include_bytes!(concat!("../../../db/rdb/tests/fixtures/", $name)).as_slice()),*]
    };
}

/// Dumps of real servers, with their checksums disabled, and payloads in the target's form.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let dumps = fixtures!("redis-5.0.rdb" "redis-7.2.rdb" "redis-8.8.rdb" "valkey-9.1.rdb");
    let dumps = dumps.map(|it| [&it[..it.len() - 8], &[0; 8]].concat());
    let payloads: [&[u8]; 4] = [
        b"\x09\x00\xc3\x05\x0a\x00a\xe0\x00\x00",
        b"\x09\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0",
        b"\x0b\x10\x0c\x0c\0\0\0\x02\0\x81f\x02\x07\x01\xff",
        b"\x0a\xf5\x04code",
    ];
    let payloads = payloads.map(<[u8]>::to_vec);
    dumps.into_iter().chain(payloads).collect()
}
