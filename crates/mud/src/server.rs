//! The game as a service: its doors, and the runs of the game behind them.
//!
//! A run can end without anybody being thrown out: see `porter`. So the game can become another program, or get another
//! world, and one that fails begins anew.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv::store::Location;
use listen::{Arrivals, Boxed, Entrance, Reach, Socket, Speech, Tls};
use mud_core::World;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::host::{Home, Host, Order, StartError};
use crate::passes::Passes;
use crate::porter::{Porter, Pulse};
use crate::terminal::Facts;
use crate::{terminal, web};

/// How long connections have to take their last lines.
const FAREWELL: Duration = Duration::from_secs(1);

/// What browsers are told that don't encrypt and have to.
const ENCRYPT: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
                       This game is encrypted: write https:// before its address.\n";

/// What a game is started with.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The world.
    pub world: World,
    /// The region's name.
    pub region: String,
    /// Where telnet clients connect, if they may.
    pub telnet: Option<String>,
    /// Where telnet clients connect that encrypt. Needs `tls`.
    pub telnet_tls: Option<String>,
    /// Where browsers connect, if they may. With `tls` they have to encrypt.
    pub web: Option<String>,
    /// Who the game is, for those who encrypt.
    pub tls: Option<Tls>,
    /// Where everything is kept. Without one the game forgets everything at its end.
    pub data_dir: Option<PathBuf>,
    /// Where accounts are kept, if that isn't the directory: a cluster.
    pub accounts: Option<Location>,
    /// Other regions of the geo store, as host:port.
    pub joins: Vec<String>,
    /// Where other regions reach this one; port 0 takes any free one.
    pub geo_port: u16,
    /// The address on which `geo_port` is bound.
    pub geo_host: String,
    /// The host:port at which other regions reach `geo_port`, if it differs from the bound one.
    pub geo_advertise: Option<String>,
    /// Reverse proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<IpAddr>,
    /// Who may do everything.
    pub admins: Vec<String>,
    /// Who may connect without encryption.
    pub reach: Reach,
}

impl Options {
    /// A world in one region, with telnet and web on any free ports, that forgets everything at its end.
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
            trusted_proxies: Vec::new(),
            admins: Vec::new(),
            reach: Reach::ThisMachine,
        }
    }

    /// Who may reach the doors that encrypt.
    fn known(&self) -> Reach {
        Reach::of_flags(self.reach == Reach::Anybody, self.tls.is_some())
    }
}

/// A game that runs. Dropping it ends it.
#[derive(Debug)]
pub struct Server {
    telnet: Option<SocketAddr>,
    telnet_tls: Option<SocketAddr>,
    web: Option<SocketAddr>,
    geo: String,
    stop: watch::Sender<bool>,
    orders: mpsc::Sender<Order>,
    host: JoinHandle<()>,
    doors: JoinSet<()>,
    /// Without a directory everything is kept here until the end.
    _temporary: Option<Temporary>,
}

/// A directory that goes with the process.
#[derive(Debug)]
struct Temporary(PathBuf);

impl Temporary {
    fn new() -> io::Result<Self> {
        let dir = std::env::temp_dir().join(format!("kontiki-mud-{:016x}", crate::random()?));
        fs::create_dir(&dir)?;
        Ok(Self(dir))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::debug!("{} stays: {error}", self.0.display());
        }
    }
}

/// Ports that are bound, and not open yet.
struct Doors {
    telnet: Option<Socket>,
    telnet_tls: Option<Socket>,
    web: Option<Socket>,
}

impl Doors {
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

