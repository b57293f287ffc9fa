//! Starts a market server: opens the store, binds the listeners and runs the background tasks.

use core::future::Future;
use core::net::SocketAddr;
use core::sync::atomic::AtomicU64;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv::accounts::PeopleError;
use kv::client::Client;
use kv::store::{Location, Store, StoreError};
use listen::{Alpn, Arrivals, Boxed, Listener, Reach, Tls};
use market_core::notice::{Inbox, whose};
use market_core::{Currency, Refusal, decode};
use market_proto::classic::v1::market_server::MarketServer;
use market_proto::v1::office_server::OfficeServer;
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::service::InterceptorLayer;
use tonic::service::Routes;
use tonic::transport::Server as Grpc;
use tracing::{debug, warn};

use crate::accounts::Visitors;
use crate::admin_secret::AdminSecret;
use crate::admin_service::AdminService;
use crate::callbacks::CallbackSender;
use crate::catalogue::Catalogue;
use crate::classic::Classic;
use crate::connections::arrivals;
use crate::console::Console;
use crate::counter::{self, Committer};
use crate::integrations::{IntegrationError, Integrations, Services};
use crate::monitoring::{CountCalls, Pages};
use crate::notifier::Notifier;
use crate::provider::{Payments, Provider};
use crate::records::Records;
use crate::shop::{FANS_MAX, Shop};
use crate::site::Site;
use crate::{demo, format, identity, mail, pictures, settings, stripe, web};

/// The limit on parties queued for the callback sender.
const NEWS_MAX: usize = 100_000;

/// The limit on concurrent calls of one connection.
const STREAMS_MAX: u32 = 1_024;

/// The keepalive interval of idle connections.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The grace period for requests in flight at shutdown.
const GOODBYE: Duration = Duration::from_secs(5);

/// The delay before a failed watch is restarted.
const PAUSE: Duration = Duration::from_secs(1);

/// Server configuration.
#[derive(Debug)]
pub struct Config {
    /// Where the gRPC services listen.
    pub listen: String,
    /// The web shop, if enabled.
    pub web: Option<Web>,
    /// The clients that may reach it, and that it may call back.
    pub reach: Reach,
    /// The TLS configuration, if any. With TLS, plaintext callbacks go only to this machine.
    pub tls: Option<Tls>,
    /// The location of the market's store.
    pub store: Location,
    /// The destination of event messages.
    pub console: Console,
    /// A random number, from which this server's instance name is derived.
    pub seed: u64,
}

/// The web shop's configuration.
#[derive(Debug)]
pub struct Web {
    /// The listen address.
    pub listen: String,
    /// Whether the market starts without it if the address cannot be bound.
    pub is_optional: bool,
    /// The currency for new items. [`Server::open`] stores it; [`Server::open_with`]
    /// ignores it.
    pub currency: Currency,
    /// The payment providers. Buyers can also pay sellers directly.
    pub providers: Vec<Provider>,
    /// Whether to fill a shop that has never sold anything with demo data.
    pub is_demo: bool,
}

impl Web {
    /// Binds the listener; `None` if that fails and the shop is optional.
    fn listener(&self, reach: Reach) -> Result<Option<Listener>, ServeError> {
        let socket = listen::bind(&self.listen, reach);
        match socket.and_then(listen::Socket::listener) {
            Ok(listener) => Ok(Some(listener)),
            Err(error) if self.is_optional => {
                warn!("the web shop is disabled: {error}; choose another address with --web");
                Ok(None)
            }
            Err(error) => Err(ServeError::ListenWeb(error)),
        }
    }
}

impl Integrations {
    /// Runs a server's start-up checks, without contacting any service.
    ///
    /// # Errors
    ///
    /// The first invalid setting.
    pub fn check(self, web: Option<Web>) -> Result<(), IntegrationError> {
        let (listen, providers) = web.map(|web| (web.listen, web.providers)).unzip();
        let own_url = listen.map(|listen| format!("http://{listen}"));
        Services::new(self, providers.unwrap_or_default(), own_url.as_deref()).map(drop)
    }
}

