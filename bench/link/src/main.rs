//! A link emulator between network namespaces, with an exact rate, delay, queue and loss.
//!
//! Each end is a TUN device in its own namespace. This process forwards the packets between them in
//! user space, so it works for any protocol and needs no kernel module. Loss is seeded: whether the
//! n-th packet of a direction is lost depends on nothing else. Needs root.
//!
//! ```text
//! link --rate 20mbit --delay 25ms --queue 125kB --loss 1% -- ip netns exec link-a ping 10.99.0.2
//! ```
//!
//! There are two ends, or with `--region` any number of them in regions. Each pair has its own
//! delays and queues:
//!
//! ```text
//! link --region eu=link-1,link-2 --region us=link-3 --round-trip eu:us=100ms
//! ```
//!
//! With a command, the link exists while the command runs. Without one, it prints `ready` and runs
//! until its standard input closes or it is interrupted. On exit it prints traffic counts to
//! stderr.

use std::io;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

mod namespace;
mod pipe;
mod plan;
mod relay;
mod tun;
mod units;

use crate::namespace::Namespace;
use crate::pipe::{Counts, Pipe, Shape};
use crate::plan::{End, Region, RoundTrip};
use crate::relay::{Path, Port, Relay};

/// The conventional exit code of a skipped test.
const SKIPPED: u8 = 77;

