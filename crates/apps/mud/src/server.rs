//! The server: its listeners, and the supervised game behind them.
//!
//! Connections outlive the game (see `relay`), so it can be restarted with a new binary or world
//! file, or after a crash, without disconnecting players.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv::store::Location;
use listen::{Alpn, Arrivals, Boxed, ListenerPolicy, Reach, Socket, Tls};
use mud_core::World;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::monitoring::Pages;
use crate::relay::{Relay, RelayHandle};
use crate::supervisor::{Home, Orders, StartError, Supervisor};
use crate::terminal::ServerInfo;
use crate::tokens::Tokens;
use crate::{terminal, web};

/// Time for connections to flush their output at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to plain HTTP on a TLS port.
const ENCRYPT: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
                       This game requires encryption: use https:// in its address.\n";

/// Server configuration.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The world.
    pub world: World,
    /// The region's name.
    pub region: String,
    /// Listen address for telnet.
    pub telnet: Option<String>,
    /// Listen address for telnet over TLS. Needs `tls`.
    pub telnet_tls: Option<String>,
    /// Listen address for browsers. With `tls` it requires HTTPS.
    pub web: Option<String>,
    /// The server's certificates.
    pub tls: Option<Tls>,
    /// The data directory. Without one, a temporary directory is used.
    pub data_dir: Option<PathBuf>,
    /// The account store, if it is not in the data directory.
    pub accounts: Option<Location>,
    /// Other regions of the geo store, as host:port.
    pub joins: Vec<String>,
    /// Port for other regions; 0 picks a free one.
    pub geo_port: u16,
    /// The address on which `geo_port` is bound.
    pub geo_host: String,
    /// The host:port at which other regions reach `geo_port`, if it differs from the bound one.
    pub geo_advertise: Option<String>,
    /// The node certificate for mTLS between regions.
    pub geo_tls: Option<Tls>,
    /// Reverse proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<IpAddr>,
    /// Names of the administrators.
    pub admins: Vec<String>,
    /// Shows the operator the code with which an administrator registers.
    pub tell_operator: fn(&str),
    /// The addresses on which plaintext listeners may be bound.
    pub reach: Reach,
}

impl Options {
    /// One region, with telnet and web on free loopback ports, and temporary storage.
    #[must_use]
    pub fn new(world: World) -> Self {
        Self {
            world,
            region: "home".to_owned(),
            telnet: Some("127.0.0.1:0".to_owned()),
            telnet_tls: None,
            web: Some("127.0.0.1:0".to_owned()),
            tls: None,
            data_dir: None,
            accounts: None,
            joins: Vec::new(),
            geo_port: 0,
            geo_host: "127.0.0.1".to_owned(),
            geo_advertise: None,
            geo_tls: None,
            trusted_proxies: Vec::new(),
            admins: Vec::new(),
            tell_operator: |line| tracing::warn!("{line}"),
            reach: Reach::ThisMachine,
        }
    }

    /// The addresses on which listeners that support TLS may be bound.
    fn known(&self) -> Reach {
        Reach::of_flags(self.reach == Reach::Anybody, self.tls.is_some())
    }
}

/// A running server. Dropping it stops the game.
#[derive(Debug)]
pub struct Server {
    telnet: Option<SocketAddr>,
    telnet_tls: Option<SocketAddr>,
    web: Option<SocketAddr>,
    geo: String,
    pages: Arc<Pages>,
    stop: watch::Sender<bool>,
    restart: watch::Sender<()>,
    farewell: oneshot::Sender<String>,
    /// One task, which is aborted on drop.
    supervisor: JoinSet<()>,
    listeners: JoinSet<()>,
    /// The data directory, if none was configured.
    _temporary: Option<Temporary>,
}

/// A temporary directory, removed on drop.
#[derive(Debug)]
struct Temporary(PathBuf);

