//! Requests at their limits, and one byte over them.

use bytes::BytesMut;
use resp::fuzz::{REFUSED, SMALL, decode_requests};
use resp::{Decoder, Limits, ProtocolError, encode_request};

/// A request with arguments of these lengths, alone in its connection.
fn request(lengths: &[usize]) -> BytesMut {
    let arguments: Vec<_> = lengths.iter().map(|&bytes| vec![b'x'; bytes]).collect();
    let mut out = BytesMut::new();
    encode_request(&mut out, &arguments);
    out
}

/// Why a request was refused, if it was.
fn refusal(lengths: &[usize]) -> Option<String> {
    let mut decoder = Decoder::new(SMALL);
    let input = request(lengths);
    let consumed = decoder.decode(&input).expect("well formed").expect("whole").consumed();
    assert_eq!(consumed, input.len());
    decoder.refused().map(|why| why.to_string())
}

#[test]
fn no_limit_is_lower_than_promised() {
    let limits = Limits::default();
    assert_eq!(limits.bulk_bytes_max, 16_777_216);
    assert_eq!(limits.arguments_max, 1_048_576);
    assert_eq!(limits.line_bytes_max, 65_536);
    assert_eq!(limits.request_bytes_max, 67_108_864);
    assert_eq!(limits.refused_bytes_max, 536_870_912);
}

#[test]
fn arguments_and_requests_are_as_long_as_their_limits() {
    assert_eq!(refusal(&[512]), None);
    let why = "an argument of 513 bytes exceeds the limit of 512";
    assert_eq!(refusal(&[513]).as_deref(), Some(why));
    // 4 + 508 + 508 + 4 bytes up to the end of the last argument.
    assert_eq!(refusal(&[500, 500, 0]), None);
    let why = "the request exceeds the limit of 1024 bytes; split it";
    assert_eq!(refusal(&[500, 500, 1]).as_deref(), Some(why));
    assert_eq!(refusal(&[512, 512]).as_deref(), Some(why));
}

#[test]
fn a_refused_request_is_read_to_its_end_up_to_its_limit() {
    let refused = (vec![vec![REFUSED.to_vec()]], None);
    let too_large = (vec![], Some(ProtocolError::RequestTooLarge));
    for (lengths, outcome) in [
        (&[4_083][..], &refused),
        (&[4_084], &too_large),
        (&[4_000, 76], &refused),
        (&[4_000, 77], &too_large),
        (&[4_096], &too_large),
    ] {
        let input = request(lengths);
        for step in [1, 10, input.len()] {
            assert_eq!(&decode_requests(&input, step, SMALL), outcome, "{lengths:?}");
        }
    }
    let (_, error) = decode_requests(&request(&[4_097]), 10, SMALL);
    assert_eq!(error, Some(ProtocolError::InvalidBulkLength));
}

#[test]
fn lines_are_as_long_as_their_limit() {
    let decode = |input: &str| {
        let mut decoder = Decoder::new(SMALL);
        let found = decoder.decode(input.as_bytes());
        found.map(|request| request.map(|request| request.len()))
    };
    let ones = "1".repeat(63);
    assert_eq!(decode(&format!("*{ones}")), Ok(None));
    let longer = decode(&format!("*{ones}1"));
    assert_eq!(longer, Err(ProtocolError::MultibulkLineTooLong));
    let ended = decode(&format!("*{ones}\r\n"));
    assert_eq!(ended, Err(ProtocolError::InvalidMultibulkLength));
    assert_eq!(decode(&format!("*1\r\n${ones}")), Ok(None));
    let longer = decode(&format!("*1\r\n${ones}1"));
    assert_eq!(longer, Err(ProtocolError::BulkLineTooLong));
    assert_eq!(decode(&format!("a{ones}")), Ok(None));
    assert_eq!(decode(&format!("a{ones}\n")), Ok(Some(1)));
    let longer = decode(&format!("a{ones}1"));
    assert_eq!(longer, Err(ProtocolError::InlineTooLong));
    assert_eq!(decode("*16\r\n"), Ok(None));
    assert_eq!(decode("*17\r\n"), Err(ProtocolError::InvalidMultibulkLength));
}

#[test]
fn the_decoder_says_how_much_a_refused_argument_lacks() {
    let mut decoder = Decoder::new(SMALL);
    let input = b"*1\r\n$600\r\nabc";
    let consumed = decoder.decode(input).unwrap().unwrap().consumed();
    assert_eq!(consumed, input.len());
    assert_eq!(decoder.bytes_missing(b""), 600 - 3 + 2);
}
