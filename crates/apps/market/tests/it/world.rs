//! An in-process server, and clients that record their notifications.

use std::path::Path;
use std::time::Duration;

use kv::store::Location;
use listen::Reach;
use market::client::{CallbackListener, MarketClient, Office, channel, office};
use market::{Config, Console, Integrations, Provider, Server, Web};
use market_core::Currency;
use market_proto::classic::v1 as pb;
use market_proto::v1::AuditRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tonic::transport::Channel;

pub(crate) const OK: i32 = pb::Status::Success as i32;
pub(crate) const FAILED: i32 = pb::Status::Failed as i32;

/// A timeout that only a hang reaches.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// An external payment provider.
pub(crate) fn bank() -> Provider {
    Provider {
        name: "bank".into(),
        title: "By card".into(),
        page: "https://pay.example/checkout".into(),
        secret: "a secret of the bank".into(),
    }
}

pub(crate) struct Running {
    pub(crate) address: String,
    pub(crate) web: String,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

impl Running {
    pub(crate) async fn start(dir: &Path) -> Self {
        Self::start_with(dir, None).await
    }

    /// Starts a server with or without `--currency`.
    pub(crate) async fn start_with(dir: &Path, currency: Option<Currency>) -> Self {
        Self::start_integrated(dir, currency, Integrations::default()).await
    }

    pub(crate) async fn start_integrated(
        dir: &Path,
        currency: Option<Currency>,
        integrations: Integrations,
    ) -> Self {
        let config = Config {
            listen: "127.0.0.1:0".to_owned(),
            web: Some(Web {
                listen: "127.0.0.1:0".to_owned(),
                is_optional: false,
                currency: Currency::USD,
                providers: vec![market::demo_provider(), bank()],
                is_demo: false,
            }),
            reach: Reach::ThisMachine,
            tls: None,
            store: Location::Directory(dir.to_path_buf()),
            console: Console::silent(),
            seed: u64::from(std::process::id()) << 20 | u64::from(dir.exists()),
        };
        let server = Server::open_with(config, currency, integrations).await.unwrap();
        let address = server.local_addr().to_string();
        let web = server.web_addr().unwrap().to_string();
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tokio::spawn(async move {
            let stopped = async move { drop(stopped.await) };
            server.run(stopped).await.unwrap();
        });
        Self { address, web, stop, server }
    }

    pub(crate) async fn stop(self) {
        drop(self.stop);
        tokio::time::timeout(LONG, self.server).await.unwrap().unwrap();
    }

    pub(crate) fn client(&self) -> MarketClient<Channel> {
        market::client::market(&self.address).unwrap()
    }

    pub(crate) async fn office(&self) -> Office {
        office(channel(&self.address, None).unwrap(), &self.address).await.unwrap()
    }

    pub(crate) async fn assert_sound(&self) {
        let mut office = self.office().await;
        let report = office.audit(AuditRequest {}).await.unwrap().into_inner();
        assert_eq!(report.findings, [""; 0]);
        assert_eq!(report.sold + report.stock, report.listed);
    }
}

/// A client with a callback listener.
pub(crate) struct End {
    pub(crate) address: String,
    received: mpsc::Receiver<pb::Item>,
    serving: JoinHandle<()>,
}

impl End {
    pub(crate) fn listen(address: &str) -> Self {
        let ear = CallbackListener::open(address, Reach::ThisMachine, None).unwrap();
        let address = ear.local_addr().to_string();
        let (sender, received) = mpsc::channel(10_000);
        let serving = tokio::spawn(async move {
            let hear = ear
                .hear(move |item| sender.try_send(item.clone()).unwrap(), std::future::pending());
            hear.await.unwrap();
        });
        Self { address, received, serving }
    }

    pub(crate) async fn next(&mut self) -> pb::Item {
        let received = tokio::time::timeout(LONG, self.received.recv()).await;
        received.expect("there should be news").unwrap()
    }

    /// Disconnects without notice, and returns the freed address.
    pub(crate) async fn leave(self) -> String {
        self.serving.abort();
        drop(self.serving.await);
        self.address
    }
}

/// Registers a seller with one item, and also returns the item's id.
pub(crate) async fn seller_with_item(
    client: &mut MarketClient<Channel>,
    address: &str,
    quantity: i64,
) -> u64 {
    let seller_address = address.to_owned();
    let uuid = "u-1".to_owned();
    let register =
        pb::RegisterSellerRequest { seller_address: seller_address.clone(), uuid: uuid.clone() };
    let reply = client.register_seller(register).await.unwrap().into_inner();
    assert_eq!((reply.status, reply.reason.as_str()), (OK, ""));
    let sell = pb::SellItemRequest {
        product_name: "iPhone".to_owned(),
        category: pb::Category::Electronics.into(),
        quantity,
        description: "This is iPhone 15.".to_owned(),
        seller_address,
        price_cents: 50_000,
        uuid,
    };
    let reply = client.sell_item(sell).await.unwrap().into_inner();
    assert_eq!((reply.status, reply.reason.as_str()), (OK, ""));
    reply.item_id
}