    /// Lets people in.
    fn open(
        self,
        options: Options,
        pulse: &Pulse,
        passes: Arc<Passes>,
        stop: &watch::Sender<bool>,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), listen::Error> {
        let entrance = Entrance {
            reach: options.known(),
            refusal: "This port is for clients that encrypt.\r\n",
            ..Entrance::default()
        };
        let started = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let encrypted = self.telnet_tls.as_ref().map(Socket::local_addr);
        let facts = Arc::new(Facts {
            name: options.world.name,
            started: started.as_secs(),
            encrypted_port: encrypted.map(|address| address.port()),
        });
        for (socket, tls) in [(self.telnet, None), (self.telnet_tls, options.tls.clone())] {
            if let Some(socket) = socket {
                let entrance = Entrance {
                    tls,
                    ..entrance.clone()
                };
                let arrivals = Arrivals::new(socket.listener()?, entrance);
                let (pulse, facts) = (pulse.clone(), Arc::clone(&facts));
                tasks.spawn(terminal::serve(arrivals, pulse, facts, stop.subscribe()));
            }
        }
        if let Some(socket) = self.web {
            let entrance = Entrance {
                tls: options.tls,
                speech: Speech::Http1,
                refusal: ENCRYPT,
                ..entrance
            };
            let arrivals = Arrivals::new(socket.listener()?, entrance);
            tasks.spawn(web::serve(
                arrivals,
                pulse.clone(),
                passes,
                options.trusted_proxies,
                stop.subscribe(),
            ));
        }
        Ok(())
    }
}

impl Server {
    /// Starts a game. When this returns people can connect.
    ///
    /// # Errors
    ///
    /// When a door or a store can't be opened.
    #[must_use]
    pub fn start(mut options: Options, home: Home) -> Boxed<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let bound = Doors::bind(&options)?;
            let mut temporary = None;
            let dir = match &options.data_dir {
                Some(dir) => dir.clone(),
                None => temporary.insert(Temporary::new()?).0.clone(),
            };
            files::make_dir(&dir)?;
            let passes = Arc::new(Passes::open(Some(&dir))?);
            options.data_dir = Some(dir);

            let (porter, pulse, bell) = Porter::new();
            let mut doors = JoinSet::new();
            doors.spawn(porter.run());
            let host = Host::new(options.clone(), home, bell);
            let (run, wishes, geo) = host.begin().await?;
            let (orders, wanted) = mpsc::channel(4);
            let mut server = Self {
                telnet: bound.telnet.as_ref().map(Socket::local_addr),
                telnet_tls: bound.telnet_tls.as_ref().map(Socket::local_addr),
                web: bound.web.as_ref().map(Socket::local_addr),
                geo,
                stop: watch::Sender::new(false),
                orders,
                host: tokio::spawn(host.keep_running(run, wishes, wanted)),
                doors,
                _temporary: temporary,
            };
            bound.open(options, &pulse, passes, &server.stop, &mut server.doors)?;
            Ok(server)
        })
    }

    /// Where telnet clients connect.
    #[must_use]
    pub const fn telnet(&self) -> Option<SocketAddr> {
        self.telnet
    }

    /// Where telnet clients connect that encrypt.
    #[must_use]
    pub const fn telnet_tls(&self) -> Option<SocketAddr> {
        self.telnet_tls
    }

    /// Where browsers connect.
    #[must_use]
    pub const fn web(&self) -> Option<SocketAddr> {
        self.web
    }

    /// Where other regions join the store that keeps the world.
    #[must_use]
    pub fn geo(&self) -> &str {
        &self.geo
    }

    /// Ends this run of the game and begins the next one. Everybody stays.
    pub async fn restart(&self) {
        self.order(Order::Restart).await;
    }

    /// Tells everybody, keeps everything, and stops. Who was here finds their place again in the next run.
    pub async fn stop(mut self, text: &str) {
        let (done, is_done) = oneshot::channel();
        self.order(Order::Stop(text.to_owned(), done)).await;
        // An error is the end of the host, too.
        let _ended = is_done.await.is_err();
        self.stop.send_replace(true);
        let ends = async { while self.doors.join_next().await.is_some() {} };
        let _late = timeout(FAREWELL, ends).await.is_err();
    }

    async fn order(&self, order: Order) {
        if self.orders.send(order).await.is_err() {
            tracing::error!("nobody looks after the game any more");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.host.abort();
    }
}

/// Returns when the server stops, or is gone.
pub(crate) async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _gone = stop.wait_for(|stop| *stop).await.is_err();
}
