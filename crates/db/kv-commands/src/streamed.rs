//! Encodes the reply to a read as its pieces arrive.

use kv_core::streamed::{Assembly, Piece};
use kv_core::{Reply, ReplyError};
use resp::{Encoder, Request};

use crate::arguments::is_key;
use crate::call::write_tokens;
use crate::error::CommandError;
use crate::read::{Context, Read, Source};
use crate::reply::{Shape, write_reply};
use crate::role::Role;
use crate::spec::{Spec, Streamed};

/// The reply to one request, from the pieces of the replies to its [`Read::commands`].
#[derive(Debug)]
pub struct StreamedReply<'a> {
    spec: &'static Spec,
    layout: Layout<'a>,
    /// A part of the current command's reply is written.
    has_begun: bool,
    open: Vec<(usize, bool)>,
}

#[derive(Debug)]
enum Layout<'a> {
    /// It is that of its only command.
    Single,
    /// An array of values, which has reached this argument.
    Values(Request<'a>, usize),
    /// It is computed from whole replies, the next of which is being put together.
    Computed((Read, Request<'a>), Vec<Reply>, Assembly),
}

impl<'a> StreamedReply<'a> {
    /// Begins the reply.
    pub fn begin(
        (spec, read): (&'static Spec, Read),
        request: Request<'a>,
        out: &mut Encoder<'_>,
    ) -> Self {
        let layout = match spec.streamed {
            Some(Streamed::Values) => {
                out.array(request.len() - 1);
                Layout::Values(request, 0)
            }
            Some(Streamed::Value) if is_key(&request[1]) => Layout::Single,
            _ if spec.op.is_some() && spec.role == Role::Ordinary => Layout::Single,
            _ => Layout::Computed((read, request), Vec::new(), Assembly::default()),
        };
        let mut reply = Self { spec, layout, has_begun: false, open: Vec::new() };
        reply.advance(out);
        reply
    }

    /// Begins the reply to a write.
    #[must_use]
    pub const fn of_write(spec: &'static Spec) -> Self {
        Self { spec, layout: Layout::Single, has_begun: false, open: Vec::new() }
    }

    /// Takes the next piece. Returns true if it was the last of its command.
    ///
    /// # Errors
    ///
    /// When a command fails after a part of its reply was written.
    pub fn push(&mut self, piece: Piece, out: &mut Encoder<'_>) -> Result<bool, CommandError> {
        let is_last = piece.is_last();
        let has_begun = core::mem::replace(&mut self.has_begun, !is_last);
        match (&mut self.layout, piece) {
            // No command computes its reply from a large string.
            (Layout::Computed(..), Piece::Length(_) | Piece::Text(_)) => {}
            (Layout::Computed(_, replies, assembly), Piece::Last(Reply::Ok)) if has_begun => {
                replies.extend(assembly.push(Piece::Failed(Reply::Error(ReplyError::TooLarge))));
            }
            (Layout::Computed(_, replies, assembly), piece) => replies.extend(assembly.push(piece)),
            (_, Piece::Tokens(tokens) | Piece::Last(Reply::Output(tokens))) => {
                write_tokens(&tokens, &mut self.open, out);
            }
            (_, Piece::Length(length)) => out.raw(format!("${length}\r\n").as_bytes()),
            (_, Piece::Text(text)) => out.raw(&text),
            (_, Piece::Last(Reply::Ok)) if has_begun => out.raw(b"\r\n"),
            _ if has_begun => return Err(CommandError::NO_REPLY),
            (Layout::Values(..), Piece::Last(Reply::Error(ReplyError::WrongType))) => out.null(),
            (_, Piece::Last(reply) | Piece::Failed(reply)) => {
                write_reply(&reply, self.spec.name, Shape::Plain, out);
            }
        }
        if is_last {
            self.advance(out);
        }
        Ok(is_last)
    }

    /// Ends the reply, after the last piece of its last command.
    pub fn end(self, context: &mut Context<'_>, out: &mut Encoder<'_>) {
        if let Layout::Computed((read, request), replies, _) = self.layout {
            let done = read.answer(self.spec, &request, Source::Replies(&replies), context, out);
            done.unwrap_or_else(|error| out.error(error.text()));
        }
    }

    /// Skips to the next key that has a command.
    fn advance(&mut self, out: &mut Encoder<'_>) {
        if let Layout::Values(request, at) = &mut self.layout {
            *at += 1;
            while request.get(*at).is_some_and(|key| !is_key(key)) {
                out.null();
                *at += 1;
            }
        }
    }
}
