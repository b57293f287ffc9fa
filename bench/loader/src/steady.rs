//! Open-loop writes over RESP. Reports latency from when each was due, the number of failures, and
//! how long a key was unwritable.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use kv_core::hash_slot;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::{Steady, key, summary, value};

pub async fn run(args: Steady) -> Result<()> {
    let mut slots = (0..args.keys).map(|number| hash_slot(&key(number)));
    let has_keys = slots.any(|slot| args.slots.contains(slot));
    ensure!(has_keys, "no key is in these slots");
    let began = Instant::now();
    let mut clients = JoinSet::new();
    for client in 0..args.clients {
        clients.spawn(write(args.clone(), client, began));
    }
    let (mut latency, mut operations, mut errors) = (Histogram::new(3)?, 0, 0);
    let mut first = None;
    while let Some(done) = clients.join_next().await {
        let done = done??;
        latency.add(&done.latency)?;
        operations += done.operations;
        errors += done.errors;
        first = first.or(done.first_error);
    }
    let seconds = began.elapsed().as_secs_f64();
    let mut found = summary(operations, errors, seconds, &latency);
    found["longest_us"] = json!(latency.max());
    found["first_error"] = json!(first);
    println!("{found}");
    Ok(())
}

struct Done {
    latency: Histogram<u64>,
    operations: u64,
    errors: u64,
    first_error: Option<String>,
}

/// Runs one client. Its writes are due at even intervals, and latency counts from then.
async fn write(args: Steady, client: u64, began: Instant) -> Result<Done> {
    let stream = TcpStream::connect(&args.endpoint).await;
    let stream = stream.context(args.endpoint.clone())?;
    stream.set_nodelay(true)?;
    let (answers, mut requests) = stream.into_split();
    let mut answers = BufReader::new(answers).lines();
    let mut done = Done {
        latency: Histogram::new(3)?,
        operations: 0,
        errors: 0,
        first_error: None,
    };
    let pause = Duration::from_secs_f64(args.clients as f64 * args.pipeline as f64 / args.rate);
    let end = began + Duration::from_secs_f64(args.seconds);
    let mut due = began + pause.mul_f64(client as f64 / args.clients as f64);
    let mut number = client * 1_000_003;
    while due < end {
        sleep_until(due).await;
        let mut request = Vec::new();
        for _ in 0..args.pipeline {
            let key = loop {
                number = number
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                let key = key((number >> 33) % args.keys);
                if args.slots.contains(hash_slot(&key)) {
                    break key;
                }
            };
            let value = value(args.value_bytes, number);
            request.extend_from_slice(format!("*3\r\n$3\r\nSET\r\n${}\r\n", key.len()).as_bytes());
            request.extend_from_slice(&key);
            request.extend_from_slice(format!("\r\n${}\r\n", value.len()).as_bytes());
            request.extend_from_slice(&value);
            request.extend_from_slice(b"\r\n");
        }
        requests.write_all(&request).await?;
        for _ in 0..args.pipeline {
            let line = answers.next_line().await?.context("the server hung up")?;
            if line != "+OK" {
                done.errors += 1;
                done.first_error.get_or_insert(line);
            }
            done.operations += 1;
        }
        done.latency.record(due.elapsed().as_micros() as u64)?;
        due += pause;
    }
    Ok(done)
}
