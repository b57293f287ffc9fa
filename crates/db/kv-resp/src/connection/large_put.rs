//! Turns the input buffer into the batch of a large `SET`, so that its value is in memory once.

use core::ops::Range;

use bytes::BytesMut;
use kv_commands::{Shape, WriteHandler};
use kv_core::batch::large_put_in;
use kv_core::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{Batch, Command};
use resp::{Decoder, Request, encode_request};

use crate::limits;

/// The bytes of a large string that the slow log shows.
const SHOWN_BYTES: usize = 100;

/// A request that stores one large string.
pub(super) struct LargePut {
    /// The request with a short stand-in for the value, and the put that this gives.
    short: BytesMut,
    put: Batch,
    pub(super) shape: Shape,
    /// The positions of the value in the input.
    value: Range<usize>,
}

impl LargePut {
    /// `None` for any other request of this input, and for an invalid one.
    #[cold]
    pub(super) fn parse(input: &[u8], request: &Request<'_>, write: WriteHandler) -> Option<Self> {
        let mut large = request.iter().enumerate().filter(|it| it.1.len() > VALUE_BYTES_MAX);
        let (Some((position, value)), None) = (large.next(), large.next()) else { return None };
        let start = value.as_ptr().addr().checked_sub(input.as_ptr().addr())?;
        let value = start..start + value.len();
        let (short, mut decoder) = (shortened(request), Decoder::new(limits::REQUEST));
        let (stand_in, mut put) = (decoder.decode(&short).ok()??, Batch::new());
        let shape = write(&stand_in, &mut put).ok()?;
        let Command::Put(parsed) = put.each().next()?.0 else { return None };
        let is_value =
            stand_in.iter().enumerate().all(|(at, it)| (it == parsed.value) == (at == position));
        (is_value && value.len() <= STRING_BYTES_MAX && value.end <= input.len()).then_some(Self {
            short,
            put,
            shape,
            value,
        })
    }

    /// The batch. `replace` puts the short request in the place of this one, and returns the input.
    pub(super) fn into_batch(self, replace: impl FnOnce(BytesMut) -> BytesMut) -> Batch {
        let Some((Command::Put(put), _)) = self.put.each().next() else {
            unreachable!("it was parsed as a put");
        };
        large_put_in(replace(self.short), self.value, put)
    }
}

/// A request with only the beginnings of its large strings.
pub(super) fn shortened(request: &Request<'_>) -> BytesMut {
    let mut short = BytesMut::new();
    let shorten = |it: &[u8]| match it.len() {
        ..=VALUE_BYTES_MAX => it.to_vec(),
        bytes => {
            let rest = format!("... ({} more bytes)", bytes - SHOWN_BYTES);
            [&it[..SHOWN_BYTES], rest.as_bytes()].concat()
        }
    };
    encode_request(&mut short, &request.iter().map(shorten).collect::<Vec<_>>());
    short
}
