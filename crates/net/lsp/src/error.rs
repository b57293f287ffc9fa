//! Error types, one for each operation.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use lsp_core::ConfigError;
use thiserror::Error;

use crate::ConnId;

/// An error from binding an endpoint.
#[derive(Debug, Error)]
pub enum BindError {
    /// The configuration is invalid.
    #[error("invalid configuration")]
    Config(#[from] ConfigError),
    /// The socket could not be created or bound.
    #[error("cannot bind a UDP socket to {local}")]
    Socket {
        /// The requested address.
        local: SocketAddr,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The operating system's random source failed.
    #[error("cannot read the system's random numbers")]
    Randomness(#[source] io::Error),
}

/// An error from connecting to a server.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The local socket could not be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// No server answered within the epoch limit.
    #[error("{remote} did not answer")]
    NoAnswer {
        /// The server's address.
        remote: SocketAddr,
    },
    /// The protocol core refused the connection.
    #[error("cannot connect")]
    Refused(#[from] lsp_core::ConnectError),
    /// The socket failed.
    #[error("socket failed")]
    Socket(#[source] Arc<io::Error>),
}

/// An error from migrating a client to a new socket.
#[derive(Debug, Error)]
pub enum RebindError {
    /// The connection is closed or lost.
    #[error("connection is closed or lost")]
    Over,
    /// The connection uses version 1, which identifies a client by its address.
    #[error("a version 1 connection cannot migrate")]
    Unable,
    /// A concurrent rebind superseded this one.
    #[error("a concurrent rebind superseded this one")]
    Overtaken,
    /// The socket could not be created.
    #[error("cannot bind a UDP socket to {local}")]
    Socket {
        /// The requested address.
        local: SocketAddr,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

/// An error from a client's read.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// This end closed the connection.
    #[error("connection is closed")]
    Closed,
    /// The peer closed the connection, and all its messages were read. Version 2 only: in version 1
    /// a closing peer just stops sending.
    #[error("connection was closed by the peer")]
    ClosedByPeer,
    /// The peer was lost, and all its messages were read.
    #[error("connection was lost")]
    Lost,
    /// The peer is alive but acknowledges nothing: it speaks an unsupported older dialect.
    #[error("the peer acknowledges nothing: it uses an unsupported dialect of the protocol")]
    Misunderstood,
    /// The socket failed.
    #[error("socket failed")]
    Socket(#[source] Arc<io::Error>),
}

/// How one of a server's connections ended.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ConnError {
    /// The server closed it.
    #[error("connection is closed")]
    Closed,
    /// The client closed the connection, and all its messages were read. Version 2 only: in version
    /// 1 a closing peer just stops sending.
    #[error("connection was closed by the peer")]
    ClosedByPeer,
    /// The client was lost, and all its messages were read.
    #[error("connection was lost")]
    Lost,
}

/// An error from a server's read.
#[derive(Clone, Debug, Error)]
pub enum ServerClosed {
    /// It was closed.
    #[error("server is closed")]
    Closed,
    /// The socket failed.
    #[error("socket failed")]
    Socket(#[source] Arc<io::Error>),
}

/// An error from queueing a message.
#[derive(Clone, Debug, Error)]
pub enum WriteError {
    /// This end closed the connection.
    #[error("connection is closed")]
    Closed,
    /// The peer was lost.
    #[error("connection was lost")]
    Lost,
    /// The server has no such connection, or it has ended.
    #[error("no connection {id}")]
    Unknown {
        /// The id.
        id: ConnId,
    },
    /// The message exceeds the size limit.
    #[error("message of {bytes} bytes exceeds {bytes_max}")]
    TooLong {
        /// The message's length.
        bytes: usize,
        /// The configured limit.
        bytes_max: usize,
    },
    /// The socket failed.
    #[error("socket failed")]
    Socket(#[source] Arc<io::Error>),
}

/// An error from closing: delivery of all written messages is not guaranteed.
#[derive(Clone, Debug, Error)]
pub enum CloseError {
    /// Peers were lost before they had acknowledged every message.
    #[error("{connections} connections were lost before everything was acknowledged")]
    Lost {
        /// The number of lost connections.
        connections: usize,
    },
    /// The server has no such connection, or it has ended.
    #[error("no connection {id}")]
    Unknown {
        /// The id.
        id: ConnId,
    },
    /// The socket failed.
    #[error("socket failed")]
    Socket(#[source] Arc<io::Error>),
}
