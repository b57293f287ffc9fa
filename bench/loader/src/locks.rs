//! One client repeatedly acquires and releases a lock.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use hdrhistogram::Histogram;
use kv_proto::lock::v1 as kontiki;
use kv_proto::lock::v1::lock_client::LockClient as Kontiki;
use tonic::transport::{Channel, Endpoint};

use crate::calls::etcd::lease_client::LeaseClient;
use crate::calls::etcd::{LeaseGrantRequest, LeaseRevokeRequest};
use crate::{Locks, System, summary};

mod etcd {
    tonic::include_proto!("v3lockpb");
}

use etcd::lock_client::LockClient as Etcd;

const NAME: &[u8] = b"lock";
const TTL: Duration = Duration::from_secs(60);

/// A connection to one of the systems.
enum Client {
    Kontiki(Kontiki<Channel>),
    /// With the lease client: etcd's locks need a lease, and `etcdctl lock` gets one each time.
    Etcd(Etcd<Channel>, LeaseClient<Channel>),
}

impl Client {
    async fn connect(system: System, endpoint: &str) -> Result<Self> {
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))?
            .tcp_nodelay(true)
            .connect()
            .await?;
        Ok(match system {
            System::Kontiki => Self::Kontiki(Kontiki::new(channel)),
            System::Etcd => Self::Etcd(Etcd::new(channel.clone()), LeaseClient::new(channel)),
            other => bail!("{other:?} has no locks"),
        })
    }

    /// Acquires and releases the lock.
    async fn turn(&mut self) -> Result<()> {
        match self {
            Self::Kontiki(client) => {
                let acquire = kontiki::AcquireRequest {
                    name: NAME.into(),
                    owner: b"loader".as_slice().into(),
                    ttl_ms: TTL.as_millis() as u64,
                    wait_ms: 10_000,
                };
                let token = client.acquire(acquire).await?.into_inner().token;
                ensure!(token != 0, "another client holds the lock");
                let who = Some(kontiki::release_request::Who::Token(token));
                let name = NAME.into();
                let release = kontiki::ReleaseRequest { name, who };
                let released = client.release(release).await?.into_inner().released;
                ensure!(released, "the lock was lost");
            }
            Self::Etcd(client, leases) => {
                let ttl = TTL.as_secs() as i64;
                let granted = leases.lease_grant(LeaseGrantRequest { ttl }).await?;
                let lease = granted.into_inner().id;
                let name = NAME.into();
                let locked = client.lock(etcd::LockRequest { name, lease }).await?;
                let key = locked.into_inner().key;
                client.unlock(etcd::UnlockRequest { key }).await?;
                leases
                    .lease_revoke(LeaseRevokeRequest { id: lease })
                    .await?;
            }
        }
        Ok(())
    }
}

pub async fn run(args: Locks) -> Result<()> {
    let mut client = Client::connect(args.system, &args.endpoint).await?;
    let mut latency = Histogram::new(3)?;
    let warm = Instant::now() + Duration::from_secs_f64(args.warmup);
    let end = warm + Duration::from_secs_f64(args.seconds);
    let mut turns = 0;
    while Instant::now() < end {
        let began = Instant::now();
        client.turn().await?;
        if began >= warm {
            latency.record(began.elapsed().as_micros() as u64)?;
            turns += 1;
        }
    }
    let seconds = warm.elapsed().as_secs_f64();
    println!("{}", summary(turns, 0, seconds, &latency));
    Ok(())
}
