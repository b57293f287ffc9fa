//! Encoding of replies. Tags are never reused.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::composite;
use crate::limits::LOGGED_REPLY_BYTES_MAX;
use crate::reply::{Reply, ReplyError};
use crate::wire::{
    DecodeError, put_number, put_string, take_i64, take_number, take_string, take_u8, take_value,
};

/// A shorter value is cheaper to copy than to share.
const SHARED_BYTES_MIN: usize = 256;

impl Reply {
    /// The binary form.
    #[must_use]
    pub fn encoded(&self) -> Bytes {
        let mut buf = BytesMut::new();
        self.encode(&mut buf);
        buf.freeze()
    }

    /// Appends the binary form.
    pub fn encode(&self, buf: &mut BytesMut) {
        match self {
            Self::Ok => buf.put_u8(1),
            Self::Nil => buf.put_u8(2),
            Self::Integer(number) => {
                buf.put_u8(3);
                buf.put_i64_le(*number);
            }
            Self::Value(None) => buf.put_u8(4),
            Self::Value(Some(value)) => {
                buf.put_u8(5);
                put_string(buf, value);
            }
            Self::Float(text) => {
                buf.put_u8(6);
                put_string(buf, text);
            }
            Self::Version(version) => {
                buf.put_u8(7);
                put_number(buf, *version);
            }
            Self::Error(error) => {
                buf.put_u8(8);
                encode_reply_error(*error, buf);
            }
            Self::Output(output) => {
                buf.put_u8(12);
                put_string(buf, output);
            }
            Self::Seen(_) | Self::Listing(_) | Self::Transaction(_) => {
                composite::encode(self, buf);
            }
        }
    }

    /// As [`Self::encode`], but moves `buf` and then each long value to `segments`, without a copy.
    pub(crate) fn encode_shared(&self, buf: &mut BytesMut, segments: &mut Vec<Bytes>) {
        let (tag, bytes) = match self {
            Self::Value(Some(bytes)) if bytes.len() >= SHARED_BYTES_MIN => (5, bytes),
            Self::Output(bytes) if bytes.len() >= SHARED_BYTES_MIN => (12, bytes),
            Self::Transaction(done) => {
                composite::begin_transaction(done, buf);
                return done.replies.iter().for_each(|it| it.encode_shared(buf, segments));
            }
            _ => return self.encode(buf),
        };
        buf.put_u8(tag);
        put_number(buf, bytes.len() as u64);
        segments.extend([buf.split().freeze(), bytes.clone()]);
    }

    /// Takes one reply off the front of `input`; values are slices of it.
    ///
    /// # Errors
    ///
    /// When the bytes are not a reply; `input` is then undefined.
    pub fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut rest: &[u8] = input;
        let tag = take_u8(&mut rest, "a reply")?;
        if composite::TAGS.contains(&tag) {
            input.advance(1);
            return composite::decode(tag, input);
        }
        let mut value = None;
        let reply = match tag {
            1 => Self::Ok,
            2 => Self::Nil,
            3 => Self::Integer(take_i64(&mut rest, "an integer")?),
            4 => Self::Value(None),
            5 | 6 => {
                let string = take_value(&mut rest)?;
                value = Some(input.slice_ref(string));
                Self::Nil
            }
            12 => {
                let output = take_string(&mut rest, "a reply", LOGGED_REPLY_BYTES_MAX)?;
                Self::Output(input.slice_ref(output))
            }
            7 => Self::Version(take_number(&mut rest, "a version")?),
            8 => Self::Error(decode_reply_error(&mut rest)?),
            value => {
                return Err(DecodeError::Unknown { what: "reply", value: u64::from(value) });
            }
        };
        let consumed = input.len() - rest.len();
        input.advance(consumed);
        Ok(match value {
            Some(text) if tag == 6 => Self::Float(text),
            Some(value) => Self::Value(Some(value)),
            None => reply,
        })
    }
}

fn encode_reply_error(error: ReplyError, buf: &mut BytesMut) {
    let (tag, number) = match error {
        ReplyError::NotAnInteger => (1, None),
        ReplyError::NotAFloat => (2, None),
        ReplyError::Overflow => (3, None),
        ReplyError::NotFinite => (4, None),
        ReplyError::WrongType => (5, None),
        ReplyError::VersionMismatch { current } => (6, Some(current)),
        ReplyError::ValueMismatch { current } => (7, Some(current)),
        ReplyError::TooLarge => (8, None),
        ReplyError::NoSuchKey => (9, None),
        ReplyError::InvalidExpireTime => (10, None),
        ReplyError::AnswerTooLarge => (11, None),
        ReplyError::Outdated { latest } => (12, Some(latest)),
        ReplyError::TooManyAnswers => (13, None),
        ReplyError::AnswerNotKept => (14, None),
        ReplyError::Fenced { current } => (15, Some(current)),
        ReplyError::UnknownToken => (16, None),
        ReplyError::TooManyLocks => (17, None),
        ReplyError::Elsewhere => (18, None),
        ReplyError::Held => (19, None),
        ReplyError::NotReached => (20, None),
        ReplyError::Undecided => (21, None),
        ReplyError::AcrossGroups => (22, None),
        ReplyError::Restoring => (40, None),
        ReplyError::DiskFull => (41, None),
        ReplyError::TokenReused => (42, None),
    };
    buf.put_u8(tag);
    if let Some(number) = number {
        put_number(buf, number);
    }
}

fn decode_reply_error(input: &mut &[u8]) -> Result<ReplyError, DecodeError> {
    Ok(match take_u8(input, "an error")? {
        1 => ReplyError::NotAnInteger,
        2 => ReplyError::NotAFloat,
        3 => ReplyError::Overflow,
        4 => ReplyError::NotFinite,
        5 => ReplyError::WrongType,
        6 => ReplyError::VersionMismatch { current: take_number(input, "a version")? },
        7 => ReplyError::ValueMismatch { current: take_number(input, "a version")? },
        8 => ReplyError::TooLarge,
        9 => ReplyError::NoSuchKey,
        10 => ReplyError::InvalidExpireTime,
        11 => ReplyError::AnswerTooLarge,
        12 => ReplyError::Outdated { latest: take_number(input, "a sequence number")? },
        13 => ReplyError::TooManyAnswers,
        14 => ReplyError::AnswerNotKept,
        15 => ReplyError::Fenced { current: take_number(input, "a token")? },
        16 => ReplyError::UnknownToken,
        17 => ReplyError::TooManyLocks,
        18 => ReplyError::Elsewhere,
        19 => ReplyError::Held,
        20 => ReplyError::NotReached,
        21 => ReplyError::Undecided,
        22 => ReplyError::AcrossGroups,
        40 => ReplyError::Restoring,
        41 => ReplyError::DiskFull,
        42 => ReplyError::TokenReused,
        value => {
            return Err(DecodeError::Unknown { what: "error", value: u64::from(value) });
        }
    })
}
