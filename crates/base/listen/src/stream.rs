//! A byte stream that is either plaintext or TLS.

use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;

use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use crate::Identity;
use crate::quotas::ConnectionQuota;

/// The timeout for sending TLS's `close_notify`.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

type Encrypted = Box<TlsStream<TcpStream>>;

/// A connection, with or without TLS. Writes may be buffered until it is flushed.
#[derive(Debug)]
pub struct Stream {
    way: Way<TcpStream, Encrypted>,
    identity: Option<Identity>,
    /// The connection's share of its client's quota, if there is a limit.
    quota: Option<ConnectionQuota>,
}

#[derive(Debug)]
enum Way<P, E> {
    Plain(P),
    Encrypted(E),
}

/// The read half of a [`Stream`].
#[derive(Debug)]
pub struct ReadHalf {
    way: Way<OwnedReadHalf, tokio::io::ReadHalf<Encrypted>>,
    quota: Option<ConnectionQuota>,
}

/// The write half of a [`Stream`].
#[derive(Debug)]
pub struct WriteHalf(Way<OwnedWriteHalf, tokio::io::WriteHalf<Encrypted>>);

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self { way: Way::Plain(stream), identity: None, quota: None }
    }
}

impl Stream {
    pub(crate) fn encrypted(stream: TlsStream<TcpStream>, identity: Option<Identity>) -> Self {
        Self { way: Way::Encrypted(Box::new(stream)), identity, quota: None }
    }

    pub(crate) fn with_quota(self, quota: Option<ConnectionQuota>) -> Self {
        Self { quota, ..self }
    }

    /// The identity in the peer's certificate, if it presented one.
    #[must_use]
    pub const fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Whether the stream uses TLS.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        matches!(self.way, Way::Encrypted(_))
    }

    /// The server name that the client sent (SNI), if any.
    #[must_use]
    pub fn server_name(&self) -> Option<&str> {
        match &self.way {
            Way::Encrypted(stream) => match &**stream {
                TlsStream::Server(server) => server.get_ref().1.server_name(),
                TlsStream::Client(_) => None,
            },
            Way::Plain(_) => None,
        }
    }

    /// The underlying socket, if the stream has neither TLS nor a quota.
    ///
    /// # Errors
    ///
    /// The stream as it was, if it is encrypted or limited.
    pub fn into_plain(self) -> Result<TcpStream, Box<Self>> {
        match self.way {
            Way::Plain(stream) if self.quota.is_none() => Ok(stream),
            _ => Err(Box::new(self)),
        }
    }

    /// The underlying socket.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match &self.way {
            Way::Plain(stream) => stream,
            Way::Encrypted(stream) => stream.get_ref().0,
        }
    }

    /// Moves the socket to the current runtime, which polls it from now on.
    ///
    /// # Errors
    ///
    /// When the process has too many open files.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let moved = TcpStream::from_std(self.socket().as_fd().try_clone_to_owned()?.into())?;
        match &mut self.way {
            Way::Plain(stream) => *stream = moved,
            Way::Encrypted(stream) => *stream.get_mut().0 = moved,
        }
        Ok(())
    }

    /// The peer's address.
    ///
    /// # Errors
    ///
    /// If the peer has disconnected.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.socket().peer_addr()
    }

    /// Polls for readability or end of stream, without needing a buffer.
    #[inline]
    pub fn poll_read_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(quota) = &mut self.quota {
            ready!(quota.poll_allowed(context));
        }
        match &mut self.way {
            Way::Plain(stream) => stream.poll_read_ready(context),
            Way::Encrypted(stream) => {
                ready!(Pin::new(&mut **stream).poll_fill_buf(context))?;
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Peeks at the first byte. `None` at end of stream.
    ///
    /// # Errors
    ///
    /// If the connection fails.
    pub async fn first_byte(&mut self) -> io::Result<Option<u8>> {
        match &mut self.way {
            Way::Plain(stream) => {
                let mut first = [0];
                let count = stream.peek(&mut first).await?;
                Ok((count > 0).then_some(first[0]))
            }
            Way::Encrypted(stream) => {
                let first = core::future::poll_fn(|context| {
                    let read = ready!(Pin::new(&mut **stream).poll_fill_buf(context));
                    Poll::Ready(read.map(|bytes| bytes.first().copied()))
                });
                first.await
            }
        }
    }

    /// Splits the stream into halves for two tasks.
    #[must_use]
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        let quota = self.quota;
        let (reader, writer) = match self.way {
            Way::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (Way::Plain(reader), Way::Plain(writer))
            }
            Way::Encrypted(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                (Way::Encrypted(reader), Way::Encrypted(writer))
            }
        };
        (ReadHalf { way: reader, quota }, WriteHalf(writer))
    }

    /// Sends TLS's `close_notify`, without which a client cannot tell the end from a truncation.
    pub async fn close(&mut self) {
        if let Way::Encrypted(stream) = &mut self.way {
            // Best effort: the peer may have disconnected or stopped reading.
            drop(timeout(GOODBYE_TIMEOUT, stream.shutdown()).await);
        }
    }
}

impl WriteHalf {
    /// As [`Stream::close`].
    pub async fn close(&mut self) {
        if let Way::Encrypted(writer) = &mut self.0 {
            drop(timeout(GOODBYE_TIMEOUT, writer.shutdown()).await);
        }
    }
}

impl ReadHalf {
    /// Waits for readability, where that can be detected without a buffer.
    ///
    /// # Errors
    ///
    /// If the connection fails.
    pub async fn readable(&self) -> io::Result<()> {
        match &self.way {
            Way::Plain(reader) => reader.readable().await,
            Way::Encrypted(_) => Ok(()),
        }
    }
}

/// Delegates a call to the plaintext or TLS variant.
macro_rules! delegate {
    ($way:expr, $stream:ident => $call:expr) => {
        match $way {
            Way::Plain($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            Way::Encrypted($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
        }
    };
}

/// Implements `AsyncRead` for a type with a `Way` and an optional quota.
macro_rules! read_through {
    ($type:ty) => {
        impl AsyncRead for $type {
            #[inline]
            fn poll_read(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buf: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                let Self { way, quota, .. } = &mut *self;
                let Some(quota) = quota else {
                    return delegate!(way, stream => stream.poll_read(context, buf));
                };
                ready!(quota.poll_allowed(context));
                let before = buf.filled().len();
                let read = delegate!(way, stream => stream.poll_read(context, buf));
                quota.has_sent(buf.filled().len() - before);
                read
            }
        }
    };
}

read_through!(Stream);
read_through!(ReadHalf);

/// Implements `AsyncWrite` by delegating to a `Way` field.
macro_rules! write_through {
    ($type:ty, $place:tt) => {
        impl AsyncWrite for $type {
            #[inline]
            fn poll_write(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                delegate!(&mut self.$place, stream => stream.poll_write(context, buf))
            }

            #[inline]
            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                delegate!(&mut self.$place, stream => stream.poll_write_vectored(context, bufs))
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            #[inline]
            fn poll_flush(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                delegate!(&mut self.$place, stream => stream.poll_flush(context))
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                delegate!(&mut self.$place, stream => stream.poll_shutdown(context))
            }
        }
    };
}

write_through!(Stream, way);
write_through!(WriteHalf, 0);
