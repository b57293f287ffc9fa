//! One client that reads a key over RESP, from each server in turn, on a schedule.
//!
//! It is a plain thread with one connection to each server, so the latencies include no task
//! scheduling in the client. Alternating between the servers exposes them to the same background
//! load.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use serde_json::Value;

use crate::{Single, key, summary, value};

const KEY: &str = "single";
const VALUE_BYTES: usize = 64;

struct Server {
    connection: BufReader<TcpStream>,
    latency: Histogram<u64>,
}

impl Server {
    fn new(endpoint: &str) -> Result<Self> {
        let stream = TcpStream::connect(endpoint).context(endpoint.to_owned())?;
        stream.set_nodelay(true)?;
        let mut server = Self {
            connection: BufReader::new(stream),
            latency: Histogram::new(3)?,
        };
        let value = String::from_utf8(value(VALUE_BYTES, 0))?;
        let answer = server.ask(&format!("SET {KEY} {value}\r\n"))?;
        ensure!(answer == "+OK", "{endpoint} says: {answer}");
        Ok(server)
    }

    /// Sends an inline command, and returns the first line of the reply.
    fn ask(&mut self, command: &str) -> Result<String> {
        self.connection.get_mut().write_all(command.as_bytes())?;
        let mut line = String::new();
        self.connection.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }

    fn get(&mut self, key: &str) -> Result<()> {
        let began = Instant::now();
        let answer = self.ask(&format!("GET {key}\r\n"))?;
        ensure!(answer == format!("${VALUE_BYTES}"), "GET says: {answer}");
        self.connection.read_exact(&mut [0; VALUE_BYTES + 2])?;
        self.latency.record(began.elapsed().as_micros() as u64)?;
        Ok(())
    }
}

pub fn run(args: &Single) -> Result<()> {
    let servers: Result<Vec<Server>> = args.endpoints.iter().map(|it| Server::new(it)).collect();
    let mut servers = servers?;
    let (began, pause) = (Instant::now(), Duration::from_secs_f64(1.0 / args.rate));
    let mut due = began;
    while began.elapsed().as_secs_f64() < args.seconds {
        for server in &mut servers {
            // A late client does not catch up: its next read would only hit the same stall.
            due = (due + pause).max(Instant::now());
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let name = match args.keys {
                Some(keys) => String::from_utf8(key(server.latency.len() % keys))?,
                None => KEY.to_owned(),
            };
            server.get(&name)?;
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    let each = servers.iter().map(|server| &server.latency);
    let results: Value = each
        .map(|latency| summary(latency.len(), 0, seconds, latency))
        .collect();
    println!("{results}");
    Ok(())
}
