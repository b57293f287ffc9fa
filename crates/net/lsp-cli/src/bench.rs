//! `kontiki lsp bench`: throughput and round-trip time.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use clap::Args;
use cli_base::note;
use cli_base::process::Signals;
use hdrhistogram::Histogram;
use lsp::{Client, Server, Stats};
use serde::Serialize;
use tokio::sync::Semaphore;

use super::shutdown::{self, Delivery};
use super::{ProtocolArgs, ServerArgs, counted, echo, version_name};

/// A message begins with its sequence number and its scheduled send time.
const STAMP_BYTES: usize = 16;
/// The limit on echoes read in one batch.
const BATCH_MESSAGES_MAX: usize = 64;
/// After Ctrl-C, the timeout for the next echo, and then for the last acknowledgements, so that an
/// unresponsive peer cannot block the exit.
const GRACE: Duration = Duration::from_secs(1);
/// The highest latency that the histogram resolves, in microseconds: one minute.
const LATENCY_US_MAX: u64 = 60_000_000;

/// Measure throughput and round-trip latency against `kontiki lsp echo`.
///
/// Without an address, the echo server runs in this process, on loopback. Latency is the round
/// trip. With --rate, it counts from each message's scheduled time, so a stall is not hidden
/// (coordinated omission). Ctrl-C stops sending and shows what was measured until then.
#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArgs {
    /// The echo server's address, also as --endpoint; without it, one is started in this process
    #[arg(value_name = "ADDRESS")]
    server: Option<String>,
    /// Pin the server's public key; implies version 2
    #[arg(long, value_parser = super::public_key, value_name = "HEX", requires = "server")]
    server_key: Option<lsp::PublicKey>,
    /// Message size in bytes
    #[arg(long, default_value_t = 64, value_name = "N")]
    bytes: usize,
    /// How long to send
    #[arg(long, visible_alias = "duration", default_value = "5s", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    seconds: f64,
    /// Messages per second; by default limited only by --in-flight
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// Maximum messages awaiting their echo
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    in_flight: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    protocol: ProtocolArgs,
}

/// The benchmark's results.
#[derive(Clone, Debug, Serialize)]
struct Outcome {
    version: &'static str,
    messages: u64,
    seconds: f64,
    per_second: f64,
    megabits_per_second: f64,
    p50_us: u64,
    p90_us: u64,
    p99_us: u64,
    p999_us: u64,
    max_us: u64,
    resent: u64,
}

pub(crate) async fn run(args: BenchArgs) -> Result<ExitCode> {
    ensure!(
        args.bytes >= STAMP_BYTES,
        "--bytes {}: a message needs at least {STAMP_BYTES}",
        args.bytes
    );
    let config = args.protocol.config();
    let bytes_max = config.core.message_bytes_max;
    ensure!(args.bytes <= bytes_max, "--bytes {}: a message has at most {bytes_max}", args.bytes);
    ensure!(args.in_flight > 0, "--in-flight must be at least 1");
    let length = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    if args.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
        bail!("--rate must be above 0");
    }
    let mut signals = shutdown::signals()?;
    let (address, local) = if let Some(address) = &args.server {
        (address.clone(), None)
    } else {
        let server = Server::bind("127.0.0.1:0".parse()?, config.clone()).await?;
        let address = server.local_addr().to_string();
        let echo = tokio::spawn(async move {
            let mut echoed = echo::Echoed::default();
            echo::echo(&server, true, &mut echoed).await
        });
        (address, Some(echo))
    };
    let target = ServerArgs { server: address, server_key: args.server_key };
    let client = tokio::select! {
        client = target.connect(config) => client?,
        () = signals.asked() => {
            note!("interrupted before connecting: nothing was measured");
            return Ok(ExitCode::from(1));
        }
    };
    let outcome = measure(Arc::new(client), &args, length, &mut signals).await;
    if let Some(echo) = local {
        echo.abort();
    }
    print(&outcome?, args.json)?;
    Ok(ExitCode::SUCCESS)
}

async fn measure(
    client: Arc<Client>,
    args: &BenchArgs,
    length: Duration,
    signals: &mut Signals,
) -> Result<Outcome> {
    let room = Arc::new(Semaphore::new(args.in_flight.min(Semaphore::MAX_PERMITS)));
    let written = Arc::new(AtomicU64::new(0));
    let begun = Instant::now();
    let sender = Sender {
        client: Arc::clone(&client),
        room: Arc::clone(&room),
        written: Arc::clone(&written),
        begun,
        length,
        bytes: args.bytes,
        rate: args.rate,
    };
    let mut sending = tokio::spawn(sender.run());
    let mut echoes = Echoes::new(begun)?;
    let mut sent = None;
    let mut interrupted = false;
    while sent != Some(echoes.count) {
        tokio::select! {
            biased;
            ended = &mut sending, if sent.is_none() => {
                match ended {
                    Err(stopped) if stopped.is_cancelled() => {}
                    ended => ended??,
                }
                sent = Some(written.load(Ordering::Acquire));
            }
            // The first signal waits for outstanding echoes; the second exits at once.
            () = signals.asked() => {
                if interrupted {
                    break;
                }
                interrupted = true;
                sending.abort();
            }
            () = tokio::time::sleep(GRACE), if interrupted => break,
            message = client.read() => {
                let message = message.with_context(|| format!("after {} echoes", echoes.count))?;
                room.add_permits(echoes.take(&client, message)?);
            }
        }
    }
    let stats = client.stats();
    let missing = written.load(Ordering::Acquire) - echoes.count;
    if missing > 0 {
        note!("{} without an echo: not counted", counted(missing));
    }
    let outcome = echoes.outcome(args.bytes, stats);
    match tokio::time::timeout(GRACE, shutdown::close(&client, signals)).await {
        Ok(delivery) => {
            let delivery = delivery?;
            if delivery != Delivery::Whole {
                note!("{delivery}");
            }
        }
        Err(_) => note!("the peer did not acknowledge every message"),
    }
    Ok(outcome)
}

