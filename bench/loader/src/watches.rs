//! Many watches, each on a subset of the keys.

use std::time::{Duration, Instant};

use anyhow::Result;
use hdrhistogram::Histogram;
use kv_proto::kv::v1::WatchRequest;
use kv_proto::kv::v1::kv_client::KvClient;
use tokio::task::JoinSet;
use tokio::time::timeout_at;
use tonic::transport::Endpoint;

use crate::{Watches, key, summary};

/// Watches that share a connection.
const CALLS: u64 = 500;

pub async fn run(args: Watches) -> Result<()> {
    let began = Instant::now();
    let end = began + Duration::from_secs_f64(args.seconds);
    let part = args.keys / args.watches.max(1);
    // Keys of one part differ in their last digits only.
    let digits = part.max(1).ilog10() as usize;
    let mut tasks = JoinSet::new();
    let mut client = None;
    for number in 0..args.watches {
        if number % CALLS == 0 {
            let endpoint = Endpoint::from_shared(format!("http://{}", args.endpoint))?;
            client = Some(KvClient::new(endpoint.connect().await?));
        }
        let mut client = client.clone().expect("made for the first");
        let mut prefix = if args.watches == 1 {
            Vec::new()
        } else {
            key(number * part)
        };
        prefix.truncate(prefix.len().saturating_sub(digits));
        tasks.spawn(async move {
            let request = WatchRequest {
                prefix: prefix.into(),
                ..WatchRequest::default()
            };
            let mut changes = client.watch(request).await?.into_inner();
            let mut count = 0;
            while let Ok(answer) = timeout_at(end.into(), changes.message()).await {
                let Some(answer) = answer? else { break };
                count += answer.changes.len() as u64;
            }
            anyhow::Ok(count)
        });
    }
    let mut count = 0;
    while let Some(watched) = tasks.join_next().await {
        count += watched??;
    }
    let seconds = began.elapsed().as_secs_f64();
    println!("{}", summary(count, 0, seconds, &Histogram::new(3)?));
    Ok(())
}
