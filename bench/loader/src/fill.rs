//! Writes a known set of keys as fast as the system takes them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use hdrhistogram::Histogram;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

use crate::calls::etcd;
use crate::{Fill, System, key, random_value, summary, value};

/// The pipeline depth of a RESP connection.
const PIPELINE: u64 = 256;
const CONNECTIONS: u64 = 8;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// etcd's own limit for one transaction.
const TRANSACTION: u64 = 128;

pub async fn run(args: &Fill) -> Result<()> {
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for part in 0..CONNECTIONS {
        let range = args.keys * part / CONNECTIONS..args.keys * (part + 1) / CONNECTIONS;
        let args = args.clone();
        tasks.spawn(async move {
            let mut retries = 0_u64;
            for pass in 0..args.passes {
                match args.system {
                    System::Resp => retries += fill_resp(&args, range.clone(), pass).await?,
                    System::Etcd => fill_etcd(&args, range.clone(), pass).await?,
                    other => bail!("fill does not speak {other:?}: use resp or etcd"),
                }
            }
            Ok(retries)
        });
    }
    let mut retries = 0_u64;
    while let Some(done) = tasks.join_next().await {
        retries += done??;
    }
    let seconds = began.elapsed().as_secs_f64();
    let (operations, nothing) = (args.keys * args.passes, Histogram::new(3)?);
    println!("{}", summary(operations, retries, seconds, &nothing));
    Ok(())
}

impl Fill {
    fn value(&self, number: u64) -> Vec<u8> {
        match self.random {
            true => random_value(self.value_bytes, self.period, number),
            false => value(self.value_bytes, number),
        }
    }
}

/// Returns the number of pipelines that it repeated.
async fn fill_resp(args: &Fill, range: std::ops::Range<u64>, pass: u64) -> Result<u64> {
    let stream = TcpStream::connect(&args.endpoint)
        .await
        .context(args.endpoint.clone())?;
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    let (mut request, mut answer, mut retries) = (Vec::new(), Vec::new(), 0);
    let mut next = range.start;
    while next < range.end {
        let count = PIPELINE.min(range.end - next);
        request.clear();
        let (mut front, mut replies) = ("*3\r\n$3\r\nSET\r\n", count);
        if args.mset {
            request.extend_from_slice(format!("*{}\r\n$4\r\nMSET\r\n", 1 + 2 * count).as_bytes());
            (front, replies) = ("", 1);
        }
        for number in next..next + count {
            let (key, value) = (key(number), args.value(number + pass));
            request.extend_from_slice(format!("{front}${}\r\n", key.len()).as_bytes());
            request.extend_from_slice(&key);
            request.extend_from_slice(format!("\r\n${}\r\n", value.len()).as_bytes());
            request.extend_from_slice(&value);
            request.extend_from_slice(b"\r\n");
        }
        stream.write_all(&request).await?;
        let mut refusal = None;
        for _ in 0..replies {
            answer.clear();
            let bytes = stream.read_until(b'\n', &mut answer).await?;
            ensure!(bytes > 0, "the server closed the connection");
            if answer != b"+OK\r\n" {
                refusal = Some(String::from_utf8_lossy(&answer).into_owned());
            }
        }
        match refusal {
            None => next += count,
            Some(_) if retries < args.retries => {
                retries += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Some(reply) => bail!("a write was refused: {reply}"),
        }
    }
    Ok(retries)
}

async fn fill_etcd(args: &Fill, range: std::ops::Range<u64>, pass: u64) -> Result<()> {
    let channel = Endpoint::from_shared(format!("http://{}", args.endpoint))?
        .connect()
        .await?;
    let mut client = etcd::kv_client::KvClient::new(channel);
    let mut next = range.start;
    while next < range.end {
        let count = TRANSACTION.min(range.end - next);
        let success = (next..next + count).map(|number| {
            let value = args.value(number + pass).into();
            let put = etcd::PutRequest {
                key: key(number).into(),
                value,
            };
            etcd::RequestOp {
                request: Some(etcd::request_op::Request::RequestPut(put)),
            }
        });
        let reply = client
            .txn(etcd::TxnRequest {
                compare: Vec::new(),
                success: success.collect(),
            })
            .await?
            .into_inner();
        ensure!(reply.succeeded, "etcd refused a transaction");
        next += count;
    }
    Ok(())
}