/// An error from starting or running a server.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The address cannot be bound.
    #[error("cannot bind the gRPC listener")]
    Listen(#[source] listen::Error),
    /// The web shop's address cannot be bound.
    #[error("cannot bind the web shop's listener")]
    ListenWeb(#[source] listen::Error),
    /// Serving the web shop failed.
    #[error("the web shop failed")]
    ServeWeb(#[source] std::io::Error),
    /// The admin service's secret cannot be written.
    #[error("cannot write the admin service's secret")]
    Secret(#[source] std::io::Error),
    /// The file that identifies the data directory cannot be used.
    #[error("cannot create or inspect the file market-identity in the data directory")]
    Identity(#[source] std::io::Error),
    /// The accounts cannot be opened.
    #[error("cannot open the market's accounts")]
    People(#[from] PeopleError),
    /// The store can't be opened, or failed.
    #[error("the market's store failed")]
    Store(#[from] StoreError),
    /// The catalogue or the settings cannot be read.
    #[error("cannot load the market's records")]
    Records(#[source] Refusal),
    /// The configuration of Stripe, e-mail or the public URL is wrong.
    #[error(transparent)]
    Integration(#[from] IntegrationError),
    /// The store has records of a later version.
    #[error("the stored market has unsupported format version {0}: use a newer version of kontiki")]
    Version(Box<str>),
    /// The gRPC reflection descriptors are invalid: a build error.
    #[error("cannot build the gRPC reflection service")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// Serving failed.
    #[error("the gRPC services failed")]
    Serve(#[from] tonic::transport::Error),
}

/// A market server whose listeners are bound, ready to run.
#[derive(Debug)]
pub struct Server {
    listener: Listener,
    secret: AdminSecret,
    web: Option<Listener>,
    site: Arc<Site>,
    is_demo: bool,
    store: Store,
    shop: Arc<Shop>,
    committer: Option<Committer>,
    callbacks: CallbackSender,
    news: mpsc::Receiver<market_core::Party>,
    fans: mpsc::Receiver<market_core::wish::FanId>,
    closing: watch::Sender<bool>,
    reach: Reach,
    tls: Option<Tls>,
}

impl Server {
    /// Binds the listeners, opens the store and builds the search index.
    ///
    /// # Errors
    ///
    /// See [`ServeError`].
    #[must_use]
    pub fn open(config: Config) -> Boxed<'static, Result<Self, ServeError>> {
        let currency = config.web.as_ref().map(|web| web.currency);
        Self::open_with(config, currency, Integrations::default())
    }

    /// As [`Self::open`], with Stripe, e-mail or an object store. `currency` replaces
    /// [`Web::currency`]; `None` keeps the currency that is stored with the market.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    #[must_use]
    pub fn open_with(
        mut config: Config,
        currency: Option<Currency>,
        integrations: Integrations,
    ) -> Boxed<'static, Result<Self, ServeError>> {
        Box::pin(async move {
            let socket = listen::bind(&config.listen, config.reach).map_err(ServeError::Listen)?;
            let listener = socket.listener().map_err(ServeError::Listen)?;
            let web = match &config.web {
                Some(web) => web.listener(config.reach)?,
                None => None,
            };
            let (services, payments) = services(integrations, &mut config, web.as_ref())?;
            let store = Store::open_for(&kv::store::Service::MARKET, &config.store).await?;

            let name: Arc<str> = format!("{:012x}", config.seed & 0xffff_ffff_ffff).into();
            let (callback_queue, news) = mpsc::channel(NEWS_MAX);
            let notifier = Notifier::new(callback_queue);
            let records = Records::new(store.clone(), &config.store)?;
            format::open(&records, &name).await?;
            bind_identity(&records, &config.store).await?;
            let tasks = Arc::clone(&services.tasks);
            let (counter, committer) =
                counter::open(records.clone(), &name, notifier.clone(), tasks);
            let catalogue = load_catalogue(&records).await?;
            let (closing, is_closing) = watch::channel(false);
            let (fan_sender, fans) = mpsc::channel(FANS_MAX);
            let callbacks = CallbackSender {
                records: records.clone(),
                catalogue: Arc::clone(&catalogue),
                name: Arc::clone(&name),
                shared: matches!(config.store, Location::Cluster(_)),
                reach: config.reach,
                tls: config.tls.clone(),
                notifier: notifier.clone(),
            };
            let currency = settings::currency(&records, &catalogue, currency).await?;
            let shop = Arc::new(Shop {
                currency,
                records,
                counter,
                catalogue,
                notifier,
                console: config.console,
                name,
                keys: AtomicU64::new(1),
                fans: fan_sender,
                closing: is_closing,
            });
            let is_demo = config.web.as_ref().is_some_and(|web| web.is_demo);
            let site = Arc::new(Site {
                shop: Arc::clone(&shop),
                visitors: Visitors::new(&store)?,
                payments,
                services,
                traffic: Arc::default(),
            });
            Ok(Self {
                secret: AdminSecret::create(&config.store, listener.local_addr().port())
                    .map_err(ServeError::Secret)?,
                listener,
                web,
                site,
                is_demo,
                store,
                shop,
                committer: Some(committer),
                callbacks,
                news,
                fans,
                closing,
                reach: config.reach,
                tls: config.tls,
            })
        })
    }

    /// The gRPC listener's address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// The web shop's address.
    #[must_use]
    pub fn web_addr(&self) -> Option<SocketAddr> {
        self.web.as_ref().map(Listener::local_addr)
    }

    /// Returns false if the market was restored or copied, and waits for `kontiki market go-live`.
    ///
    /// # Errors
    ///
    /// When the store cannot be read.
    pub async fn is_live(&self) -> Result<bool, ServeError> {
        self.site.is_live().await.map_err(ServeError::Records)
    }

    /// Its metrics and readiness, for a [`monitor::Port`].
    #[must_use]
    pub fn monitor(&self) -> Arc<dyn monitor::Service> {
        Arc::new(Pages(Arc::downgrade(&self.site)))
    }

    /// Serves until `shutdown`, then finishes the requests in flight and closes the store.
    ///
    /// # Errors
    ///
    /// When serving or the store fails.
    ///
    /// # Panics
    ///
    /// When a rule panics, which is our own bug: nothing of its transaction was written.
    pub async fn run(self, shutdown: impl Future<Output = ()>) -> Result<(), ServeError> {
        listen::serve_until(shutdown, |stopped| self.serve(stopped)).await
    }

    fn serve(mut self, shutdown: Boxed<'static, ()>) -> Boxed<'static, Result<(), ServeError>> {
        Box::pin(async move {
            let committer = self.committer.take().expect("a server runs once");
            let mut committer = tokio::spawn(committer.serve());
            let mut helpers = JoinSet::new();
            helpers.spawn(self.callbacks.run(self.news));
            let shop = Arc::clone(&self.shop);
            helpers.spawn(async move { shop.tell_wishers(self.fans).await });
            let shop = Arc::clone(&self.shop);
            helpers.spawn(async move { shop.catalogue.keep_up().await });
            let shop = Arc::clone(&self.shop);
            helpers.spawn(async move { shop.watch_holds().await });
            spawn_integrations(&self.site, &mut helpers);
            if let Some(cluster) = &self.shop.records.cluster {
                helpers.spawn(follow(
                    self.store.clone(),
                    cluster.clone(),
                    self.shop.notifier.clone(),
                ));
            }
            // Early visitors wait until the demo's data exists.
            if self.is_demo
                && let Err(error) = demo::fill(&self.site).await
            {
                warn!(%error, "cannot create the demo data");
            }
            let closing = &self.closing;
            let shutdown = async {
                shutdown.await;
                closing.send_replace(true);
            };
            let arrive =
                |listener, speech| arrivals(listener, self.reach, self.tls.clone(), speech);
            let web = self.web.map(|listener| arrive(listener, Alpn::Http1));
            let web = serve_web(web, &self.site, &mut helpers);
            let grpc = arrive(self.listener, Alpn::Http2);
            let grpc = serve_grpc(grpc, &self.site, self.secret, shutdown);
            let served = async { tokio::try_join!(grpc, web).map(drop) };
            let shop = Arc::clone(&self.shop);
            let stuck = async {
                shop.closing().await;
                sleep(GOODBYE).await;
            };
            let outcome = tokio::select! {
                served = served => served,
                () = stuck => {
                    debug!("some clients did not disconnect in time");
                    Ok(())
                }
                ended = &mut committer => match ended {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(error)) => Err(error.into()),
                    Err(panic) => std::panic::resume_unwind(panic.into_panic()),
                },
            };
            helpers.shutdown().await;
            // The request task ends when its last handle is dropped.
            drop((shop, self.site, self.shop));
            if !committer.is_finished()
                && tokio::time::timeout(GOODBYE, &mut committer).await.is_err()
            {
                debug!("some requests were still in flight");
                committer.abort();
            }
            self.store.close().await?;
            outcome
        })
    }
}

/// Sets up the integrations, and takes the payment providers out of `config`.
fn services(
    integrations: Integrations,
    config: &mut Config,
    web: Option<&Listener>,
) -> Result<(Services, Payments), IntegrationError> {
    let providers = config.web.as_mut().map(|web| core::mem::take(&mut web.providers));
    let scheme = config.tls.as_ref().map_or("http", |_| "https");
    let own_url = web.map(|web| format!("{scheme}://{}", web.local_addr()));
    Services::new(integrations, providers.unwrap_or_default(), own_url.as_deref())
}

/// Starts the background tasks that send e-mail, talk to Stripe and delete unused pictures.
fn spawn_integrations(site: &Arc<Site>, tasks: &mut JoinSet<()>) {
    tasks.spawn(mail::deliver(Arc::clone(site)));
    tasks.spawn(stripe::refunds::process(Arc::clone(site)));
    tasks.spawn(stripe::reconcile::run(Arc::clone(site)));
    tasks.spawn(pictures::sweep(Arc::clone(site)));
}

async fn bind_identity(records: &Records, location: &Location) -> Result<(), ServeError> {
    if let Location::Directory(dir) = location {
        identity::bind_directory(&records.store, dir).await?;
    }
    if let Some(cluster) = &records.cluster {
        identity::bind_cluster(&records.store, cluster).await?;
    }
    Ok(())
}

async fn load_catalogue(records: &Records) -> Result<Arc<Catalogue>, ServeError> {
    let catalogue = Catalogue::new(records.clone());
    match catalogue.follow().await {
        Ok(()) => {}
        // The server still starts, so that `market audit` can list the damage.
        Err(error @ Refusal::Damaged(_)) => warn!(%error, "cannot build the search index"),
        Err(error) => return Err(ServeError::Records(error)),
    }
    Ok(Arc::new(catalogue))
}

/// Serves the web shop, if it is enabled.
fn serve_web(
    arrivals: Option<Arrivals>,
    site: &Arc<Site>,
    helpers: &mut JoinSet<()>,
) -> impl Future<Output = Result<(), ServeError>> + use<> {
    let serving = arrivals.map(|arrivals| {
        let refunds = Arc::clone(site);
        helpers.spawn(async move { refunds.give_play_money_back().await });
        let shop = Arc::clone(&site.shop);
        web::serve(arrivals, Arc::clone(site), async move {
            shop.closing().await;
        })
    });
    async {
        match serving {
            Some(serving) => serving.await.map_err(ServeError::ServeWeb),
            None => Ok(()),
        }
    }
}

async fn serve_grpc(
    arrivals: Arrivals,
    site: &Arc<Site>,
    secret: AdminSecret,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let described = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(market_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let reflection = described().build_v1()?;
    // Many tools know only the older version: grpc_cli, and Postman and grpcui of some years ago.
    let older_reflection = described().build_v1alpha()?;
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter.set_serving::<MarketServer<Classic>>().await;
    let count = InterceptorLayer::new(CountCalls(Arc::clone(&site.traffic)));
    let settings = Grpc::builder()
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE));
    let routes = Routes::new(OfficeServer::new(AdminService::new(Arc::clone(site), secret)))
        .add_service(MarketServer::new(Classic { shop: Arc::clone(&site.shop) }))
        .add_service(health)
        .add_service(reflection)
        .add_service(older_reflection);
    Ok(listen::grpc::serve(settings, &count, routes, arrivals, shutdown).await?)
}

/// Watches the cluster, signals the notices that other servers write, and keeps the cluster's stored
/// identity current. Never returns.
async fn follow(store: Store, cluster: Client, notifier: Notifier) {
    let mut bound = Bytes::new();
    loop {
        let names = store.names();
        let mut watch = cluster.watch(names.stored(Inbox::PREFIX.as_bytes()), None);
        // The watch misses earlier changes, so wake all subscribers once it has started.
        let mut has_begun = false;
        loop {
            let next = tokio::select! {
                next = watch.next() => next,
                () = store.until_moved_from(names) => break,
            };
            match next {
                Ok(news) => {
                    if !has_begun {
                        notifier.wake_all();
                        has_begun = true;
                    }
                    for change in news.changes {
                        if let Some((party, last)) = inbox(names, &change) {
                            notifier.signal(&party, last);
                        }
                    }
                    if *watch.origin() != bound {
                        match identity::bind_cluster(&store, &cluster).await {
                            Ok(()) => bound = watch.origin().clone(),
                            Err(error) => warn!(%error, "cannot store the cluster's identity"),
                        }
                    }
                }
                Err(error) => {
                    debug!(%error, "restarting the notification watch");
                    break;
                }
            }
        }
        sleep(PAUSE).await;
    }
}

fn inbox(
    names: kv::store::Names,
    change: &kv::client::Change,
) -> Option<(market_core::Party, u64)> {
    let key = core::str::from_utf8(names.name(&change.key)?).ok()?;
    let inbox: Result<Inbox, Refusal> = decode(key, &change.value);
    Some((whose(key)?, inbox.ok()?.last))
}

#[cfg(test)]
mod tests {
    use market_core::goods::{Category, Goods, sell};
    use market_core::settings::ShopCurrency;
    use market_core::{Entity as _, Money, Party};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn opening_loads_the_items_and_infers_a_currency_that_was_not_stored() {
        let dir = tempfile::tempdir().unwrap();
        let open = |seed| {
            Server::open(Config {
                listen: "127.0.0.1:0".to_owned(),
                web: None,
                reach: Reach::ThisMachine,
                tls: None,
                store: Location::Directory(dir.path().to_path_buf()),
                console: Console::silent(),
                seed,
            })
        };
        let yen = "JPY".parse().unwrap();
        let goods = Goods {
            name: "Crane".to_owned(),
            category: Category::Others,
            description: String::new(),
            quantity: 1,
            price: Money::new(900, yen),
        };
        let server = open(1).await.unwrap();
        let (counter, store) = (server.shop.counter.clone(), server.store.clone());
        let as_an_earlier_version = async move {
            let sold = counter.run(move |txn| sell(txn, &Party::account("ann"), &goods));
            sold.await.unwrap();
            let key = ShopCurrency::key(&());
            assert!(store.delete(key.as_str().as_bytes()).await.unwrap());
        };
        server.run(as_an_earlier_version).await.unwrap();

        let server = open(2).await.unwrap();
        assert_eq!(server.shop.catalogue.currency(), Some(ShopCurrency(yen)));
        assert_eq!(server.shop.currency, yen);
        server.run(async {}).await.unwrap();
    }
}
