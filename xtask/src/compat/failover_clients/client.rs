//! redis-rs; failover.py describes the protocol.

use std::error::Error;
use std::time::Duration;
use std::{env, fs, thread};

use redis::cluster::ClusterClient;
use redis::sentinel::{SentinelClientBuilder, SentinelServerType};
use redis::{ConnectionAddr, RedisResult, TlsCertificates, TlsMode};
use tokio::runtime::Runtime;

const WRITES: usize = 1_500;

/// Increments the key on an open connection.
type Write = Box<dyn FnMut() -> RedisResult<()>>;

fn connect(kind: &str, ca: Option<&[u8]>, ports: &[u16], key: &str) -> RedisResult<Write> {
    let incr = redis::Cmd::incr(key, 1);
    let tls = ca.map(|it| TlsCertificates { client_tls: None, root_cert: Some(it.to_vec()) });
    let nodes = ports.iter().map(|&port| {
        let host = "127.0.0.1".to_owned();
        match ca {
            Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
            None => ConnectionAddr::Tcp(host, port),
        }
    });
    if kind.contains("sentinel") {
        let mut builder =
            SentinelClientBuilder::new(nodes, "mymaster", SentinelServerType::Master)?;
        if let Some(tls) = tls {
            builder = builder
                .set_client_to_sentinel_certificates(tls.clone())
                .set_client_to_redis_tls_mode(TlsMode::Secure)
                .set_client_to_redis_certificates(tls);
        }
        let mut connection = builder.build()?.get_connection()?;
        return Ok(Box::new(move || incr.exec(&mut connection)));
    }
    let mut builder = ClusterClient::builder(nodes);
    if let Some(tls) = tls {
        builder = builder.certs(tls);
    }
    let client = builder.build()?;
    if kind.contains("blocking") {
        let mut connection = client.get_connection()?;
        return Ok(Box::new(move || incr.exec(&mut connection)));
    }
    let runtime = Runtime::new()?;
    let mut connection = runtime.block_on(client.get_async_connection())?;
    Ok(Box::new(move || runtime.block_on(incr.exec_async(&mut connection))))
}

fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = env::args().collect();
    let [_, kind, ca, ports @ ..] = &words[..] else {
        return Err("usage: failover-client KIND CA PORT..".into());
    };
    let ca = (!ca.is_empty()).then(|| fs::read(ca)).transpose()?;
    let ports = ports.iter().map(|it| it.parse()).collect::<Result<Vec<u16>, _>>()?;
    let (key, mut connected) = (env::var("KEY")?, None);
    for _ in 0..WRITES {
        thread::sleep(Duration::from_millis(100));
        let write = connected.take().map_or_else(|| connect(kind, ca.as_deref(), &ports, &key), Ok);
        match write.and_then(|write| connected.insert(write)()) {
            Ok(()) => println!("ok"),
            Err(error) => {
                eprintln!("{error}");
                connected.take_if(|_| kind.contains("recreated"));
            }
        }
    }
    Ok(())
}
