//! The CPU time of every family of Redis commands, in one region and in one Valkey.
//!
//! The load has a client of its own. redis-benchmark cannot stop after a time, and the costs of
//! these commands differ by five orders of magnitude.

use std::fs;
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::loads::{COUNT, FILL, LOADS, Load, MEAN_RATIO_MAX, Pace, SCRIPT};
use super::system::{START_TIMEOUT, System, valkey_version};
use crate::process::{Server, cpu_time};
use crate::report::{Row, Table, median};
use crate::rows::Rows;
use crate::systems::{clean, free_ports};
use crate::{BenchArgs, build_kontiki};

const CONNECTIONS: usize = 50;
const PIPELINE: u64 = 16;
const VALUE_BYTES: usize = 100;
const LARGE_VALUE_BYTES: usize = 32 << 10;

/// A prime, so that its multiples visit every key once, in a scattered order.
const STRIDE: u64 = 611_953;

/// The CPU time of this pause after a load counts too: the hub merges writes after their replies.
const TAIL: Duration = Duration::from_millis(350);

/// A filled server, with its clients.
struct Subject {
    server: Server,
    connections: Vec<BufReader<TcpStream>>,
    digest: String,
}

/// Without Valkey, its column is empty.
pub(super) fn run(args: &BenchArgs, directory: &Path) -> Result<Table> {
    let (kontiki, systems) = (build_kontiki()?, System::installed());
    let (directory, seconds) = (directory.join("sweep"), args.seconds_or(2));
    let mut samples = LOADS.map(|_| [Vec::new(), Vec::new()]);
    for round in 1..=args.rounds {
        eprintln!("round {round} of the commands");
        clean(&directory)?;
        let start = |system: &System| Subject::start(*system, &kontiki, &directory);
        let mut subjects = systems.iter().map(start).collect::<Result<Vec<_>>>()?;
        for (load, samples) in LOADS.iter().zip(&mut samples) {
            // The systems alternate, so that a change of the machine's speed affects both.
            for ((subject, samples), system) in subjects.iter_mut().zip(samples).zip(&systems) {
                let cpu_us = subject.measure(load, Duration::from_secs(seconds));
                let cpu_us = cpu_us.with_context(|| format!("{} at {system:?}", load.name))?;
                eprintln!("  {}, {system:?}: {cpu_us:.2} us", load.name);
                samples.push(cpu_us);
            }
        }
    }
    clean(&directory)?;
    Ok(Table {
        name: "geo-store-commands",
        title: "The geo store's commands beside Valkey",
        method: format!(
            "One region and one Valkey {} sync every write before they acknowledge it. Each has\n\
             100,000 strings, small hashes and small sets, and one hash and one set of 100,000\n\
             elements. A small value has {VALUE_BYTES} B, and a large one {} KiB. Each load runs for\n\
             {seconds} s on {CONNECTIONS} connections with pipelines of {PIPELINE}. Whole large collections are read\n\
             one at a time, and removals and new members are sent once for each key. The figures\n\
             are the server's CPU time per operation.",
            valkey_version(),
            LARGE_VALUE_BYTES >> 10,
        ),
        rows: rows(&samples.map(|it| it.map(median).into())),
        command: args.command(&[Rows::Commands]),
    })
}

/// The geometric mean, and then every load.
fn rows(pairs: &[(Option<f64>, Option<f64>); LOADS.len()]) -> Vec<Row> {
    let mean = |times_us: [Option<f64>; LOADS.len()]| {
        Some(times_us.into_iter().product::<Option<f64>>()?.powf(1.0 / LOADS.len() as f64))
    };
    let means = (mean(pairs.map(|it| it.0)), mean(pairs.map(|it| it.1)));
    let loads = LOADS.iter().zip(pairs).map(|(it, pair)| (it.name, *pair, it.ratio_max));
    let all = [("all commands, geometric mean", means, Some(MEAN_RATIO_MAX))].into_iter();
    let row = |(name, pair, ratio_max): (&str, _, Option<f64>)| {
        let row = Row::at_most(name, pair, "Valkey", "us");
        match ratio_max {
            Some(ratio_max) => row.with_ratio_at_most(ratio_max),
            None => row.reported(),
        }
    };
    all.chain(loads).map(row).collect()
}

impl Subject {
    fn start(system: System, kontiki: &Path, directory: &Path) -> Result<Self> {
        let directory = directory.join(if system == System::Valkey { "valkey" } else { "kontiki" });
        fs::create_dir_all(&directory)?;
        let port = free_ports()?;
        let is_ready = || call(&mut connect(port)?, &["EXISTS", "large"]).map(drop);
        let server = system.start(kontiki, (&directory, port), true, is_ready)?;
        let digest = call(&mut connect(port)?, &["SCRIPT", "LOAD", SCRIPT])?;
        let connections = (0..CONNECTIONS).map(|_| connect(port)).collect::<io::Result<_>>()?;
        let mut subject = Self { server, connections, digest };
        for load in &FILL {
            subject.send(load, Duration::ZERO).context(load.name)?;
        }
        thread::sleep(TAIL);
        Ok(subject)
    }

