//! The content of the dumps that `fixtures/make.sh` made.

use rdb::{Element, Event, Id, StreamState, Writer, read_file, read_payload};

use crate::{FIXTURES, describe, lines};

const COMMON: &str = r"0/binary =\x00\xff\r\n
    0/compressed =ab*20000
    0/empty =
    0/expiring@4102444800123 =v
    0/hash:large {a=xx*70} {b=2}
    0/hash:small {2=b} {a=1}
    0/int16 =300
    0/int32 =-70000
    0/int8 =-7
    0/set:int16 {-1} {2}
    0/set:int32 {-1} {70000}
    0/set:int64 {-1} {5000000000}
    0/set:large {a} {xx*70}
    0/set:small {1} {a}
    0/stream:empty last:0-0 group:g:0-0
    0/zset:large {a:1.5e300} {xx*70:-2.0}
    0/zset:small {4:3.0} {a:-inf} {b:0.1} {d:inf}
    3/other =v
    4/template:large {a=xx*70} {b=2}
    4/template:small {a=1} {b=2}";

const LIST: &str = "0/list:small [0] [12] [13] [127] [128] [-1] [-4096] [4096] [-32769] [8388607] \
    [8388608] [-2147483649] [9223372036854775807] [] [xx*70] [ab*20000] [end]";

const STREAM: &str = "0/stream 1-5(f,1,g,2) 2-0(f,3,g,xx*70) 4-0(h,6,i,7) last:5-0 group:idle:1-5 \
    group:workers:3-0 consumer:one pending:1-5@1000x1 pending:3-0@1000x1 consumer:two \
    pending:2-0@2000x7";

fn expected(server: &str) -> Vec<String> {
    let mut lines: Vec<_> = COMMON.lines().map(str::trim).chain([LIST, STREAM]).collect();
    if server >= "redis-7" {
        lines.push("library #!lua name=lib");
    }
    if server >= "redis-7.4" {
        lines.push("0/expiry:small {a=1@4102444800001} {b=2}");
        lines.push("0/expiry:large {a=xx*70@4102444800001} {b=2@4102444900002} {c=3}");
    }
    if server.starts_with("redis-8") {
        lines.push("3/array lost: a value of the type array");
        lines.push("3/released 1-1(f,v) last:1-1 group:g:1-1 consumer:c consumer: pending:1-1@0x1");
        lines.push("skipped the deduplication state of XADD IDMP");
    } else {
        lines.push("3/released 1-1(f,v) last:1-1 group:g:1-1 consumer:c pending:1-1@0x1");
    }
    let large: String = (1..=130).map(|it| format!(" [item-{it}]")).collect();
    let mut lines: Vec<_> = lines.into_iter().map(str::to_owned).collect();
    lines.push(format!("0/list:large{large}"));
    lines.sort();
    lines
}

#[test]
fn every_server_s_dump_has_the_same_data() {
    for (server, bytes) in FIXTURES {
        let mut found = lines(bytes, 1 << 20).unwrap();
        // Its id is the time at which the dump was made.
        found.retain(|it| !(it.starts_with("3/deduplicated ") && it.contains("(f,v) last:")));
        assert_eq!(found.join("\n"), expected(server).join("\n"), "{server}");
    }
}

#[test]
fn a_stream_has_the_counters_that_its_server_keeps() {
    for (server, mut bytes) in FIXTURES.iter().copied() {
        let mut states = Vec::new();
        let read = read_file(&mut bytes, 1 << 20, &mut |event| {
            if let Event::Element(Element::Stream(state)) = event {
                states.push(state);
            }
            true
        });
        read.unwrap();
        let has_counters = server >= "redis-7";
        let expected = StreamState {
            last_id: Id(5, 0),
            deleted_id_max: if has_counters { Id(5, 0) } else { Id(0, 0) },
            entries_added: if has_counters { 5 } else { 3 },
        };
        assert!(states.contains(&expected), "{server}: {states:?}");
    }
}

#[test]
fn a_value_above_the_limit_is_named_and_the_rest_is_read() {
    for (server, bytes) in FIXTURES {
        let (all, limited) = (lines(bytes, 1 << 20).unwrap(), lines(bytes, 10_000).unwrap());
        let changed: Vec<_> = limited.iter().filter(|it| !all.contains(it)).collect();
        assert_eq!((limited.len(), changed.len()), (all.len(), 2), "{server}: {changed:?}");
        assert!(changed[0].starts_with("0/compressed lost: a string of 20000 bytes"));
        assert!(changed[1].starts_with("0/list:small lost: a string of 200"));
    }
}

#[test]
fn every_value_survives_the_writer_whole_and_in_chunks() {
    for (_, bytes) in FIXTURES {
        rdb::fuzz::dump(bytes);
        let mut writer = Writer::default();
        let read = read_file(&mut &**bytes, 1 << 20, &mut |event| {
            match event {
                Event::Key { .. } => writer = Writer::default(),
                Event::Element(element) => {
                    writer.push(element);
                    let mut chunk = Vec::new();
                    let read = read_payload(&writer.take().unwrap(), 1 << 20, &mut |event| {
                        if let Event::Element(element) = event {
                            chunk.push(describe(element));
                        }
                        true
                    });
                    read.unwrap();
                    assert!(chunk.contains(&describe(element)), "{chunk:?}");
                    // A stream's chunk repeats its state, and the last group and consumer.
                    assert!(chunk.len() <= 5, "{chunk:?}");
                }
                _ => {}
            }
            true
        });
        read.unwrap();
    }
}
