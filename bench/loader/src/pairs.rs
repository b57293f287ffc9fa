//! Each write is followed by a read of the same key, in long pipelines on one connection.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;

use crate::{Pairs, key, summary, value};

/// The number of pairs that are sent before their replies are read.
const PIPELINE: u64 = 1_000;

pub fn run(args: &Pairs) -> Result<()> {
    let stream = TcpStream::connect(&args.endpoint).context(args.endpoint.clone())?;
    stream.set_nodelay(true)?;
    let mut answers = BufReader::new(stream.try_clone()?);
    let mut latency = Histogram::new(3)?;
    let began = Instant::now();
    let warm = began + Duration::from_secs_f64(args.warmup);
    let end = warm + Duration::from_secs_f64(args.seconds);
    let (mut next, mut operations) = (0, 0);
    while Instant::now() < end {
        let numbers = next..next + PIPELINE;
        next = numbers.end;
        let began = Instant::now();
        let mut stream = stream.try_clone()?;
        let (values, keys) = (args.value_bytes, args.keys);
        let sent = numbers.clone();
        let writer = thread::spawn(move || stream.write_all(&pipeline(sent, keys, values)));
        for number in numbers {
            check(&mut answers, &value(values, number))?;
        }
        writer.join().expect("the writer does not panic")?;
        if began >= warm {
            latency.record(began.elapsed().as_micros() as u64)?;
            operations += 2 * PIPELINE;
        }
    }
    let seconds = warm.elapsed().as_secs_f64();
    println!("{}", summary(operations, 0, seconds, &latency));
    Ok(())
}

fn pipeline(numbers: std::ops::Range<u64>, keys: u64, value_bytes: usize) -> Vec<u8> {
    let mut request = Vec::new();
    for number in numbers {
        let (key, value) = (key(number % keys), value(value_bytes, number));
        for words in [&[&b"SET"[..], &key, &value][..], &[b"GET", &key]] {
            request.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
            for word in words {
                request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                request.extend_from_slice(word);
                request.extend_from_slice(b"\r\n");
            }
        }
    }
    request
}

/// Reads the replies to one pair.
fn check(answers: &mut BufReader<TcpStream>, value: &[u8]) -> Result<()> {
    let expected = format!("+OK\r\n${}\r\n", value.len());
    for expected in expected.split_inclusive('\n') {
        let mut line = String::new();
        answers.read_line(&mut line)?;
        ensure!(line == expected, "expected {expected:?}, got {line:?}");
    }
    let mut bytes = vec![0; value.len() + 2];
    answers.read_exact(&mut bytes)?;
    ensure!(bytes.starts_with(value), "a read misses its own write");
    Ok(())
}
