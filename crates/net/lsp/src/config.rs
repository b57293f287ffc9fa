//! Protocol parameters and socket options.

use std::net::SocketAddr;

use lsp_core::{ConfigError, Protocol, ValidConfig};

/// An endpoint's configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// The protocol's parameters and queue limits. Default [`lsp_core::Config::adaptive`], which
    /// interoperates with the course's implementation; [`Config::original`] keeps the
    /// specification's timing.
    pub core: lsp_core::Config,
    /// The size of the kernel's receive and send buffers. Default 4 MiB each. The kernel may grant
    /// less (`net.core.rmem_max`), which causes drops during bursts.
    pub socket_buffer_bytes: usize,
    /// Further server addresses for a client to try, when a name resolves to several. `localhost`
    /// often means `::1` first, while the server listens on `127.0.0.1` only.
    pub alternatives: Vec<SocketAddr>,
}

/// The socket's part of the configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketOptions {
    pub(crate) buffer_bytes: usize,
    /// Whether IP fragmentation is allowed.
    pub(crate) fragments: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            core: lsp_core::Config::adaptive(),
            socket_buffer_bytes: 4 << 20,
            alternatives: Vec::new(),
        }
    }
}

impl Config {
    /// The course's exact parameters: a window of one message, epochs of two seconds,
    /// retransmissions on epochs.
    #[must_use]
    pub fn original() -> Self {
        Self { core: lsp_core::Config::default(), ..Self::default() }
    }

    /// The socket options.
    pub(crate) const fn socket(&self) -> SocketOptions {
        SocketOptions {
            buffer_bytes: self.socket_buffer_bytes,
            fragments: !matches!(self.core.protocol, Protocol::V2),
        }
    }

    /// Checks every field against its bounds.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the first field that is out of bounds.
    pub fn validate(&self) -> Result<ValidConfig, ConfigError> {
        let (bytes, min, max) = (self.socket_buffer_bytes as u64, 4_096, 1 << 30);
        if bytes < min || bytes > max {
            return Err(ConfigError::OutOfBounds {
                field: "socket_buffer_bytes",
                value: bytes,
                min,
                max,
            });
        }
        self.core.clone().validate()
    }
}
