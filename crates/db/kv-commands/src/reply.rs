//! Encodes the state machine's replies as RESP.

use kv_core::Reply;
use resp::Encoder;

use crate::call::write_output;
use crate::error::CommandError;

/// The largest reply. Redis has no such limit, and buffers until its memory is full.
pub const REPLY_BYTES_MAX: usize = 512 << 20;

/// The form of a reply, where several commands share one opcode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shape {
    /// As the state machine returns it.
    Plain,
    /// 1 in place of `OK`, and 0 in place of null.
    Flag,
}

/// Writes the state machine's reply to the command `name`.
#[inline]
pub fn write_reply(reply: &Reply, name: &str, shape: Shape, out: &mut Encoder<'_>) {
    match (reply, shape) {
        (Reply::Ok, Shape::Plain) => out.ok(),
        (Reply::Ok, Shape::Flag) => out.integer(1),
        (Reply::Nil, Shape::Plain) => out.null(),
        (Reply::Nil, Shape::Flag) => out.integer(0),
        (Reply::Integer(number), _) => out.integer(*number),
        (Reply::Value(value), _) => out.optional_bulk(value.as_deref()),
        (Reply::Output(output), _) => write_output(output, out),
        (Reply::Float(text), _) => out.bulk(text),
        (Reply::Version(version), _) => out.integer(i64::try_from(*version).unwrap_or(i64::MAX)),
        (Reply::Error(error), _) => out.error(CommandError::of_reply(*error, name).text()),
        (Reply::Seen(_) | Reply::Listing(_) | Reply::Transaction(_), _) => {
            out.error("ERR internal error: unexpected reply type");
        }
    }
}

/// Writes an array of bulk strings.
pub fn write_list(items: impl IntoIterator<Item: AsRef<[u8]>>, out: &mut Encoder<'_>) {
    let items: Vec<_> = items.into_iter().collect();
    out.array(items.len());
    items.iter().for_each(|item| out.bulk(item.as_ref()));
}
