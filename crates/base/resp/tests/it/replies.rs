//! Replies in both versions, and reading them back.

use bytes::{Bytes, BytesMut};
use resp::{Encoder, Protocol, Value, ValueDecoder, ValueError};

fn write(protocol: Protocol, body: impl Fn(&mut Encoder<'_>)) -> String {
    let mut out = BytesMut::new();
    body(&mut Encoder::new(&mut out, protocol));
    out.escape_ascii().to_string()
}

fn check(body: impl Fn(&mut Encoder<'_>), resp2: &str, resp3: &str) {
    assert_eq!(write(Protocol::Resp2, &body), resp2);
    assert_eq!(write(Protocol::Resp3, &body), resp3);
}

#[test]
fn both_versions_are_written_as_redis_does() {
    check(
        |e| {
            e.ok();
        },
        r"+OK\r\n",
        r"+OK\r\n",
    );
    check(|e| e.error("ERR a\r\nb"), r"-ERR a  b\r\n", r"-ERR a  b\r\n");
    check(|e| e.integer(i64::MIN), r":-9223372036854775808\r\n", r":-9223372036854775808\r\n");
    check(|e| e.integer(0), r":0\r\n", r":0\r\n");
    check(|e| e.count(0), r":0\r\n", r":0\r\n");
    check(|e| e.simple("a b"), r"+a b\r\n", r"+a b\r\n");
    check(|e| e.array(3), r"*3\r\n", r"*3\r\n");
    check(|e| e.optional_bulk(None), r"$-1\r\n", r"_\r\n");
    check(|e| e.optional_bulk(Some(b"a")), r"$1\r\na\r\n", r"$1\r\na\r\n");
    check(|e| e.bulk(b"a\r\n"), r"$3\r\na\r\n\r\n", r"$3\r\na\r\n\r\n");
    check(|e| e.bulk(b""), r"$0\r\n\r\n", r"$0\r\n\r\n");
    check(
        |e| {
            e.null();
        },
        r"$-1\r\n",
        r"_\r\n",
    );
    check(
        |e| {
            e.null_array();
        },
        r"*-1\r\n",
        r"_\r\n",
    );
    check(|e| e.map(3), r"*6\r\n", r"%3\r\n");
    check(|e| e.set(2), r"*2\r\n", r"~2\r\n");
    check(|e| e.push(2), r"*2\r\n", r">2\r\n");
    check(|e| e.boolean(true), r":1\r\n", r"#t\r\n");
    check(|e| e.boolean(false), r":0\r\n", r"#f\r\n");
    check(|e| e.double(0.5), r"$3\r\n0.5\r\n", r",0.5\r\n");
    check(|e| e.big_number("123"), r"$3\r\n123\r\n", r"(123\r\n");
    check(|e| e.verbatim(*b"txt", b"hi"), r"$2\r\nhi\r\n", r"=6\r\ntxt:hi\r\n");
}

#[test]
fn what_was_written_can_be_taken_back() {
    let mut out = BytesMut::new();
    let mut encoder = Encoder::new(&mut out, Protocol::Resp2);
    assert!(encoder.is_empty());
    encoder.null();
    assert_eq!((encoder.len(), encoder.is_empty()), (5, false));
    encoder.switch(Protocol::Resp3);
    assert_eq!(encoder.protocol(), Protocol::Resp3);
    encoder.null();
    encoder.ok();
    encoder.truncate(8);
    assert_eq!(&out[..], b"$-1\r\n_\r\n");
}

#[test]
fn doubles_are_short_and_exact() {
    for (number, text) in [
        (0.0, "0"),
        (3.0, "3"),
        (-1.5, "-1.5"),
        (0.1, "0.1"),
        (1e16, "10000000000000000"),
        (1e20, "1e+20"),
        (1e-7, "1e-7"),
        (-0.0, "-0"),
        (4e18, "4000000000000000000"),
        (5e18, "5e+18"),
        (1e-6, "0.000001"),
        (1.2345e-5, "1.2345e-5"),
        (0.001_234_567_89, "0.00123456789"),
        (123_456.789, "123456.789"),
        (1_234_567_890.123_456_7, "1.2345678901234567e+9"),
        (1.234_567_890_123_456_7e23, "123456789012345670000000"),
        (1.234_567_890_123_456_8e24, "1.2345678901234568e+24"),
        (f64::INFINITY, "inf"),
        (f64::NEG_INFINITY, "-inf"),
        (f64::NAN, "nan"),
    ] {
        assert_eq!(write(Protocol::Resp3, |e| e.double(number)), format!(r",{text}\r\n"));
    }
}

/// A value of every type, nested.
fn sample() -> Value {
    let bulk = |text: &'static str| Value::Bulk(Bytes::from_static(text.as_bytes()));
    Value::Map(vec![
        (bulk("array"), Value::Array(vec![Value::Integer(-7), Value::Null])),
        (Value::Simple(Bytes::from_static(b"set")), Value::Set(vec![bulk("")])),
        (Value::Boolean(false), Value::Double(2.5)),
        (
            Value::BigNumber(Bytes::from_static(b"123456789012345678901234567890")),
            Value::Push(vec![Value::Error(Bytes::from_static(b"ERR no"))]),
        ),
        (
            Value::Verbatim { format: *b"txt", text: Bytes::from_static(b"a\r\nb") },
            Value::Array(vec![Value::Boolean(true), bulk("ten letters")]),
        ),
    ])
}

#[test]
fn values_survive_a_round_trip_in_pieces() {
    let mut out = BytesMut::new();
    Encoder::new(&mut out, Protocol::Resp3).value(&sample());
    for step in 1..=out.len() {
        let mut decoder = ValueDecoder::new();
        let mut input = BytesMut::new();
        let mut found = None;
        for piece in out.chunks(step) {
            assert!(found.is_none(), "complete before its end");
            input.extend_from_slice(piece);
            found = decoder.decode(&mut input).unwrap();
        }
        assert_eq!(found, Some(sample()));
        assert!(input.is_empty());
    }
}

#[test]
fn an_attribute_is_not_the_reply() {
    let mut input =
        BytesMut::from("|1\r\n+ttl\r\n:9\r\n*2\r\n|1\r\n+a\r\n|0\r\n:1\r\n:2\r\n:3\r\n");
    let value = ValueDecoder::new().decode(&mut input).unwrap();
    assert_eq!(value, Some(Value::Array(vec![Value::Integer(2), Value::Integer(3)])));
}

#[test]
fn malformed_replies_are_errors() {
    for (input, expected) in [
        ("!x\r\n", ValueError::UnknownType(b'!')),
        (":x\r\n", ValueError::Malformed("integer")),
        ("$x\r\n", ValueError::Malformed("length")),
        ("$1\r\nabc", ValueError::Malformed("string end")),
        ("*99999999999\r\n", ValueError::TooLarge("elements")),
        ("$99999999999\r\n", ValueError::TooLarge("bytes")),
        ("=2\r\nab\r\n", ValueError::Malformed("verbatim string")),
        ("#x\r\n", ValueError::Malformed("null or boolean")),
        (",x\r\n", ValueError::Malformed("double")),
        ("_x\r\n", ValueError::Malformed("null or boolean")),
        // Only RESP2 types have their own null form.
        ("~-1\r\n", ValueError::Malformed("length")),
        ("=-1\r\n", ValueError::Malformed("length")),
    ] {
        let found = ValueDecoder::new().decode(&mut BytesMut::from(input));
        assert_eq!(found, Err(expected), "{input:?}");
    }
}

#[test]
fn a_reply_is_as_large_as_its_limits() {
    let decode = |text: &str| ValueDecoder::new().decode(&mut BytesMut::from(text));
    assert_eq!(decode(&"*1\r\n".repeat(32)), Ok(None));
    let deeper = decode(&"*1\r\n".repeat(33));
    assert_eq!(deeper, Err(ValueError::TooLarge("depth")));
    assert_eq!(decode("*16777216\r\n"), Ok(None));
    let longer = decode("*16777217\r\n");
    assert_eq!(longer, Err(ValueError::TooLarge("elements")));
    assert_eq!(decode("$536870912\r\n"), Ok(None));
    let longer = decode("$536870913\r\n");
    assert_eq!(longer, Err(ValueError::TooLarge("bytes")));
    let line = "a".repeat(65_534);
    assert_eq!(decode(&format!("+{line}")), Ok(None));
    let longer = decode(&format!("+{line}a"));
    assert_eq!(longer, Err(ValueError::TooLarge("line")));
}

#[test]
fn both_nulls_of_the_second_version_are_read() {
    let mut input = BytesMut::from("$-1\r\n*-1\r\n");
    let mut decoder = ValueDecoder::new();
    assert_eq!(decoder.decode(&mut input), Ok(Some(Value::Null)));
    assert_eq!(decoder.decode(&mut input), Ok(Some(Value::Null)));
    assert_eq!(decoder.decode(&mut input), Ok(None));
}

#[test]
fn many_strings_are_written_as_one_by_one() {
    let text: Vec<u8> = (0..=255).cycle().take(2_000).collect();
    for step in [0, 1, 7, 33, 99, 100, 1_999] {
        for count in [0, 1, 2, 3, 300] {
            let strings = || (0..count).map(|nth| &text[..nth * step % (step + 12) % 2_000]);
            assert_eq!(
                write(Protocol::Resp2, |e| e.bulks(strings())),
                write(Protocol::Resp2, |e| strings().for_each(|it| e.bulk(it))),
            );
        }
    }
}

#[test]
fn whole_doubles_are_written_as_any_other() {
    let edge = (1_u64 << 53) as f64;
    for number in [0.0, -0.0, 9.0, 10.0, -1.0, 0.5, edge, edge * 2.0, 1e19, 1e300] {
        assert_eq!(
            write(Protocol::Resp2, |e| e.double(number)),
            write(Protocol::Resp2, |e| e.bulk(resp::format_f64(number).as_bytes())),
        );
    }
}
