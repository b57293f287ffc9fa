//! `kontiki lsp echo`: an echo server.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use cli_base::note;
use lsp::{ConnError, ConnId, Server, WriteError};
use lsp_core::limits::PAYLOAD_BYTES_MAX;

use super::{ListenArgs, ProtocolArgs, counted, shutdown, version_name};

/// Echo every message to its sender, until interrupted.
///
/// Ctrl-C delivers the echoes in flight, then exits.
#[derive(Args, Clone, Debug)]
pub(crate) struct EchoArgs {
    #[command(flatten)]
    listen: ListenArgs,
    /// Do not report connections and disconnections
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    protocol: ProtocolArgs,
}

pub(crate) async fn run(args: EchoArgs) -> Result<ExitCode> {
    let mut signals = shutdown::signals()?;
    let mut config = args.protocol.config();
    // Any message that can be received can be echoed.
    config.core.payload_bytes_max = PAYLOAD_BYTES_MAX;
    let server = args.listen.bind(&config, None)?;
    let mut echoed = Echoed::default();
    tokio::select! {
        ended = echo(&server, args.quiet, &mut echoed) => ended?,
        () = signals.asked() => {}
    }
    let delivery = shutdown::close_server(&server, echoed.clients, &mut signals).await?;
    note!("echoed {}; {delivery}", counted(echoed.messages));
    Ok(delivery.code())
}

/// An echo server's counters.
#[derive(Debug, Default)]
pub(super) struct Echoed {
    messages: u64,
    /// The connected clients that have sent a message.
    clients: BTreeSet<ConnId>,
}

/// Echoes messages until the server is closed.
///
/// A client that writes without reading blocks the others once its queue is full, which is
/// acceptable in a diagnostic tool.
pub(super) async fn echo(server: &Server, quiet: bool, echoed: &mut Echoed) -> Result<()> {
    loop {
        let (id, message) = server.read().await?;
        match message {
            Ok(message) => {
                if echoed.clients.insert(id) && !quiet {
                    let address = server.remote_addr(id);
                    let address = address.map_or_else(String::new, |a| format!(" from {a}"));
                    let version = server.stats(id).and_then(|stats| stats.version);
                    note!("{id}: connected{address}, {}", version_name(version));
                }
                match server.write(id, message).await {
                    Ok(()) => echoed.messages += 1,
                    // A read reports the lost connection.
                    Err(WriteError::Lost | WriteError::Unknown { .. }) => {}
                    Err(error @ WriteError::TooLong { .. }) => {
                        note!("{id}: cannot send the echo: {error}");
                        // The connection may be gone by now.
                        let _closed = server.close_conn(id);
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Err(end) => {
                echoed.clients.remove(&id);
                if !quiet {
                    let how = match end {
                        ConnError::ClosedByPeer => "closed",
                        ConnError::Lost => "gone",
                        ConnError::Closed => "closed locally",
                    };
                    note!("{id}: {how}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lsp::{Client, Config};

    use super::*;

    #[tokio::test]
    async fn what_cannot_be_sent_back_ends_one_connection_only() {
        let local = "127.0.0.1:0".parse().unwrap();
        let server = Server::bind(local, Config::default()).await.unwrap();
        let mut wide = Config::default();
        wide.core.payload_bytes_max = PAYLOAD_BYTES_MAX;
        let long = Client::connect(server.local_addr(), wide).await.unwrap();
        let other = Client::connect(server.local_addr(), Config::default());
        let other = other.await.unwrap();
        let trying = async {
            long.write(vec![7; PAYLOAD_BYTES_MAX].into()).await.unwrap();
            for _ in 0..20 {
                other.write(Bytes::from_static(b"short")).await.unwrap();
                assert_eq!(other.read().await.unwrap(), "short");
            }
        };
        let mut echoed = Echoed::default();
        tokio::select! {
            ended = echo(&server, true, &mut echoed) => panic!("{ended:?}"),
            () = trying => {}
        }
        assert_eq!(echoed.messages, 20);
    }
}
