//! Streams, bitmaps, `HyperLogLog` and geo where Redis is no reference: time, limits and costs.

use kv_core::limits::{HYPERLOGLOG_KEYS_MAX, STREAM_DELIVERY_ENTRIES_MAX, VALUE_BYTES_MAX};

use crate::server::Server;

const LAST_ID: &str = "18446744073709551615-18446744073709551615";

/// A stream `s` with the entries `1-0` to `1-(count - 1)`, and a group `g` that has read none.
fn stream(count: usize, value: &str) -> Server {
    let mut server = Server::default();
    server.expect("XGROUP CREATE s g 0 MKSTREAM => +OK");
    for _ in 0..count {
        server.call(&["XADD", "s", "1-*", "f", value]);
    }
    server
}

/// The number of entries that an `XREADGROUP` of one stream delivers.
fn delivered(server: &mut Server, request: &str) -> usize {
    let reply = server.text(request);
    let count = reply.split(' ').nth(3).and_then(|it| it.strip_prefix('*'));
    count.map_or(0, |it| it.parse().expect("a count"))
}

#[test]
fn generated_ids_follow_the_clock_and_never_decrease() {
    let mut server = Server::default();
    server.expect(
        "XADD s * f v => 1700000000000-0
         XADD s * f v => 1700000000000-1",
    );
    server.now_ms += 5;
    server.expect(&format!(
        "XADD s * f v => 1700000000005-0
         XADD s 1800000000000-18446744073709551615 f v => 1800000000000-18446744073709551615
         XADD s * f v => 1800000000001-0
         XADD s {LAST_ID} f v => {LAST_ID}
         XADD s * f v => -ERR The stream has exhausted the last possible ID, unable to add more items
         XREAD STREAMS s {LAST_ID} => *-1
         XTRIM s MAXLEN 0 => :6
         TYPE s => +stream"
    ));
}

#[test]
fn idle_entries_are_listed_from_among_recent_ones() {
    let mut server = stream(300, "v");
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g a STREAMS s >"), 300);
    server.expect(
        "XCLAIM s g b 0 1-1 1-200 1-299 IDLE 50 JUSTID => *3 1-1 1-200 1-299
         XPENDING s g IDLE 50 - + 9 => *3 *4 1-1 b :50 :1 *4 1-200 b :50 :1 *4 1-299 b :50 :1
         XPENDING s g IDLE 50 1-2 + 1 => *1 *4 1-200 b :50 :1
         XPENDING s g IDLE 50 1-2 1-199 9 => *0
         XPENDING s g IDLE 50 - + 9 a => *0",
    );
}

#[test]
fn an_idle_entry_moves_to_another_consumer() {
    let mut server = stream(2, "v");
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g a STREAMS s >"), 2);
    server.now_ms += 999;
    server.expect(
        "XREADGROUP GROUP g b STREAMS s > => *-1
         XPENDING s g IDLE 1000 - + 9 => *0
         XAUTOCLAIM s g b 1000 0 => *3 0-0 *0 *0
         XCLAIM s g b 1000 1-0 => *0",
    );
    server.now_ms += 1;
    server.expect(
        "XINFO CONSUMERS s g => *2 *8 name a pending :2 idle :1000 inactive :1000 \
            *8 name b pending :0 idle :1 inactive :-1
         XAUTOCLAIM s g b 1000 0 COUNT 1 => *3 1-1 *1 *2 1-0 *2 f v *0
         XPENDING s g - + 9 => *2 *4 1-0 b :0 :2 *4 1-1 a :1000 :1
         XGROUP CREATECONSUMER s g b => :0
         XINFO GROUPS s => *1 *12 name g consumers :2 pending :2 last-delivered-id 1-1 \
            entries-read :2 lag :0",
    );
}

