//! Encodes a large string as RESP within the buffer that it was read into.

use bytes::BytesMut;
use kv_core::Reply;
use kv_core::collections::{Token, take_token};
use kv_core::limits::VALUE_BYTES_MAX;

/// The length of the string, if a reply is nothing but a large one.
#[inline]
pub(super) fn length(reply: &Reply) -> Option<usize> {
    let mut rest = match reply {
        Reply::Output(output) if output.len() > VALUE_BYTES_MAX => &output[..],
        _ => return None,
    };
    match take_token(&mut rest)? {
        Token::Bulk(string) if rest.is_empty() => Some(string.len()),
        _ => None,
    }
}

/// Takes such a reply, and returns its encoding. Any other is left as it is.
pub(super) fn take_encoded(reply: &mut Reply) -> Option<BytesMut> {
    let bytes = length(reply)?;
    let Reply::Output(output) = reply else { return None };
    let (mut buffer, header) = (BytesMut::from(core::mem::take(output)), format!("${bytes}\r\n"));
    let old_end = buffer.len();
    // The header is longer than that of a token.
    buffer.resize(header.len() + bytes, 0);
    buffer.copy_within(old_end - bytes..old_end, header.len());
    buffer[..header.len()].copy_from_slice(header.as_bytes());
    buffer.extend_from_slice(b"\r\n");
    Some(buffer)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kv_commands::{Shape, write_reply};
    use kv_core::Reply;
    use resp::{Encoder, Protocol};

    use super::take_encoded;

    #[test]
    fn a_large_string_is_encoded_in_place_as_the_encoder_would() {
        let mut token = Vec::<u8>::with_capacity((1 << 24) + 32);
        // The tag of a bulk string, and its length as a varint.
        token.extend_from_slice(&[2, 0x80, 0x80, 0x80, 8]);
        token.extend_from_slice(&b"0123456789abcdef".repeat(1 << 20));
        let (address, mut expected) = (token.as_ptr(), BytesMut::new());
        let mut reply = Reply::Output(token.into());
        write_reply(&reply, "get", Shape::Plain, &mut Encoder::new(&mut expected, Protocol::Resp2));
        let encoded = take_encoded(&mut reply).unwrap();
        assert!(encoded == expected, "the encodings differ");
        assert_eq!(encoded.as_ptr(), address);
    }
}
