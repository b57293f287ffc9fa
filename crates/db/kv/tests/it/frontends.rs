//! A node with all its frontends open.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;

use kv_grpc::GrpcMetrics;
use kv_http::{HttpServer, Sources};
use kv_line::LineServer;
use kv_node::node::Handle;
use kv_resp::{Options, RespServer};
use listen::Reach;
pub(crate) use testkit::{Client, show};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::cluster::{TestCluster, n, within};

/// A single node and its frontends.
pub(crate) struct Frontends {
    cluster: TestCluster,
    pub(crate) resp: RespServer,
    pub(crate) line: LineServer,
    pub(crate) grpc: SocketAddr,
    pub(crate) http: SocketAddr,
    stop: Vec<oneshot::Sender<()>>,
    servers: Vec<JoinHandle<()>>,
}

impl Frontends {
    pub(crate) async fn open() -> Self {
        Self::open_with(Options::default()).await
    }

    pub(crate) async fn open_with(options: Options) -> Self {
        Self::open_on(TestCluster::started(1).await, options).await
    }

    pub(crate) async fn open_on(mut cluster: TestCluster, options: Options) -> Self {
        let node = cluster.nodes.get_mut(&n(1)).unwrap();
        let handle = node.handle();
        let (incoming, grpc) = (node.grpc_incoming().unwrap(), node.listen_address().unwrap());
        within("readiness", handle.monitor().wait_ready()).await;
        let options = Options {
            listen: "127.0.0.1:0".to_owned(),
            threads: NonZeroUsize::new(2).unwrap(),
            ..options
        };
        let resp = RespServer::start(handle.clone(), &options).unwrap();
        let line = open_line(&handle);
        let metrics = GrpcMetrics::default();
        let web = HttpServer::bind("127.0.0.1:0", Reach::ThisMachine).unwrap();
        let http = web.local_addr();
        let sources = Sources {
            handle: handle.clone(),
            recorder: None,
            frontends: vec![resp.metrics(), Arc::new(metrics.clone())],
            grpc_address: grpc,
            resp_address: Some(resp.local_addr()),
        };
        let (stop_grpc, stopping_grpc) = oneshot::channel::<()>();
        let (stop_http, stopping_http) = oneshot::channel::<()>();
        let servers = vec![
            tokio::spawn(async move {
                let stopping = async { drop(stopping_grpc.await) };
                kv_grpc::serve(handle, incoming, metrics, stopping).await.unwrap();
            }),
            tokio::spawn(async move {
                web.serve(sources, async { drop(stopping_http.await) }).await.unwrap();
            }),
        ];
        Self { cluster, resp, line, grpc, http, stop: vec![stop_grpc, stop_http], servers }
    }

    pub(crate) fn handle(&self) -> Handle {
        self.cluster.handle(n(1))
    }

    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.resp.local_addr())
    }

    pub(crate) async fn close(mut self) {
        for stop in self.stop {
            stop.send(()).expect("the server runs until it is told to stop");
        }
        for server in self.servers {
            within("a server's end", server).await.unwrap();
        }
        within("the end of the RESP frontend", self.resp.shutdown()).await;
        within("the end of the line frontend", self.line.shutdown()).await;
        self.cluster.shut_down(n(1)).await;
    }
}

/// Opens a node's line frontend on a free port.
pub(crate) fn open_line(handle: &Handle) -> LineServer {
    let options =
        kv_line::Options { listen: "127.0.0.1:0".to_owned(), ..kv_line::Options::default() };
    LineServer::start(handle.clone(), &options).unwrap()
}
