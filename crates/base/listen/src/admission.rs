//! Admission of new connections: TLS detection, handshake and per-client limits.

use core::future::poll_fn;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::io;
use std::net::SocketAddr;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::quotas::ConnectionQuota;
use crate::{
    Alpn, ClientQuotas, Connection, Demand, Handshakes, Listener, Reach, Stream, Tls, is_here,
};

/// The timeout for a client's first bytes and TLS handshake.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The first byte of a TLS connection: the handshake record type.
const HANDSHAKE: u8 = 0x16;

/// The reply to a plaintext client, in HTTP: for [`ListenerPolicy::refusal`].
pub const HTTP_REFUSAL: &str = "HTTP/1.1 426 Upgrade Required\r\nUpgrade: TLS/1.2\r\n\
    Connection: close\r\nContent-Type: text/plain\r\nContent-Length: 56\r\n\r\n\
    this port speaks TLS only: use https, or pass --tls-dir\n";

/// A listener's admission settings: reach, TLS and quotas.
#[derive(Clone, Debug, Default)]
pub struct ListenerPolicy {
    /// The clients that may reach the listener.
    pub reach: Reach,
    /// The TLS configuration, if any.
    pub tls: Option<Tls>,
    /// The application protocol, for ALPN.
    pub speech: Alpn,
    /// The reply to a plaintext client when TLS is required.
    pub refusal: &'static str,
    /// The per-client quotas, if any.
    pub guests: Option<ClientQuotas>,
}

impl ListenerPolicy {
    /// Detects TLS and performs the handshake. May take a while, so do not call it in the accept
    /// loop.
    ///
    /// # Errors
    ///
    /// If the peer is refused or disconnects.
    #[inline]
    pub async fn greet(&self, stream: TcpStream, peer: SocketAddr) -> io::Result<Stream> {
        let quota = self.count(peer)?;
        let stream = self.identify(stream, peer).await?;
        Ok(stream.with_quota(quota))
    }

    /// As [`greet`](Self::greet), on a port that other nodes use too. Call [`admit`](Self::admit)
    /// for clients.
    ///
    /// # Errors
    ///
    /// As [`greet`](Self::greet).
    pub async fn identify(&self, stream: TcpStream, peer: SocketAddr) -> io::Result<Stream> {
        match &self.tls {
            None => Ok(stream.into()),
            Some(tls) => self.greet_encrypted(tls, stream, peer).await,
        }
    }

    /// Counts a connection toward its client's quota.
    ///
    /// # Errors
    ///
    /// If the client has reached its connection limit.
    pub fn admit(&self, stream: Stream, peer: SocketAddr) -> io::Result<Stream> {
        Ok(stream.with_quota(self.count(peer)?))
    }

    fn count(&self, peer: SocketAddr) -> io::Result<Option<ConnectionQuota>> {
        let Some(guests) = &self.guests else {
            return Ok(None);
        };
        let quota = guests.enter(peer);
        let too_many = || {
            io::Error::other("this client has reached its connection limit (--client-connections)")
        };
        quota.map(Some).ok_or_else(too_many)
    }

    async fn greet_encrypted(
        &self,
        tls: &Tls,
        mut stream: TcpStream,
        peer: SocketAddr,
    ) -> io::Result<Stream> {
        let is_near = self.reach == Reach::Anybody || is_here(peer, stream.local_addr().ok());
        let may_be_plain = tls.demand() == Demand::WherePossible && is_near;
        let mut first = [0];
        if may_be_plain {
            // No timeout here: plaintext clients may connect and stay idle for a long time.
            stream.peek(&mut first).await?;
            if first[0] != HANDSHAKE {
                return Ok(stream.into());
            }
        }
        let greeting = async {
            if stream.peek(&mut first).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if first[0] == HANDSHAKE {
                return tls.accept(stream, self.speech).await;
            }
            stream.write_all(self.refusal.as_bytes()).await?;
            stream.shutdown().await?;
            // Drain the input: closing with unread data would reset the connection and drop the
            // reply.
            let mut rest = [0; 1_024];
            while tokio::io::AsyncReadExt::read(&mut stream, &mut rest).await? > 0 {}
            Err(io::Error::other("it doesn't speak TLS"))
        };
        timeout(GREETING_TIMEOUT, greeting).await?
    }
}

/// A stream of admitted connections. Handshakes run concurrently.
#[derive(Debug)]
pub struct Arrivals {
    listener: Listener,
    entrance: ListenerPolicy,
    handshakes: Handshakes,
    greeting: JoinSet<Option<(Stream, SocketAddr)>>,
}

impl Arrivals {
    /// The admitted connections of a listener.
    #[must_use]
    pub fn new(listener: Listener, entrance: ListenerPolicy) -> Self {
        Self { listener, entrance, handshakes: Handshakes::default(), greeting: JoinSet::new() }
    }

    /// The listener's address.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// The next connection. Cancel-safe.
    pub async fn next(&mut self) -> (Stream, SocketAddr) {
        poll_fn(|context| self.poll_arrival(context)).await
    }

    /// The polling form of [`next`](Self::next).
    pub(crate) fn poll_arrival(&mut self, context: &mut Context<'_>) -> Poll<(Stream, SocketAddr)> {
        loop {
            while let Poll::Ready(Some(greeted)) = self.greeting.poll_join_next(context) {
                if let Ok(Some(arrived)) = greeted {
                    return Poll::Ready(arrived);
                }
            }
            let Connection { stream, peer } = ready!(self.listener.poll_accept(context));
            if self.entrance.tls.is_none() && self.entrance.guests.is_none() {
                return Poll::Ready((stream.into(), peer));
            }
            let (entrance, handshake) = (self.entrance.clone(), self.handshakes.begin(peer));
            self.greeting.spawn(async move {
                match handshake.run(entrance.greet(stream, peer)).await {
                    Ok(stream) => Some((stream, peer)),
                    Err(error) => {
                        tracing::debug!("refused the connection from {peer}: {error}");
                        None
                    }
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_is_as_long_as_it_says() {
        let (head, body) = HTTP_REFUSAL.split_once("\r\n\r\n").unwrap();
        let length = format!("Content-Length: {}", body.len());
        assert!(head.ends_with(&length), "{length}");
    }
}