impl Temporary {
    fn new() -> io::Result<Self> {
        let dir = std::env::temp_dir().join(format!("kontiki-mud-{:016x}", crate::random()?));
        files::make_private_dir(&dir)?;
        Ok(Self(dir))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::debug!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// Listeners that are bound but not accepting yet.
struct Listeners {
    telnet: Option<Socket>,
    telnet_tls: Option<Socket>,
    web: Option<Socket>,
}

impl Listeners {
    fn bind(options: &Options) -> Result<Self, listen::Error> {
        let bind = |address: &Option<String>, reach| {
            let socket = address.as_ref().map(|address| listen::bind(address, reach));
            socket.transpose()
        };
        Ok(Self {
            telnet: bind(&options.telnet, options.reach)?,
            telnet_tls: bind(&options.telnet_tls, options.known())?,
            web: bind(&options.web, options.known())?,
        })
    }

    /// Starts accepting connections.
    fn open(
        self,
        options: Options,
        relay: &RelayHandle,
        tokens: Arc<Tokens>,
        stop: &watch::Sender<bool>,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), listen::Error> {
        let entrance = ListenerPolicy {
            reach: options.known(),
            refusal: "This port requires TLS encryption.\r\n",
            ..ListenerPolicy::default()
        };
        let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let encrypted = self.telnet_tls.as_ref().map(Socket::local_addr);
        let facts = Arc::new(ServerInfo {
            name: options.world.name,
            started: started.as_secs(),
            encrypted_port: encrypted.map(|address| address.port()),
        });
        for (socket, tls) in [(self.telnet, None), (self.telnet_tls, options.tls.clone())] {
            if let Some(socket) = socket {
                let entrance = ListenerPolicy { tls, ..entrance.clone() };
                let arrivals = Arrivals::new(socket.listener()?, entrance);
                let (relay, facts) = (relay.clone(), Arc::clone(&facts));
                tasks.spawn(terminal::serve(arrivals, relay, facts, stop.subscribe()));
            }
        }
        if let Some(socket) = self.web {
            let entrance = ListenerPolicy {
                tls: options.tls,
                speech: Alpn::Http1,
                refusal: ENCRYPT,
                ..entrance
            };
            let arrivals = Arrivals::new(socket.listener()?, entrance);
            tasks.spawn(web::serve(
                arrivals,
                relay.clone(),
                tokens,
                options.trusted_proxies,
                stop.subscribe(),
            ));
        }
        Ok(())
    }
}

impl Server {
    /// Starts the server, and returns when it accepts connections.
    ///
    /// # Errors
    ///
    /// When a listener or a store cannot be opened.
    #[must_use]
    pub fn start(mut options: Options, home: Home) -> Boxed<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let bound = Listeners::bind(&options)?;
            let mut temporary = None;
            let dir = match &options.data_dir {
                Some(dir) => dir.clone(),
                None => temporary.insert(Temporary::new()?).0.clone(),
            };
            files::make_private_dir(&dir)?;
            let tokens = Arc::new(Tokens::open(Some(&dir))?);
            options.data_dir = Some(dir);

            let (task, relay, control) = Relay::new();
            let mut listeners = JoinSet::new();
            listeners.spawn(task.run());
            let supervisor = Supervisor::new(options.clone(), home, control);
            let (run, signals, geo) = supervisor.begin().await?;
            let ((restart, restarts), (farewell, stop)) = (watch::channel(()), oneshot::channel());
            let mut server = Self {
                telnet: bound.telnet.as_ref().map(Socket::local_addr),
                telnet_tls: bound.telnet_tls.as_ref().map(Socket::local_addr),
                web: bound.web.as_ref().map(Socket::local_addr),
                geo,
                pages: Arc::new(Pages {
                    relay: relay.clone(),
                    instances: supervisor.instances.subscribe(),
                }),
                stop: watch::Sender::new(false),
                restart,
                farewell,
                supervisor: JoinSet::new(),
                listeners,
                _temporary: temporary,
            };
            let orders = Orders { restart: restarts, stop };
            server.supervisor.spawn(supervisor.keep_running(run, signals, orders));
            bound.open(options, &relay, tokens, &server.stop, &mut server.listeners)?;
            Ok(server)
        })
    }

    /// The bound telnet address.
    #[must_use]
    pub const fn telnet(&self) -> Option<SocketAddr> {
        self.telnet
    }

    /// The bound address for telnet over TLS.
    #[must_use]
    pub const fn telnet_tls(&self) -> Option<SocketAddr> {
        self.telnet_tls
    }

    /// The bound address for browsers.
    #[must_use]
    pub const fn web(&self) -> Option<SocketAddr> {
        self.web
    }

    /// The address at which other regions join.
    #[must_use]
    pub fn geo(&self) -> &str {
        &self.geo
    }

    /// Its metrics and readiness, for a [`monitor::Port`].
    #[must_use]
    pub fn monitor(&self) -> Arc<dyn monitor::Service> {
        Arc::<Pages>::clone(&self.pages)
    }

    /// Asks for a restart of the game, which closes no connection. If the game is starting, it
    /// restarts afterwards.
    pub fn restart(&self) {
        self.restart.send_replace(());
    }

    /// Announces `text`, saves all state, and stops.
    pub async fn stop(mut self, text: &str) {
        if self.farewell.send(text.to_owned()).is_err() {
            tracing::error!("the game's supervisor has stopped");
        }
        while self.supervisor.join_next().await.is_some() {}
        self.stop.send_replace(true);
        let ends = async { while self.listeners.join_next().await.is_some() {} };
        let _late = timeout(FLUSH_TIMEOUT, ends).await.is_err();
    }
}

/// Returns when the server stops or is dropped.
pub(crate) async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _gone = stop.wait_for(|stop| *stop).await.is_err();
}
