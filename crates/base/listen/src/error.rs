//! Errors of binding a listener, with hints.

use std::io;

use thiserror::Error;

/// Why an address cannot be bound. [`hint`](Self::hint) suggests a remedy.
#[derive(Debug, Error)]
pub enum Error {
    /// It is not of the form `host:port`.
    #[error("{address:?} is not an address")]
    NoAddress {
        /// The address as given.
        address: Box<str>,
    },
    /// The host cannot be resolved.
    #[error("cannot resolve host {address}")]
    UnknownHost {
        /// The address as given.
        address: Box<str>,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The address is reachable from other machines.
    #[error("{address} can be reached from other machines, and traffic would be unencrypted")]
    Open {
        /// The address as given.
        address: Box<str>,
    },
    /// The address is in use.
    #[error("port in use: another program listens on {address} already")]
    InUse {
        /// The address as given.
        address: Box<str>,
    },
    /// Permission denied.
    #[error("no permission to listen on {address}")]
    Forbidden {
        /// The address as given.
        address: Box<str>,
    },
    /// The address belongs to another machine.
    #[error("{address} is not an address of this machine")]
    NotHere {
        /// The address as given.
        address: Box<str>,
    },
    /// Any other operating system error.
    #[error("could not listen on {address}")]
    System {
        /// The address as given.
        address: Box<str>,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

impl Error {
    /// Classifies the operating system's error from binding a TCP or UDP address.
    #[must_use]
    pub fn of_bind(address: &str, source: io::Error) -> Self {
        let address = address.into();
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::InUse { address },
            io::ErrorKind::PermissionDenied => Self::Forbidden { address },
            io::ErrorKind::AddrNotAvailable => Self::NotHere { address },
            _ => Self::System { address, source },
        }
    }

    /// A hint for the operator, if there is one.
    #[must_use]
    pub const fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::NoAddress { .. } => "write host:port, such as 127.0.0.1:7379",
            Self::UnknownHost { .. } => "write an address or a name of this machine",
            Self::Open { .. } => {
                "listen on 127.0.0.1; or encrypt, as `kontiki serve --tls-dir` does; or, in a network that you trust, \
                 add --insecure-listen"
            }
            Self::InUse { .. } => "stop that program, or choose another port",
            Self::Forbidden { .. } => "ports below 1024 need root: choose a higher one",
            Self::NotHere { .. } => "`ip address` lists this machine's addresses",
            Self::System { .. } => return None,
        })
    }
}