/// Statistics of the echoes received so far.
struct Echoes {
    begun: Instant,
    count: u64,
    latencies: Histogram<u64>,
}

impl Echoes {
    fn new(begun: Instant) -> Result<Self> {
        Ok(Self { begun, count: 0, latencies: Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)? })
    }

    /// Records an echo and those queued behind it, and returns their number. The batch is bounded
    /// so that other tasks can run.
    fn take(&mut self, client: &Client, first: Bytes) -> Result<usize> {
        let mut next = Some(first);
        let mut batch = 0;
        while let Some(message) = next {
            let (number, due) = read_stamp(&message)?;
            let expected = self.count;
            ensure!(number == expected, "received message {number}, expected {expected}");
            let latency = self.begun.elapsed().saturating_sub(due).as_micros();
            self.latencies.saturating_record(u64::try_from(latency)?.max(1));
            self.count += 1;
            batch += 1;
            next = if batch < BATCH_MESSAGES_MAX { client.try_read()? } else { None };
        }
        Ok(batch)
    }

    /// Computes the results for messages of `bytes` bytes.
    fn outcome(&self, bytes: usize, stats: Option<Stats>) -> Outcome {
        let seconds = self.begun.elapsed().as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "for people")]
        let per_second = self.count as f64 / seconds;
        #[expect(clippy::cast_precision_loss, reason = "for people")]
        let bits = bytes as f64 * 8.0;
        let latencies = &self.latencies;
        Outcome {
            version: version_name(stats.and_then(|stats| stats.version)),
            messages: self.count,
            seconds,
            per_second,
            megabits_per_second: per_second * bits / 1e6,
            p50_us: latencies.value_at_quantile(0.5),
            p90_us: latencies.value_at_quantile(0.9),
            p99_us: latencies.value_at_quantile(0.99),
            p999_us: latencies.value_at_quantile(0.999),
            max_us: latencies.max(),
            resent: stats.map_or(0, |stats| stats.connection.data_resent),
        }
    }
}

/// The sending task.
struct Sender {
    client: Arc<Client>,
    room: Arc<Semaphore>,
    /// The number of messages written. Shared, so that it survives the task's cancellation.
    written: Arc<AtomicU64>,
    begun: Instant,
    length: Duration,
    bytes: usize,
    rate: Option<f64>,
}

impl Sender {
    /// Sends until the deadline. Cancel-safe.
    async fn run(self) -> Result<()> {
        let mut number = 0;
        loop {
            let due = match self.rate {
                None => self.begun.elapsed(),
                #[expect(clippy::cast_precision_loss, reason = "exact up to 2^53 messages")]
                Some(rate) => {
                    Duration::try_from_secs_f64(number as f64 / rate).unwrap_or(Duration::MAX)
                }
            };
            if due >= self.length {
                return Ok(());
            }
            if self.rate.is_some() {
                tokio::time::sleep_until((self.begun + due).into()).await;
            }
            self.room.acquire().await?.forget();
            let message = write_stamp(number, due, self.bytes);
            self.client.write(message).await?;
            number += 1;
            self.written.store(number, Ordering::Release);
        }
    }
}

fn write_stamp(number: u64, due: Duration, bytes: usize) -> Bytes {
    let mut message = BytesMut::with_capacity(bytes);
    message.put_u64_le(number);
    message.put_u64_le(u64::try_from(due.as_nanos()).unwrap_or(u64::MAX));
    message.resize(bytes, 0);
    message.freeze()
}

fn read_stamp(message: &[u8]) -> Result<(u64, Duration)> {
    let number = message.first_chunk().copied().map(u64::from_le_bytes);
    let due = message.get(8..).and_then(|rest| rest.first_chunk());
    let due = due.copied().map(u64::from_le_bytes);
    let (number, due) = number.zip(due).context("the peer is not an echo server")?;
    Ok((number, Duration::from_nanos(due)))
}

fn print(outcome: &Outcome, json: bool) -> Result<()> {
    let mut out = io::stdout().lock();
    if json {
        writeln!(out, "{}", serde_json::to_string(outcome)?)?;
        return Ok(());
    }
    let Outcome { version, messages, seconds, per_second, megabits_per_second, resent, .. } =
        outcome;
    writeln!(out, "{version}: {messages} echoes in {seconds:.2} s")?;
    writeln!(
        out,
        "{per_second:.0} messages/s each way, {megabits_per_second:.2} Mbit/s, \
         {resent} retransmitted"
    )?;
    writeln!(
        out,
        "round trip: p50 {}  p90 {}  p99 {}  p99.9 {}  max {}",
        span(outcome.p50_us),
        span(outcome.p90_us),
        span(outcome.p99_us),
        span(outcome.p999_us),
        span(outcome.max_us)
    )?;
    Ok(())
}

fn span(microseconds: u64) -> String {
    format!("{:.1?}", Duration::from_micros(microseconds))
}