#[test]
fn a_failed_read_of_several_streams_delivers_nothing() {
    stream(1, "v").expect(
        "XREADGROUP GROUP g a STREAMS s absent > > => -NOGROUP No such key 'absent' or consumer \
            group 'g' in XREADGROUP with GROUP option
         XPENDING s g => *4 :0 $-1 $-1 *-1
         XINFO CONSUMERS s g => *0",
    );
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    stream(1_000, "v").expect(
        "XTRIM s MAXLEN ~ 901 => :0
         XTRIM s MAXLEN ~ 750 => :200
         XTRIM s MAXLEN 770 => :30
         XTRIM s MINID ~ 1-399 => :70
         XTRIM s MAXLEN ~ 0 LIMIT 250 => :200
         XTRIM s MAXLEN ~ 0 => :500",
    );
    stream(9, &"v".repeat(5_000)).expect("XTRIM s MAXLEN ~ 2 => :7");
}

#[test]
fn large_entries_are_delivered_in_several_replies() {
    let mut server = stream(5, &"v".repeat(1_400_000));
    for expected in [2, 2, 1, 0] {
        let request = "XREADGROUP GROUP g a STREAMS s >";
        assert_eq!(delivered(&mut server, request), expected);
    }
}

#[test]
fn one_entry_of_a_large_stream_costs_a_logarithm() {
    /// Delivery changes five trees. A linear cost would be thousands of records.
    const TOUCHED_MAX: usize = 60;
    let mut server = stream(3 * STREAM_DELIVERY_ENTRIES_MAX + 9, &"v".repeat(50));
    for consumer in ["a", "b", "a"] {
        let request = format!("XREADGROUP GROUP g {consumer} STREAMS s >");
        assert_eq!(delivered(&mut server, &request), STREAM_DELIVERY_ENTRIES_MAX);
    }
    assert!(server.storage.records.0.len() > 20 * TOUCHED_MAX);
    let requests = "XADD s 1-* f v|XLEN s|XRANGE s 1-15000 + COUNT 2|XREVRANGE s 1-15000 - COUNT 2\
        |XREAD COUNT 1 STREAMS s 1-15000|XREADGROUP GROUP g a COUNT 1 STREAMS s >\
        |XREADGROUP GROUP g a COUNT 1 STREAMS s 1-5000|XACK s g 1-15000|XCLAIM s g a 0 1-15001\
        |XAUTOCLAIM s g b 0 1-25000 COUNT 1|XPENDING s g|XPENDING s g 1-15000 + 1 a|XDEL s 1-15002\
        |XINFO STREAM s|XINFO GROUPS s|XADD s MAXLEN 30000 1-* f v|XTRIM s MAXLEN 29999";
    for request in requests.split('|') {
        let reply = server.text(request);
        assert!(!reply.starts_with('-') && reply != ":0", "{request}: {reply}");
        let touched = server.storage.touched;
        assert!(touched <= TOUCHED_MAX, "{request} touched {touched}");
    }
    // A range is dropped by the roots of its subtrees, not page by page.
    server.expect("XTRIM s MAXLEN 20000 => :9999");
    assert!(server.storage.touched <= 2 * TOUCHED_MAX);
    server.expect(
        "XGROUP DELCONSUMER s g a => :20001
         XPENDING s g => *4 :9999 1-10000 1-25000 *1 *2 b 9999
         XGROUP DESTROY s g => :1
         XGROUP CREATE s g 0 => +OK
         XPENDING s g => *4 :0 $-1 $-1 *-1",
    );
}

#[test]
fn a_bitmap_grows_beyond_a_record() {
    const TOO_LARGE: &str = "-ERR bit offset is not an integer or out of range";
    let (end, last) = (VALUE_BYTES_MAX * 8, VALUE_BYTES_MAX * 8 - 1);
    let sources = ["b"; 33].join(" ");
    Server::default().expect(&format!(
        "SETBIT b 4294967296 1 => {TOO_LARGE}
         BITFIELD b SET u1 0 1 SET u2 4294967296 1 => {TOO_LARGE}
         EXISTS b => :0
         GETBIT b 4294967295 => :0
         SETBIT b {last} 1 => :0
         BITPOS b 1 => :133685759
         BITOP OR c {sources} => -ERR the padded sources of BITOP exceed 512 MiB; combine fewer at \
            a time
                  EXISTS c => :0
         SETBIT b {end} 1 => :0
         BITCOUNT b => :2"
    ));
}