    /// The microseconds of CPU time for one operation.
    fn measure(&mut self, load: &Load, duration: Duration) -> io::Result<f64> {
        let pids = self.server.pids();
        let before = cpu_time(&pids);
        let operations = self.send(load, duration)?;
        thread::sleep(TAIL);
        Ok(cpu_time(&pids).saturating_sub(before).as_secs_f64() * 1e6 / operations as f64)
    }

    /// Sends a pipeline on every connection, reads the replies, and starts again. Returns the
    /// number of operations.
    fn send(&mut self, load: &Load, duration: Duration) -> io::Result<u64> {
        let template = Template::new(load.line, &self.digest);
        let (connections, depth, count) = match load.pace {
            Pace::Pipelined => (CONNECTIONS, PIPELINE, u64::MAX),
            Pace::Single => (1, 1, u64::MAX),
            Pace::Once(count) => (CONNECTIONS, PIPELINE, count),
        };
        let (started, mut sent, mut request) = (Instant::now(), 0, Vec::new());
        while sent < count && (count < u64::MAX || started.elapsed() < duration) {
            let mut pending = Vec::new();
            for connection in &mut self.connections[..connections] {
                let numbers = sent..count.min(sent + depth);
                pending.push((numbers.end - sent) * template.commands);
                sent = numbers.end;
                request.clear();
                numbers.for_each(|number| template.write(number, &mut request));
                connection.get_mut().write_all(&request)?;
            }
            for (connection, replies) in self.connections.iter_mut().zip(pending) {
                skip_replies(connection, replies)?;
            }
        }
        Ok(sent)
    }
}

/// The encoded commands of one operation, and the places of their numbers.
struct Template {
    bytes: Vec<u8>,
    /// The end of each number, and how many precede it in its command.
    numbers: Vec<(usize, u64)>,
    commands: u64,
}

impl Template {
    const NUMBER: &str = "############";

    fn new(line: &str, digest: &str) -> Self {
        let line = line.replace('#', Self::NUMBER).replace("DIGEST", digest);
        let line = line.replace("VALUE", &"v".repeat(VALUE_BYTES));
        let line = line.replace("LARGE", &"v".repeat(LARGE_VALUE_BYTES));
        let mut template = Self { bytes: Vec::new(), numbers: Vec::new(), commands: 0 };
        for command in line.split(';') {
            let text = encode(&Vec::from_iter(command.split(' ')));
            let ends = text.match_indices(Self::NUMBER).map(|(at, it)| at + it.len());
            template.numbers.extend(ends.map(|end| template.bytes.len() + end).zip(0..));
            template.bytes.extend(text.replace('#', "0").into_bytes());
            template.commands += 1;
        }
        template
    }

    /// Appends an operation. The keys of one command differ, and its commands have the same ones.
    fn write(&self, operation: u64, request: &mut Vec<u8>) {
        let start = request.len();
        request.extend_from_slice(&self.bytes);
        for (end, index) in &self.numbers {
            let mut number = (operation + index * COUNT / 3) * STRIDE % COUNT;
            for digit in request[..start + end].iter_mut().rev().take(Self::NUMBER.len()) {
                (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
            }
        }
    }
}

fn connect(port: u16) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(1 << 16, stream))
}

fn encode(words: &[&str]) -> String {
    let bulks = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    [format!("*{}\r\n", words.len())].into_iter().chain(bulks).collect()
}

/// Runs a command whose reply is a number or a line of text.
fn call(connection: &mut BufReader<TcpStream>, words: &[&str]) -> io::Result<String> {
    connection.get_mut().write_all(encode(words).as_bytes())?;
    let mut line = String::new();
    if read_head(connection, &mut line)?.0 == '$' {
        line.clear();
        connection.read_line(&mut line)?;
    }
    Ok(line.trim_end().to_owned())
}

/// Reads replies, none of which may be or contain an error.
fn skip_replies(input: &mut impl BufRead, mut count: u64) -> io::Result<()> {
    let mut line = String::new();
    while count > 0 {
        count -= 1;
        match read_head(input, &mut line)? {
            ('*', Some(length)) => count += length,
            ('$', Some(length)) => drop(io::copy(&mut input.take(length + 2), &mut io::sink())?),
            _ => {}
        }
    }
    Ok(())
}

/// The type of the next value, and its length if it has one.
fn read_head(input: &mut impl BufRead, line: &mut String) -> io::Result<(char, Option<u64>)> {
    line.clear();
    input.read_line(line)?;
    match line.chars().next() {
        Some(kind @ ('*' | '$' | '+' | ':')) => Ok((kind, line[1..].trim_end().parse().ok())),
        _ => Err(io::Error::other(format!("unexpected reply: {line:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_of_an_operation_share_their_keys() {
        let (template, mut request) = (Template::new("MGET a# b#;GET a#", ""), Vec::new());
        template.write(1, &mut request);
        let (first, second) = ("a000000011953", "b000000041302");
        let expected = encode(&["MGET", first, second]) + &encode(&["GET", first]);
        assert_eq!((String::from_utf8(request).unwrap(), template.commands), (expected, 2));
    }

    #[test]
    fn an_error_within_a_reply_fails_the_load() {
        let mut input = &b"*2\r\n$3\r\n-\r\n\r\n$-1\r\n:1\r\n*1\r\n-OOM\r\n"[..];
        skip_replies(&mut input, 2).unwrap();
        assert!(skip_replies(&mut input, 1).unwrap_err().to_string().contains("OOM"));
    }
}
