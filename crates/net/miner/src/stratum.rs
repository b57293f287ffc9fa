//! The Stratum v1 listener: one task for each miner, driving a [`Session`].

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use listen::Listener;
use miner_core::stratum::{Action, JOBS_MAX, LINE_BYTES_MAX, Session};
use miner_kernels::Header;
use stdx::Instant;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};
use tracing::{debug, info, warn};

use crate::template::Template;

/// The limit on connected miners. Further connections are closed at once.
const MINERS_MAX: usize = 1_000;
/// A miner that does not read for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The Stratum server's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The block to mine. Every change is sent to all miners.
    pub templates: watch::Receiver<Arc<Template>>,
    /// Receives the blocks that miners find.
    pub blocks: mpsc::Sender<Solved>,
    /// The first and lowest share difficulty.
    pub difficulty: f64,
    /// The first miner's extranonce: a random number, so that no work is repeated after a restart.
    pub extranonce: u32,
}

/// A block that a miner has found.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Solved {
    /// The block's template.
    pub template: Arc<Template>,
    /// Its header.
    pub header: Header,
    /// The argument for [`Template::block`].
    pub extra_nonce: u64,
}

/// Serves miners until the future is dropped.
pub async fn serve(mut listener: Listener, mut config: Config) {
    let mut miners = JoinSet::new();
    loop {
        tokio::select! {
            connection = listener.accept() => {
                if miners.len() >= MINERS_MAX {
                    warn!(peer = %connection.peer, "refused a miner: the limit is {MINERS_MAX}");
                    continue;
                }
                config.extranonce = config.extranonce.wrapping_add(1);
                let (config, peer) = (config.clone(), connection.peer);
                miners.spawn(async move {
                    match serve_miner(connection.stream, peer, config).await {
                        Ok(()) => info!(%peer, "a miner left"),
                        Err(error) => warn!(%peer, %error, "disconnected a miner"),
                    }
                });
            }
            Some(ended) = miners.join_next() => debug!(?ended, "a miner's task ended"),
        }
    }
}

async fn serve_miner(stream: TcpStream, peer: SocketAddr, mut config: Config) -> io::Result<()> {
    let start = tokio::time::Instant::now();
    let now = || Instant::EPOCH.after(start.elapsed());
    let first = Arc::clone(&config.templates.borrow_and_update());
    let extranonce = config.extranonce.to_be_bytes();
    let mut session = Session::new(now(), extranonce, config.difficulty, Arc::new(first.work(0)));
    // The templates that the session's jobs can refer to, by work ID.
    let (mut templates, mut latest) = (VecDeque::from([(0, first)]), 0);
    let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
    loop {
        let mut limited =
            (&mut stream).take((LINE_BYTES_MAX + 1 - line.len().min(LINE_BYTES_MAX)) as u64);
        tokio::select! {
            // A cancelled read leaves its bytes in `line`.
            read = limited.read_until(b'\n', &mut line) => {
                if read? == 0 {
                    return Ok(());
                }
                session.on_line(now(), &line);
                line.clear();
            }
            Ok(()) = config.templates.changed() => {
                let template = Arc::clone(&config.templates.borrow_and_update());
                latest += 1;
                session.on_work(now(), Arc::new(template.work(latest)));
                templates.truncate(JOBS_MAX - 1);
                templates.push_front((latest, template));
            }
            () = sleep_until(start + session.poll_timeout().since(Instant::EPOCH)) => session.on_timeout(now()),
        }
        while let Some(action) = session.poll_action() {
            match action {
                Action::Send(text) => {
                    timeout(WRITE_TIMEOUT, stream.write_all((text + "\n").as_bytes())).await??;
                }
                Action::Share { worker, difficulty } => {
                    info!(%peer, worker, difficulty, "share accepted");
                }
                Action::Block { work, header, extranonce } => {
                    let found = templates.iter().find(|(id, _)| *id == work);
                    let (_, template) =
                        found.expect("a session forgets work before its shell does");
                    let solved = Solved {
                        template: Arc::clone(template),
                        header,
                        extra_nonce: u64::from_le_bytes(extranonce),
                    };
                    config.blocks.send(solved).await.map_err(io::Error::other)?;
                }
                Action::Close(reason) => return Err(io::Error::other(reason)),
            }
        }
    }
}