/// Joins network namespaces by a link with an exact rate, delay, queue and loss.
#[derive(Clone, Debug, Parser)]
#[command(
    after_help = "Example, a path of 50 ms and 20 Mbit/s that loses 1 % each way:\n  \
    link --rate 20mbit --delay 25ms --queue 125kB --loss 1% -- \
    ip netns exec link-a ping -c 5 10.99.0.2\n\n\
    Three ends, two of them near each other:\n  \
    link --region eu=link-1,link-2 --region us=link-3 --round-trip eu:us=100ms"
)]
struct Args {
    /// The namespace at one end; made, and removed at the end, unless it exists
    #[arg(long, default_value = "link-a", value_name = "NAME")]
    namespace_a: String,
    /// The namespace at the other end
    #[arg(long, default_value = "link-b", value_name = "NAME")]
    namespace_b: String,
    /// The address of the end in namespace A, in a /24 network
    #[arg(long, default_value = "10.99.0.1", value_name = "IP")]
    address_a: Ipv4Addr,
    /// The address of the end in namespace B
    #[arg(long, default_value = "10.99.0.2", value_name = "IP")]
    address_b: Ipv4Addr,
    /// Instead of two ends: namespaces that are near each other. Addresses count up from
    /// --address-a, in the order of the regions
    #[arg(long = "region", value_name = "NAME=NS,NS..", conflicts_with_all = ["namespace_a", "namespace_b", "address_b", "loss_back"])]
    regions: Vec<Region>,
    /// Round-trip time between two regions, or within one (as eu:eu=200us); other paths take
    /// --delay each way
    #[arg(long = "round-trip", value_name = "A:B=TIME", requires = "regions")]
    round_trips: Vec<RoundTrip>,
    /// The name of the devices
    #[arg(long, default_value = "link0", value_name = "NAME")]
    device: String,
    /// The MTU, in bytes
    #[arg(long, default_value_t = 1500, value_name = "BYTES")]
    mtu: u16,
    /// Bandwidth in each direction: bit/s, with kbit, mbit or gbit; unlimited by default
    #[arg(long, value_parser = units::rate, value_name = "RATE")]
    rate: Option<u64>,
    /// One-way propagation delay: us, ms or s
    #[arg(long, default_value = "0ms", value_parser = units::span, value_name = "TIME")]
    delay: Duration,
    /// Queue capacity in each direction: B, kB or MB; excess packets are dropped
    #[arg(long, default_value = "1MB", value_parser = units::bytes, value_name = "SIZE")]
    queue: u64,
    /// Share of packets that each direction loses, after they have passed the queue
    #[arg(long, default_value = "0%", value_parser = units::share, value_name = "PERCENT")]
    loss: f64,
    /// The same from B to A, if it differs
    #[arg(long, value_parser = units::share, value_name = "PERCENT")]
    loss_back: Option<f64>,
    /// Seed for random packet loss
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// What to run while the link exists
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Args {
    fn ends(&self) -> Result<Vec<End>> {
        if !self.regions.is_empty() {
            return plan::ends(&self.regions, self.address_a);
        }
        ensure!(
            self.namespace_a != self.namespace_b,
            "the two namespaces must differ"
        );
        let a = End {
            namespace: self.namespace_a.clone(),
            address: self.address_a,
        };
        let b = End {
            namespace: self.namespace_b.clone(),
            address: self.address_b,
        };
        Ok(vec![a, b])
    }

    /// Both directions of every pair.
    fn paths(&self, ends: usize) -> Result<Vec<Path>> {
        let delays = if self.regions.is_empty() {
            vec![vec![self.delay; ends]; ends]
        } else {
            plan::delays(&self.regions, &self.round_trips, self.delay)?
        };
        let mut paths = Vec::new();
        for (from, row) in delays.iter().enumerate() {
            for to in (0..ends).filter(|to| *to != from) {
                let back = from > to;
                let loss = self.loss_back.filter(|_| back).unwrap_or(self.loss);
                let shape = Shape {
                    bits_per_second: self.rate,
                    delay: row[to],
                    queue_bytes: self.queue,
                    loss,
                };
                let pair = (from.min(to) * ends + from.max(to) - 1) as u64;
                let seed = self.seed.wrapping_add(pair << 32);
                let pipe = Pipe::new(shape, if back { !seed } else { seed });
                paths.push(Path { from, to, pipe });
            }
        }
        Ok(paths)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode> {
    let args = Args::parse();
    if !rustix::process::geteuid().is_root() {
        eprintln!("skip: a link between network namespaces needs root");
        return Ok(ExitCode::from(SKIPPED));
    }
    let ends = args.ends()?;
    let (mut namespaces, mut ports) = (Vec::new(), Vec::new());
    for End { namespace, address } in &ends {
        let namespace = Namespace::open(namespace)?;
        let tun = namespace.tun(&args.device)?;
        namespace.configure(&args.device, *address, args.mtu)?;
        namespaces.push(namespace);
        ports.push(Port {
            tun,
            address: *address,
        });
    }
    let relay = Relay::start(ports, args.paths(ends.len())?)?;
    let code = hold(&args.command).await;
    tell(&ends, &relay.stop()?);
    code
}

/// Prints the traffic counts: per direction for two ends, otherwise in total.
fn tell(ends: &[End], paths: &[Path]) {
    if ends.len() > 2 {
        let mut all = Counts::default();
        paths.iter().for_each(|path| all.add(path.pipe.counts()));
        eprintln!("link: all {} ends: {all}", ends.len());
        return;
    }
    for Path { from, to, pipe } in paths {
        let (from, to) = (&ends[*from].namespace, &ends[*to].namespace);
        eprintln!("link: {from} to {to}: {}", pipe.counts());
    }
}

/// Runs the command or, without one, waits for an interrupt or the end of standard input.
async fn hold(command: &[String]) -> Result<ExitCode> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen to signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen to signals")?;
    let Some((program, words)) = command.split_first() else {
        println!("ready");
        // A detached thread, which may still be blocked in the read when the link exits.
        let (ended, end) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || ended.send(io::copy(&mut io::stdin(), &mut io::sink())));
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = end => {}
        }
        return Ok(ExitCode::SUCCESS);
    };
    let mut child = Command::new(program)
        .args(words)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot run {program}"))?;
    let status = tokio::select! {
        status = child.wait() => status?,
        _ = terminate.recv() => bail!("interrupted"),
        _ = interrupt.recv() => bail!("interrupted"),
    };
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
