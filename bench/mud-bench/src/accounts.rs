//! Creates many accounts as copies of one, so that the password is hashed only once.

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// The pipeline depth.
const TOGETHER: usize = 500;

/// The key of a player's account.
fn key(name: &str) -> String {
    format!("accounts/mud/person/{name}")
}

/// Copies the first player's account, with its password, to all others. All names have the same
/// length, so replacing the name in the record suffices.
pub(crate) async fn copy(at: &str, first: &str, names: impl Iterator<Item = String>) -> Result<()> {
    let mut database = BufReader::new(TcpStream::connect(at).await?);
    let get = command(&[b"GET", key(first).as_bytes()]);
    database.write_all(&get).await?;
    let mut length = String::new();
    database.read_line(&mut length).await?;
    let length = length.trim_end().strip_prefix('$');
    let length = length.and_then(|length| length.parse::<usize>().ok());
    let mut record = vec![0; length.with_context(|| format!("{first} has no account"))? + 2];
    database.read_exact(&mut record).await?;
    record.truncate(record.len() - 2);
    let place = record
        .windows(first.len())
        .position(|it| it == first.as_bytes());
    let place = place.context("an account has its owner's name")?;

    let names: Vec<String> = names.collect();
    for some in names.chunks(TOGETHER) {
        let mut commands = Vec::new();
        for name in some {
            ensure!(name.len() == first.len(), "{name} is too long or too short");
            record[place..place + name.len()].copy_from_slice(name.as_bytes());
            commands.extend(command(&[b"SET", key(name).as_bytes(), &record]));
        }
        database.write_all(&commands).await?;
        for name in some {
            let mut answer = String::new();
            database.read_line(&mut answer).await?;
            ensure!(answer == "+OK\r\n", "{name} gets no account: {answer}");
        }
    }
    Ok(())
}

/// A command in RESP.
fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}
