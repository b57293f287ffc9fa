//! A cluster of some shape with all its frontends, and clients that speak their wire protocols.

use std::fs;
use std::future::pending;
use std::net::SocketAddr;
use std::num::NonZeroUsize;

use bytes::{Bytes, BytesMut};
use kv_grpc::GrpcMetrics;
use kv_line::LineServer;
use kv_node::api::shards::Order;
use kv_node::config::{Config, Demand, Tls};
use kv_resp::{Options, RespServer};
use listen::grpc::Connector;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use resp::{Value, ValueDecoder, encode_request};
use tempfile::TempDir;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf,
};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};

use super::table::Request;
use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, group};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Shape {
    OneNode,
    ThreeNodes,
    /// On three nodes. Node 1 has no replica of group 3, so its requests for it cross the network.
    ThreeGroups(Order),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Transport {
    Plain,
    /// Between clients and nodes, and between nodes.
    Tls,
}

pub(crate) struct Frontends {
    pub(crate) resp: RespServer,
    pub(crate) line: LineServer,
    pub(super) grpc: Channel,
}

pub(crate) struct Deployment {
    pub(super) shape: Shape,
    pub(crate) frontends: Vec<Frontends>,
    /// The clients' TLS configuration.
    pub(crate) tls: Option<Tls>,
    _grpc_servers: JoinSet<()>,
    pub(super) cluster: TestCluster,
    _certificates: TempDir,
}

impl Deployment {
    pub(crate) async fn start(shape: Shape, transport: Transport) -> Self {
        Self::start_with(shape, transport, |_| {}).await
    }

    pub(super) async fn start_with(
        shape: Shape,
        transport: Transport,
        tune: fn(&mut Config),
    ) -> Self {
        let size = if shape == Shape::OneNode { 1 } else { 3 };
        let (mut cluster, certificates) = (TestCluster::new(size), issue_certificates());
        let open = |name: &str| {
            let open = || Tls::open(&certificates.path().join(name), Demand::Always).unwrap();
            (transport == Transport::Tls).then(open)
        };
        for id in (1..=size).map(n) {
            let mut config = cluster.config(id);
            tune(&mut config);
            config.tls = open("node");
            // The runs with TLS also cover the apply pool, which needs no runs of its own then.
            config.threads.offloads_everything = transport == Transport::Tls;
            // No request may time out because the machine is busy.
            (config.leader_wait, config.execute_timeout) = (testkit::DEADLINE, testkit::DEADLINE);
            let node = cluster.try_start_with(config).await.unwrap();
            cluster.nodes.insert(id, node);
        }
        cluster.leader().await;
        let mut options = Options { threads: NonZeroUsize::MIN, ..Options::default() };
        if let Shape::ThreeGroups(order) = shape {
            options.pipeline_order = order;
            for (id, nodes) in [(2, vec![n(1), n(2), n(3)]), (3, vec![n(2), n(3)])] {
                change(&cluster.handle(n(1)), |it| it.join(group(id), nodes.clone())).await;
            }
        }
        let (tls, mut frontends, mut servers) = (open("client"), Vec::new(), JoinSet::new());
        for node in cluster.nodes.values_mut() {
            let (handle, incoming) = (node.handle(), node.grpc_incoming().unwrap());
            let serving = kv_grpc::serve(handle, incoming, GrpcMetrics::default(), pending());
            servers.spawn(async { serving.await.unwrap() });
            let line = kv_line::Options {
                listen: "127.0.0.1:0".to_owned(),
                ..kv_line::Options::default()
            };
            frontends.push(Frontends {
                resp: super::listen(node.handle(), options.clone()),
                line: LineServer::start(node.handle(), &line).unwrap(),
                grpc: channel(node.listen_address().unwrap(), tls.as_ref()).await,
            });
        }
        Self { shape, frontends, tls, _grpc_servers: servers, cluster, _certificates: certificates }
    }
}

/// A directory with the subdirectories `node` and `client`.
fn issue_certificates() -> TempDir {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "test CA");
    let (authority_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let authority = params.self_signed(&authority_key).unwrap().pem();
    let node = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let node = node.signed_by(&key, &Issuer::new(params, authority_key));
    let dir = TempDir::new().unwrap();
    for (name, text) in [
        ("client/ca.crt", authority.clone()),
        ("node/ca.crt", authority),
        ("node/tls.crt", node.unwrap().pem()),
        ("node/tls.key", key.serialize_pem()),
    ] {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

async fn channel(address: SocketAddr, tls: Option<&Tls>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = match tls {
        Some(tls) => {
            let connector = Connector::new(tls.clone(), &address.to_string());
            endpoint.connect_with_connector(connector).await
        }
        None => endpoint.connect().await,
    };
    channel.unwrap()
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A client of RESP or of the line protocol. It reads while it writes, unless stated otherwise.
pub(crate) struct Connection {
    reader: ReadHalf<Box<dyn Socket>>,
    writer: WriteHalf<Box<dyn Socket>>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr, tls: Option<&Tls>) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let socket: Box<dyn Socket> = match tls {
            Some(tls) => Box::new(tls.encrypt(stream, &address.to_string()).await.unwrap()),
            None => Box::new(stream),
        };
        let (reader, writer) = tokio::io::split(socket);
        Self { reader, writer }
    }

    pub(super) async fn pipeline(&mut self, requests: &[Request]) -> Vec<Value> {
        let mut bytes = BytesMut::new();
        requests.iter().for_each(|it| encode_request(&mut bytes, it));
        let (mut decoder, mut replies) = (ValueDecoder::new(), Vec::new());
        let is_complete = |input: &mut BytesMut| {
            while let Some(reply) = decoder.decode(input).unwrap() {
                replies.push(reply);
            }
            replies.len() >= requests.len()
        };
        self.exchange(&bytes, is_complete).await;
        assert_eq!(replies.len(), requests.len(), "one reply per request");
        replies
    }

    /// Sends the header of a request with `count` arguments, and returns the error line.
    pub(super) async fn announce(&mut self, count: usize) -> Bytes {
        let header = format!("*{count}\r\n");
        let is_complete = |input: &mut BytesMut| input.ends_with(b"\r\n");
        self.exchange(header.as_bytes(), is_complete).await.freeze()
    }

    /// Sends lines, and an empty one to confirm them. Returns the lines before its error.
    pub(crate) async fn lines(&mut self, lines: &[Bytes]) -> Vec<Bytes> {
        let bytes = [&lines.join(&b'\n')[..], b"\n\n"].concat();
        let last = format!("ERR line {}, it is empty\n", lines.len() + 1);
        let is_complete = |input: &mut BytesMut| input.ends_with(last.as_bytes());
        let output = self.exchange(&bytes, is_complete).await.freeze();
        let replies = output[..output.len() - last.len()].split_inclusive(|byte| *byte == b'\n');
        replies.map(|it| output.slice_ref(&it[..it.len() - 1])).collect()
    }

    /// Sends bytes and the end of the input, and only then reads everything.
    pub(crate) async fn write_then_read(mut self, output: &[u8]) -> Vec<u8> {
        let mut input = Vec::new();
        let exchange = async {
            self.writer.write_all(output).await.unwrap();
            self.writer.shutdown().await.unwrap();
            self.reader.read_to_end(&mut input).await.unwrap();
        };
        within("the replies", exchange).await;
        input
    }

    async fn exchange(
        &mut self,
        output: &[u8],
        mut is_complete: impl FnMut(&mut BytesMut) -> bool,
    ) -> BytesMut {
        let mut input = BytesMut::new();
        let write = async {
            self.writer.write_all(output).await.unwrap();
            self.writer.flush().await.unwrap();
        };
        let read = async {
            while !is_complete(&mut input) {
                input.reserve(64 << 10);
                let count = self.reader.read_buf(&mut input).await.unwrap();
                assert_ne!(count, 0, "the server closed the connection");
            }
        };
        within("the replies", async { tokio::join!(write, read) }).await;
        input
    }
}
