//! Load generator for the text game: many players, each with a telnet connection and one command a
//! second.
//!
//! Each player signs up and walks to its assigned room; then reply latency is measured. A reply is
//! recognized by text that only it contains, so other players' output is not mistaken for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Parser, Subcommand};
use hdrhistogram::Histogram;
use memchr::memmem;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

/// Rooms on each side of the world.
const SIDE: u64 = 32;

/// Concurrent logins.
const LOGINS_MAX: usize = 64;

const PASSWORD: &str = "secret1";

/// The timeout for a reply.
const DEADLINE: Duration = Duration::from_secs(60);

const NANOS: u64 = 1_000_000_000;

/// Load for the text game.
#[derive(Debug, Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print a world with 1,024 rooms.
    World,
    /// Play.
    Play {
        /// Where telnet clients connect.
        #[arg(long)]
        at: String,
        #[arg(long, default_value_t = 5_000)]
        players: u64,
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        /// The game's processes, to measure their CPU time per command.
        #[arg(long, value_delimiter = ',')]
        pids: Vec<u32>,
    },
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<()> {
    match Args::parse().command {
        Command::World => {
            print!("{}", world());
            Ok(())
        }
        Command::Play {
            at,
            players,
            seconds,
            pids,
        } => play(at, players, seconds, &pids).await,
    }
}

fn room(x: u64, y: u64) -> String {
    format!("room-{x}-{y}")
}

fn world() -> String {
    let middle = SIDE / 2;
    let mut text = format!(
        "name = \"Grid\"\nstart = \"{}\"\nwelcome = \"A grid.\"\nintro = \"Walk.\"\n",
        room(middle, middle)
    );
    for x in 0..SIDE {
        for y in 0..SIDE {
            let mut exits = Vec::new();
            let mut exit = |is_there, way, x: u64, y: u64| {
                if is_there {
                    exits.push(format!("{way} = \"{}\"", room(x, y)));
                }
            };
            exit(x > 0, "west", x.wrapping_sub(1), y);
            exit(x + 1 < SIDE, "east", x + 1, y);
            exit(y > 0, "north", x, y.wrapping_sub(1));
            exit(y + 1 < SIDE, "south", x, y + 1);
            text += &format!(
                "\n[[room]]\nid = \"{}\"\nname = \"Room {x}, {y}\"\ntext = \"A square of stone, as far as anybody \
                 remembers. Lines lead from it to its neighbours.\"\nexits = {{ {} }}\n",
                room(x, y),
                exits.join(", ")
            );
        }
    }
    text
}

/// The user and system CPU time of these processes, in microseconds.
fn cpu_time(pids: &[u32]) -> Result<[f64; 2]> {
    let mut sum = [0.0; 2];
    for pid in pids {
        let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The process name may contain spaces. A tick in /proc is 10 ms.
        let (_, rest) = text.rsplit_once(')').context("a name ends")?;
        let fields = rest.split_whitespace().skip(11);
        for (sum, ticks) in sum.iter_mut().zip(fields) {
            *sum += ticks.parse::<f64>()? * 1e4;
        }
    }
    Ok(sum)
}

