//! Internal: `kontiki lsp`: sends and receives messages over UDP, and diagnoses the path.

mod bench;
mod echo;
mod receive;
mod send;
mod shutdown;
mod trace;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand, ValueEnum};
use cli_base::address::resolve;
use cli_base::error::Hint;
use cli_base::note;
use cli_base::process::runtime;
use listen::Reach;
use lsp::{Client, Config, ConnectError, KEY_BYTES, Protocol, PublicKey, Server, Version};

/// Send and receive messages over UDP: in order, exactly once, with failure detection
///
/// The Live Sequence Protocol carries messages over UDP. These commands work with any
/// implementation of version 1, from CMU 15-440; with each other they use version 2,
/// which is encrypted and faster. Try it:
///
///   kontiki lsp echo                          # in one terminal
///   kontiki lsp bench 127.0.0.1:7700          # in another
///
/// or a file, with a progress bar:
///
///   kontiki lsp recv --into copy.bin
///   kontiki lsp send 127.0.0.1:7700 file.bin
///
/// To debug, insert a relay that prints each packet:
///
///   kontiki lsp trace 127.0.0.1:7700 --listen 127.0.0.1:7701
///   kontiki lsp send 127.0.0.1:7701 file.bin
///
/// Ctrl-C shuts down gracefully: data already sent is delivered first, the last line reports
/// the outcome, and the exit code is 0 only if everything that the command sent arrived.
#[derive(Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub struct LspArgs {
    #[command(subcommand)]
    command: LspCommand,
}

// Each subcommand is documented on its argument struct, which is what `--help` shows.
#[derive(Clone, Debug, Subcommand)]
enum LspCommand {
    Echo(echo::EchoArgs),
    Send(send::SendArgs),
    Recv(receive::ReceiveArgs),
    Bench(bench::BenchArgs),
    Trace(trace::TraceArgs),
}

/// Runs `kontiki lsp` on a runtime of its own.
///
/// # Errors
///
/// If the command fails. The error is meant for [`cli_base::error::print`].
pub fn run(args: LspArgs) -> Result<ExitCode> {
    runtime()?.block_on(dispatch(args))
}

async fn dispatch(args: LspArgs) -> Result<ExitCode> {
    match args.command {
        LspCommand::Echo(args) => echo::run(args).await,
        LspCommand::Send(args) => send::run(args).await,
        LspCommand::Recv(args) => receive::run(args).await,
        LspCommand::Bench(args) => bench::run(args).await,
        LspCommand::Trace(args) => trace::run(args).await,
    }
}

/// The protocol versions to use.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum ProtocolArg {
    /// Version 2 if the peer supports it, otherwise version 1
    #[default]
    Auto,
    /// Version 1 only
    V1,
    /// Version 2 only: always encrypted
    V2,
}

/// An endpoint's protocol options.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Protocol")]
struct ProtocolArgs {
    /// Protocol version
    #[arg(long, value_enum, default_value_t)]
    protocol: ProtocolArg,
    /// Use the CMU 15-440 timing: a window of one, retransmission only at epoch boundaries
    #[arg(long)]
    original: bool,
    /// Epoch length: the heartbeat interval
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = stdx::duration::millis)]
    epoch: u64,
    /// Silent epochs after which the peer is considered lost
    #[arg(long, default_value_t = 5, value_name = "N")]
    epoch_limit: u32,
    /// Maximum messages in flight, in version 1 [default: 200, with --original 1]
    #[arg(long, value_name = "N")]
    window: Option<usize>,
}

impl ProtocolArgs {
    fn config(&self) -> Config {
        let mut config = if self.original { Config::original() } else { Config::default() };
        config.core.protocol = match self.protocol {
            ProtocolArg::Auto => Protocol::Auto,
            ProtocolArg::V1 => Protocol::V1,
            ProtocolArg::V2 => Protocol::V2,
        };
        config.core.epoch = Duration::from_millis(self.epoch);
        config.core.epoch_limit = self.epoch_limit;
        if let Some(window) = self.window {
            config.core.window_size = window;
            config.core.max_unacked_messages = window;
        }
        config
    }
}

/// Where a server listens.
#[derive(Args, Clone, Debug)]
struct ListenArgs {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:7700", value_name = "ADDRESS")]
    listen: String,
    /// Allow a non-loopback address, although clients are not authenticated
    #[arg(long)]
    insecure_listen: bool,
}

