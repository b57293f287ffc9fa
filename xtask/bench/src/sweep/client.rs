//! The client of a sweep.
//!
//! redis-benchmark cannot stop after a time or send each key once, and the costs of a sweep's
//! commands differ by five orders of magnitude.

use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use super::{CONNECTIONS, LARGE_VALUE_BYTES, Load, PIPELINE, Pace, SCRIPT, VALUE_BYTES};

const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// A prime, so that its multiples visit every key once, in a scattered order.
const STRIDE: u64 = 611_953;

/// The connections to one server.
pub(crate) struct Client {
    connections: Vec<BufReader<TcpStream>>,
    digest: String,
}

impl Client {
    pub(crate) fn new(port: u16) -> io::Result<Self> {
        let digest = call(&mut connect(port)?, &["SCRIPT", "LOAD", SCRIPT])?;
        let connections = (0..CONNECTIONS).map(|_| connect(port)).collect::<io::Result<_>>()?;
        Ok(Self { connections, digest })
    }

    /// Sends a pipeline on every connection, reads the replies, and starts again. Returns the
    /// number of operations.
    pub(crate) fn send(&mut self, load: &Load, duration: Duration) -> io::Result<u64> {
        let template = Template::new(load, &self.digest);
        let (connections, depth, count) = match load.pace {
            Pace::Pipelined => (CONNECTIONS, PIPELINE, u64::MAX),
            Pace::Unpipelined => (CONNECTIONS, 1, u64::MAX),
            Pace::Single => (1, 1, u64::MAX),
            Pace::Once => (CONNECTIONS, PIPELINE, load.numbers),
            Pace::InOrder => (1, PIPELINE * 64, load.numbers),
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
    places: Vec<(usize, u64)>,
    commands: u64,
    numbers: u64,
}

impl Template {
    const NUMBER: &str = "######";

    fn new(load: &Load, digest: &str) -> Self {
        let line = load.line.replace('#', Self::NUMBER).replace("DIGEST", digest);
        let line = line.replace("VALUE", &"v".repeat(VALUE_BYTES));
        let line = line.replace("LARGE", &"v".repeat(LARGE_VALUE_BYTES));
        let (bytes, places, numbers) = (Vec::new(), Vec::new(), load.numbers);
        let mut template = Self { bytes, places, commands: 0, numbers };
        for command in line.split(';') {
            let text = encode(&Vec::from_iter(command.split(' ')));
            let ends = text.match_indices(Self::NUMBER).map(|(at, it)| at + it.len());
            template.places.extend(ends.map(|end| template.bytes.len() + end).zip(0..));
            template.bytes.extend(text.replace('#', "0").into_bytes());
            template.commands += 1;
        }
        template
    }

    /// Appends an operation. The numbers of one command differ, and its commands have the same ones.
    fn write(&self, operation: u64, request: &mut Vec<u8>) {
        let start = request.len();
        request.extend_from_slice(&self.bytes);
        for (end, index) in &self.places {
            let mut number = (operation + index * (self.numbers / 3)) * STRIDE % self.numbers;
            for digit in request[..start + end].iter_mut().rev().take(Self::NUMBER.len()) {
                (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
            }
        }
    }
}

pub(crate) fn connect(port: u16) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(1 << 16, stream))
}

fn encode(words: &[&str]) -> String {
    let bulks = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    [format!("*{}\r\n", words.len())].into_iter().chain(bulks).collect()
}

/// Runs a command whose reply is a number or a line of text.
pub(crate) fn call(connection: &mut BufReader<TcpStream>, words: &[&str]) -> io::Result<String> {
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
    use super::super::load;
    use super::*;

    #[test]
    fn the_commands_of_an_operation_share_their_keys() {
        let (template, mut request) =
            (Template::new(&load("", "MGET a# b#;GET a#"), ""), Vec::new());
        template.write(1, &mut request);
        let (first, second) = ("a011953", "b041302");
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