async fn play(at: String, players: u64, seconds: u64, pids: &[u32]) -> Result<()> {
    // Each connection needs a file descriptor.
    let limit = getrlimit(Resource::Nofile);
    let all = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    setrlimit(Resource::Nofile, all)?;
    let (logins, inside) = (
        Arc::new(Semaphore::new(LOGINS_MAX)),
        Arc::new(AtomicU64::new(0)),
    );
    // The start and end of the measurement.
    let (go, span) = watch::channel(None);
    let mut all = JoinSet::new();
    let begun = Instant::now();
    for number in 0..players {
        let (at, logins, inside, span) = (
            at.clone(),
            Arc::clone(&logins),
            Arc::clone(&inside),
            span.clone(),
        );
        all.spawn(async move {
            let mut player = {
                let _place = logins.acquire().await?;
                let name = name(number);
                let come = Player::come(&at, &name, number);
                timeout(DEADLINE, come)
                    .await
                    .with_context(|| format!("{name}: login timed out"))??
            };
            player.spread_out().await?;
            inside.fetch_add(1, Ordering::Relaxed);
            player.measure(span).await
        });
    }
    while inside.load(Ordering::Relaxed) < players {
        if let Some(ended) = all.try_join_next() {
            ended??;
            bail!("a player ended too early");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    eprintln!("all logged in at {:.0} s", begun.elapsed().as_secs_f64());
    let start = tokio::time::Instant::now() + Duration::from_secs(3);
    go.send_replace(Some((start, start + Duration::from_secs(seconds))));
    sleep_until(start).await;
    let before = cpu_time(pids)?;
    // One histogram per second, to distinguish a stall from overload.
    let mut by_second = vec![Histogram::<u64>::new(3)?; seconds as usize];
    // All players stay until the last reply: 5,000 logouts would distort the measurement.
    let mut stay = Vec::new();
    while let Some(measured) = all.join_next().await {
        let (player, latencies) = measured??;
        for (second, nanos) in by_second.iter_mut().zip(latencies) {
            second.record(nanos)?;
        }
        stay.push(player);
    }
    let after = cpu_time(pids)?;
    let mut latencies = Histogram::<u64>::new(3)?;
    let mut slowest = Vec::new();
    for second in &by_second {
        latencies.add(second)?;
        slowest.push((second.value_at_quantile(0.99) / 1_000_000).to_string());
    }
    eprintln!(
        "p99 reply latency in each second, in milliseconds: {}",
        slowest.join(" ")
    );
    let each = |at: usize| (after[at] - before[at]) / latencies.len() as f64;
    let millis = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e6;
    let report = serde_json::json!({
        "per_second": latencies.len() as f64 / seconds as f64,
        "p50_ms": millis(0.5),
        "p99_ms": millis(0.99),
        "max_ms": millis(1.0),
        "user_us": each(0),
        "system_us": each(1),
    });
    println!("{report}");
    Ok(())
}

/// Encodes a number as a name, since names may contain only letters.
fn name(mut number: u64) -> String {
    let mut name = "bot".to_owned();
    for _ in 0..4 {
        name.push(char::from(b'a' + (number % 26) as u8));
        number /= 26;
    }
    name
}

struct Player {
    stream: TcpStream,
    seen: Vec<u8>,
    random: u64,
    number: u64,
}

impl Player {
    async fn come(at: &str, name: &str, number: u64) -> Result<Self> {
        let mut player = Self {
            stream: TcpStream::connect(at).await?,
            seen: Vec::new(),
            random: (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            number,
        };
        player.stream.set_nodelay(true)?;
        player.until("your name?").await?;
        for (line, answer) in [
            (name, "new here?"),
            ("yes", "Password:"),
            (PASSWORD, "again:"),
            (PASSWORD, "reader?"),
            ("no", "Exits:"),
        ] {
            player.ask(line, answer).await?;
        }
        Ok(player)
    }

    /// A pseudo-random number below `below` (xorshift).
    fn draw(&mut self, below: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) % below
    }

    /// Walks to the player's assigned room, which about five players share.
    async fn spread_out(&mut self) -> Result<()> {
        let (x, y) = (self.number % SIDE, self.number / SIDE % SIDE);
        let (across, down) = (x.abs_diff(SIDE / 2), y.abs_diff(SIDE / 2));
        let ways = [
            (if x < SIDE / 2 { "west" } else { "east" }, across),
            (if y < SIDE / 2 { "north" } else { "south" }, down),
        ];
        for (way, steps) in ways {
            for _ in 0..steps {
                self.ask(way, "Exits:").await?;
            }
        }
        Ok(())
    }

    /// Sends one command a second, at a per-player offset. Returns the latencies in nanoseconds.
    async fn measure(
        mut self,
        mut span: watch::Receiver<Option<(tokio::time::Instant, tokio::time::Instant)>>,
    ) -> Result<(Self, Vec<u64>)> {
        let (start, end) = span
            .wait_for(Option::is_some)
            .await?
            .context("it was set")?;
        let mut latencies = Vec::new();
        let mut due = start + Duration::from_nanos(self.draw(NANOS));
        while due < end {
            sleep_until(due).await;
            let (line, answer) = match self.draw(20) {
                0..=9 => ("look".to_owned(), "Exits:".to_owned()),
                10..=13 => {
                    let way = ["north", "south", "west", "east"][self.draw(4) as usize];
                    (way.to_owned(), "Exits:".to_owned())
                }
                14..=15 => {
                    let drawn = self.draw(NANOS);
                    let text = format!("{} and {drawn}", self.number);
                    (format!("say {text}"), format!("\"{text}\""))
                }
                16..=17 => ("inventory".to_owned(), "Computers:".to_owned()),
                _ => ("help look".to_owned(), "Also:".to_owned()),
            };
            self.ask(&line, &answer).await?;
            // Measured from when it was due, to avoid coordinated omission.
            latencies.push(due.elapsed().as_nanos() as u64);
            due += Duration::from_secs(1);
        }
        Ok((self, latencies))
    }

    /// Sends a line, and waits for its answer.
    async fn ask(&mut self, line: &str, answer: &str) -> Result<()> {
        self.stream
            .write_all(format!("{line}\r\n").as_bytes())
            .await?;
        self.until(answer)
            .await
            .with_context(|| format!("{line} has no answer"))
    }

    /// Reads until `text` arrives, and discards the input up to its end.
    async fn until(&mut self, text: &str) -> Result<()> {
        let mut from = 0;
        loop {
            if let Some(start) = memmem::find(&self.seen[from..], text.as_bytes()) {
                self.seen.drain(..from + start + text.len());
                return Ok(());
            }
            from = self.seen.len().saturating_sub(text.len());
            let count = timeout(DEADLINE, self.stream.read_buf(&mut self.seen)).await??;
            ensure!(count > 0, "the connection was closed");
        }
    }
}