#[test]
fn a_corrupt_hyperloglog_is_refused_and_kept() {
    const CORRUPT: &str = "-INVALIDOBJ Corrupted HLL object detected";
    let too_many = vec!["k"; HYPERLOGLOG_KEYS_MAX + 1].join(" ");
    Server::default().expect(&format!(
        "PFADD h a b c => :1
         APPEND h hello => :32
         PFCOUNT h => {CORRUPT}
         PFADD h d => {CORRUPT}
         PFMERGE other h => {CORRUPT}
         STRLEN h => :32
         EXISTS other => :0
         PFCOUNT {too_many} => -ERR a union is limited to 10,000 HyperLogLogs; merge fewer at a time"
    ));
}

#[test]
fn any_score_is_a_position_and_any_area_can_be_searched() {
    Server::default().expect(
        "ZADD g -inf low inf high => :2
         GEOPOS g high => *1 *2 180 85.0511287799999991
         GEOADD g 10 20 here -170 -20 antipode => :2
         GEODIST g here antipode km => 20020.7340
         GEOSEARCH g FROMMEMBER here BYRADIUS inf m ASC => *2 here antipode
         GEOSEARCH g FROMMEMBER here BYBOX 1e308 1e308 mi COUNT 9223372036854775807 => *2 here \
            antipode",
    );
}

#[test]
fn a_claiming_read_takes_the_longest_idle_entries_and_then_new_ones() {
    let mut server = stream(5, "v");
    server.expect(
        "XREADGROUP GROUP g a COUNT 1 CLAIM 0 STREAMS s > => *1 *2 s *1 *4 1-0 *2 f v :0 :0
         XCLAIM s g a 0 1-0 IDLE 100 JUSTID => *1 1-0
         XREADGROUP GROUP g a COUNT 1 STREAMS s > => *1 *2 s *1 *2 1-1 *2 f v
         XCLAIM s g a 0 1-1 IDLE 900 RETRYCOUNT 7 JUSTID => *1 1-1
         XREADGROUP GROUP g b CLAIM 100 COUNT 3 STREAMS s > => *1 *2 s *3 \
             *4 1-1 *2 f v :900 :7 *4 1-0 *2 f v :100 :1 *4 1-2 *2 f v :0 :0
         XPENDING s g - + 9 => *3 *4 1-0 b :0 :2 *4 1-1 b :0 :8 *4 1-2 b :0 :1
         XREADGROUP GROUP g b CLAIM 0 COUNT 1 STREAMS s 0 => *1 *2 s *1 *2 1-0 *2 f v
         XDEL s 1-0 1-3 1-4 => :3
         XREADGROUP GROUP g c CLAIM 1 STREAMS s > => *-1
         XREADGROUP GROUP g c CLAIM 0 NOACK COUNT 1 STREAMS s > => *1 *2 s *1 *4 1-1 *2 f v :0 :8
         XPENDING s g - + 9 c => *1 *4 1-1 c :0 :9
         XREADGROUP GROUP g c CLAIM -1 STREAMS s > => -ERR min-idle-time must be a positive integer",
    );
}

#[test]
fn claimed_and_new_entries_share_the_limits_of_one_delivery() {
    let mut server = stream(4, &"v".repeat(1 << 20));
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g a COUNT 1 STREAMS s >"), 1);
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g b CLAIM 0 STREAMS s >"), 2);
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g a COUNT 1 STREAMS s >"), 1);
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g b CLAIM 0 STREAMS s >"), 2);
    assert_eq!(delivered(&mut server, "XREADGROUP GROUP g a STREAMS s >"), 1);
}

/// The centroid of such a polygon is near a pole, or on the far side of the world.
#[test]
fn a_polygon_that_spans_much_of_the_world_finds_all_its_members() {
    let mut server = Server::default();
    server.expect(
        "GEOADD places -170 84.5 a 0 84.5 b 170 84.5 c -100 0 d 100 0 e => :5
         GEOSEARCHSTORE found places BYPOLYGON 4 -180 84 180 84 180 85 -180 85 => :3
         GEOSEARCHSTORE found places BYPOLYGON 5 -175 84 0 84 175 84 175 85 -175 85 => :3
         GEOSEARCHSTORE found places BYPOLYGON 4 -180 -1 180 -1 180 1 -180 1 => :2
         GEOSEARCHSTORE found places BYPOLYGON 4 -179 -85 179 -85 179 85 -179 85 => :5",
    );
}
