//! Internal: a sans-I/O decoder and encoder for the Redis serialization protocol, versions 2 and 3.
//!
//! A server holds one [`Decoder`] and one read buffer per connection. It decodes requests until
//! none is left, and writes the replies with an [`Encoder`] into one output buffer, so that a
//! pipeline of any length costs one read and one write:
//!
//! ```text
//! loop {
//!     read into input
//!     while let Some(request) = decoder.decode(&input[done..])? {
//!         done += request.consumed();
//!         answer(request, &mut Encoder::new(&mut output, protocol));
//!     }
//!     input.advance(done); write output
//! }
//! ```
//!
//! # Guarantees
//!
//! * Arguments are slices of the input: a request is decoded without copying or allocating, except
//!   for inline requests, whose quotes must be resolved.
//! * Decoding is incremental: a request is scanned once, however many pieces it arrives in.
//! * Every size that a peer controls has a limit in [`Limits`]. A larger request gets an error, and
//!   the connection continues: its bytes are skipped as they arrive, see [`Decoder::refused`].
//! * No input causes a panic. Protocol errors match Redis's replies to the same bytes verbatim;
//!   after one, the connection must be closed.
//!
//! # Non-goals
//!
//! * It is not a client: [`ValueDecoder`] only decodes replies, without pipelining or reconnects.
//! * It has no command table: it does not know what `GET` is.

pub mod fuzz;

mod inline;
mod limits;
mod number;
mod reply;
mod request;
mod value;

pub use limits::Limits;
pub use number::{U64_DIGITS_MAX, format_f64, format_u64, parse_i64};
pub use reply::{Encoder, Protocol};
pub use request::{Decoder, ProtocolError, Refused, Request};
pub use value::{Value, ValueDecoder, ValueError, encode_request};
