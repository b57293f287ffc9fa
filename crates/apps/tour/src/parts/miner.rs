//! A pool works over a lossy link, and its only miner is killed. The nonce must equal that of a
//! plain search.

use anyhow::{Context as _, Result};
use cli_base::counted::counted;
use ring::digest::{SHA256, digest};

use crate::parts::Tour;
use crate::process::Process;
use crate::shell::Shell;

const MESSAGE: &str = "kontiki";
const NONCES: u64 = 200_000;
const LOSS_PERCENT: u64 = 20;

/// A peer is lost after 2 s of silence instead of 10 s. With 20 heartbeats in that time, packet
/// loss alone practically never ends a connection.
const HEARTBEATS: &str = "--epoch 100ms --epoch-limit 20";

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    let mut server =
        shell.start(&format!("miner server 127.0.0.1:0 {HEARTBEATS} --log-level info"))?;
    let address = server.wait_for("Server listening on").await?;
    let mut relay = shell.start(&format!(
        "lsp trace {address} --listen 127.0.0.1:0 --lose {LOSS_PERCENT} --no-heartbeats"
    ))?;
    let route = relay.wait_for("relaying").await?;
    let (pool, _) = route.split_once(' ').context("the relay did not print its address")?;
    let worker = format!("miner worker {pool} --threads 1 {HEARTBEATS}");
    let victim = shell.start(&worker)?;
    server.wait_for("worker joined").await?;

    // A miner would finish within milliseconds. A paused one keeps the range that it is given.
    shell.pause(&victim)?;
    let message = if plants_fault { MESSAGE.to_uppercase() } else { MESSAGE.to_owned() };
    let client = shell.start(&format!(
        "miner client {pool} {message} {} --job-key demo {HEARTBEATS}",
        NONCES - 1
    ))?;
    server.wait_for("job submitted").await?;
    let nonces = counted(NONCES, "nonce");
    report.step(format!("A client asks for the best of {nonces}, over a link that drops packets."));
    if plants_fault {
        report.planted("changed the client's message.");
    }
    shell.kill(victim);
    let _successor = shell.start(&worker)?;
    report.step("Killed the only miner before it could answer, and started another.");

    let expected = tokio::task::spawn_blocking(search).await?;
    let (hash, nonce) = result(&client.finish().await?).context("the client printed no result")?;
    let (packets, lost) = stop_relay(shell, relay).await?;
    report.step(format!("The link dropped {lost} of {}.", counted(packets, "packet")));
    report.check(
        (hash, nonce) == expected,
        format!("the pool found nonce {nonce}, and a plain search {}", expected.1),
    );
    Ok(())
}

/// The smallest hash and its nonce, found with another SHA-256 than that of the miners.
fn search() -> (u64, u64) {
    let hash = |nonce: u64| {
        let digest = digest(&SHA256, format!("{MESSAGE} {nonce}").as_bytes());
        u64::from_be_bytes(*digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    };
    (0..NONCES).map(|nonce| (hash(nonce), nonce)).min().expect("the range is not empty")
}

/// Parses the client's line `Result HASH NONCE`.
fn result(lines: &[String]) -> Option<(u64, u64)> {
    let numbers = lines.iter().find_map(|line| line.strip_prefix("Result "))?;
    let (hash, nonce) = numbers.split_once(' ')?;
    Some((hash.parse().ok()?, nonce.parse().ok()?))
}

/// Returns the numbers of all and of dropped packets, from the relay's summary.
async fn stop_relay(shell: &Shell<'_>, mut relay: Process) -> Result<(u64, u64)> {
    shell.interrupt(&relay)?;
    let (mut packets, mut lost) = (0, 0);
    for direction in ["to the server:", "to clients:"] {
        // 52 packets, 4310 bytes, 9 lost here
        let summary = relay.wait_for(direction).await?;
        let mut numbers = summary.split(' ').flat_map(str::parse::<u64>);
        let (all, dropped) =
            numbers.next().zip(numbers.next_back()).context("cannot read the relay's summary")?;
        packets += all;
        lost += dropped;
    }
    Ok((packets, lost))
}
