//! Reads and updates of whole records, over RESP or etcd's gRPC interface.

use anyhow::{Result, bail, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use crate::System;
use crate::calls::etcd::kv_client::KvClient;
use crate::calls::etcd::{PutRequest, RangeRequest};

/// etcd is fastest with few connections.
const ETCD_CONNECTIONS: usize = 4;

#[derive(Debug)]
pub enum Client {
    Resp(BufReader<TcpStream>),
    Etcd(KvClient<Channel>),
}

impl Client {
    pub async fn pool(system: System, endpoint: &str, count: usize) -> Result<Vec<Self>> {
        let mut clients = Vec::new();
        match system {
            System::Resp => {
                for _ in 0..count {
                    let stream = TcpStream::connect(endpoint).await?;
                    stream.set_nodelay(true)?;
                    clients.push(Self::Resp(BufReader::new(stream)));
                }
            }
            System::Etcd => {
                let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?;
                let mut connections = Vec::new();
                for _ in 0..ETCD_CONNECTIONS {
                    connections.push(KvClient::new(endpoint.connect().await?));
                }
                clients.extend(connections.into_iter().cycle().take(count).map(Self::Etcd));
            }
            other => bail!("ycsb does not speak {other:?}: use resp or etcd"),
        }
        Ok(clients)
    }

    /// Reads a record, which must exist. etcd's reads are linearizable by default.
    pub async fn read(&mut self, key: &[u8], value_bytes: usize) -> Result<()> {
        match self {
            Self::Resp(stream) => {
                let reply = ask(stream, &[b"GET", key]).await?;
                let length = reply
                    .strip_prefix('$')
                    .and_then(|it| it.trim_end().parse().ok());
                ensure!(
                    length == Some(value_bytes),
                    "GET: {reply:?}; run `fill` first"
                );
                stream.read_exact(&mut vec![0; value_bytes + 2]).await?;
            }
            Self::Etcd(client) => {
                let key = key.to_vec().into();
                let reply = client.range(RangeRequest { key }).await?.into_inner();
                ensure!(reply.count == 1, "a record is missing; run `fill` first");
            }
        }
        Ok(())
    }

    pub async fn update(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<()> {
        match self {
            Self::Resp(stream) => {
                let reply = ask(stream, &[b"SET", &key, &value]).await?;
                ensure!(reply == "+OK\r\n", "SET: {reply:?}");
            }
            Self::Etcd(client) => {
                let (key, value) = (key.into(), value.into());
                client.put(PutRequest { key, value }).await?;
            }
        }
        Ok(())
    }
}

/// Sends a command and returns the first line of its reply.
async fn ask(stream: &mut BufReader<TcpStream>, words: &[&[u8]]) -> Result<String> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        request.extend_from_slice(word);
        request.extend_from_slice(b"\r\n");
    }
    stream.get_mut().write_all(&request).await?;
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok(line)
}
