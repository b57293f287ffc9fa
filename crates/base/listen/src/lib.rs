//! Internal: TCP listeners, TLS and per-client limits, shared by every server.
//!
//! [`bind`] refuses addresses that other machines can reach, unless TLS is on or the operator has
//! opted out ([`Reach`]); no other crate binds a TCP port. Errors name the cause, and
//! [`Error::hint`] the remedy. A [`Listener`] survives running out of file descriptors. An
//! [`ListenerPolicy`] detects [`Tls`] or plaintext on a new connection and identifies the peer.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! use listen::{Connection, Reach, bind};
//!
//! let socket = bind("127.0.0.1:0", Reach::ThisMachine)?;
//! let client = tokio::net::TcpStream::connect(socket.local_addr()).await?;
//! let Connection { peer, .. } = socket.listener()?.accept().await;
//! assert_eq!(peer, client.local_addr()?);
//!
//! assert!(bind("0.0.0.0:0", Reach::ThisMachine).is_err());
//! # Ok::<_, Box<dyn std::error::Error>>(()) })?;
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! ```

mod address;
mod admission;
mod certificates;
mod error;
pub mod grpc;
mod handshakes;
pub mod http;
mod identity;
mod listener;
mod nodes;
mod probe;
mod quotas;
mod secret;
mod serving;
mod stream;
mod tls;
mod x509;

pub use address::{Reach, allowed, host_of, is_here, resolve};
pub use admission::{Arrivals, HTTP_REFUSAL, ListenerPolicy};
pub use certificates::{AUTHORITY_FILE, CERTIFICATE_FILE, KEY_FILE, TlsError, check_issued};
pub use error::Error;
pub use handshakes::{Handshake, Handshakes};
pub use identity::{Identity, name_in};
pub use listener::{Connection, KEEPALIVE, Listener, Socket, bind};
pub use nodes::{LOOPBACK_NAMES, NODES_FILE, OWN_AUTHORITY_PREFIX, is_host_name};
pub use probe::{Protocol, probe};
pub use quotas::{Allowance, ClientQuotas, Held, QuotaExceeded, ZeroQuota, client_of};
pub use secret::Secret;
pub use serving::{Boxed, serve_until};
pub use stream::{ReadHalf, Stream, WriteHalf};
pub use tls::{Alpn, Demand, Tls};
pub use x509::CertificateFields;