impl ListenArgs {
    fn address(&self) -> Result<SocketAddr> {
        listen::allowed(&self.listen, Reach::of_flag(self.insecure_listen))?;
        Ok(resolve(&self.listen)?[0])
    }

    /// Starts a server and prints its address.
    /// Listens. See [`Server::bind_filtered`] for the filter.
    fn bind(&self, config: &Config, filter: Option<fn(&[u8]) -> bool>) -> Result<Server> {
        let address = self.address()?;
        let speaks_v2 = config.core.protocol != Protocol::V1;
        let server = Server::bind_filtered(address, config, filter)?;
        note!("listening on {}", server.local_addr());
        if speaks_v2 {
            let key = hex::encode(server.public_key().as_bytes());
            note!("to authenticate this server, clients pass --server-key {key}");
        }
        Ok(server)
    }
}

/// The server that a client connects to.
#[derive(Args, Clone, Debug)]
struct ServerArgs {
    /// The server's address, such as 127.0.0.1:7700; also as --endpoint
    #[arg(value_name = "ADDRESS")]
    server: String,
    /// Pin the server's public key; implies version 2
    #[arg(long, value_parser = public_key, value_name = "HEX")]
    server_key: Option<PublicKey>,
}

impl ServerArgs {
    async fn connect(&self, mut config: Config) -> Result<Client> {
        let mut addresses = resolve(&self.server)?;
        let first = addresses.remove(0);
        config.alternatives = addresses;
        if let Some(key) = self.server_key {
            config.core.protocol = Protocol::V2;
            config.core.keys.server = Some(key);
        }
        // A server ignores a request for another key or version.
        let hint = match (self.server_key, config.core.protocol) {
            (Some(_), _) => {
                "is `kontiki lsp echo` or `recv` running there with this key? Each start has a new one"
            }
            (None, Protocol::V1 | Protocol::V2) => {
                "is `kontiki lsp echo` or `recv` running there with this --protocol?"
            }
            (None, Protocol::Auto) => {
                "is `kontiki lsp echo` or `recv` running there, and does the firewall allow UDP?"
            }
        };
        let message = format!("cannot connect to {}", self.server);
        Client::connect(first, config).await.map_err(|error| match error {
            ConnectError::NoAnswer { .. } => anyhow!(error).context(Hint::new(message, hint)),
            _ => anyhow!(error).context(message),
        })
    }
}

fn public_key(text: &str) -> Result<PublicKey, String> {
    let mut bytes = [0; KEY_BYTES];
    hex::decode_to_slice(text, &mut bytes)
        .map_err(|_| format!("a key must be {} hexadecimal digits", 2 * KEY_BYTES))?;
    Ok(PublicKey::new(bytes))
}

/// Formats a message count.
fn counted(messages: u64) -> String {
    cli_base::counted::counted(messages, "message")
}

const fn version_name(version: Option<Version>) -> &'static str {
    match version {
        Some(Version::V1) => "LSP/1",
        Some(Version::V2) => "LSP/2, encrypted",
        None => "LSP",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_written_as_they_are_read() {
        let key = PublicKey::new(core::array::from_fn(|at| u8::try_from(at * 7).unwrap()));
        assert_eq!(public_key(&hex::encode(key.as_bytes())), Ok(key));
        assert!(public_key("ab").is_err());
        assert!(public_key(&"\u{e9}".repeat(32)).is_err());
        assert!(public_key(&"+1".repeat(32)).is_err());
    }

    async fn run(line: &str) -> Result<ExitCode> {
        let command = LspArgs::augment_args(clap::Command::new("lsp").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' '))?;
        dispatch(clap::FromArgMatches::from_arg_matches(&matches)?).await
    }

    #[tokio::test]
    async fn extreme_flags_work_or_are_refused() {
        let most = usize::MAX;
        let error = run(&format!("bench --bytes {most}")).await.unwrap_err();
        assert!(error.to_string().starts_with("--bytes"), "{error}");
        let slow = format!("bench --in-flight {most} --rate 1e-300");
        assert_eq!(run(&slow).await.unwrap(), ExitCode::SUCCESS);
        let error = run("trace 127.0.0.1:0 --listen 127.0.0.1:0").await.unwrap_err();
        assert!(error.to_string().contains("own address"), "{error}");
    }
}
