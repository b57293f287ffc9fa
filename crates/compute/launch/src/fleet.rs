//! The life cycle of a job's workers, whichever scheduler runs them.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use listen::Tls;
use stdx::Backoff;

use crate::args::Scheduler;
use crate::credentials::Credentials;
use crate::kubernetes::Kubernetes;
use crate::slurm::Slurm;
use crate::{LaunchArgs, LaunchError};

/// Failed workers, for each worker requested, at which the job fails. Preemption is not a failure.
pub(crate) const FAILURES_PER_WORKER_MAX: u32 = 3;
/// Lines of a failed worker's log that are quoted in the error.
pub(crate) const LOG_LINES: usize = 10;
/// The pause between status queries, after a change and at most. Slurm has no notifications.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

/// The workers that a job needs.
#[derive(Clone, Debug)]
pub struct Workers {
    /// The number of workers.
    pub count: u32,
    /// CPUs for each.
    pub cpus: u32,
    /// The arguments that make this program a worker. `--listen` and `--tls-dir` are added.
    pub arguments: Vec<String>,
}

/// What a scheduler reports about the workers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Census {
    pub(crate) running: u32,
    pub(crate) waiting: u32,
    /// The reason why a worker is pending.
    pub(crate) reason: Option<String>,
}

/// What both schedulers need to start a worker.
#[derive(Debug)]
pub(crate) struct Submission<'a> {
    pub(crate) workers: &'a Workers,
    /// The program and its arguments, without `--tls-dir`.
    pub(crate) command: Vec<String>,
    pub(crate) files: &'a [(&'static str, String)],
}

#[derive(Debug)]
enum Backend {
    Slurm(Slurm),
    Kubernetes(Kubernetes),
}

/// The workers of one job on a scheduler. Call [`Fleet::stop`] when the job has ended.
#[derive(Debug)]
pub struct Fleet {
    name: String,
    backend: Backend,
    credentials: Credentials,
    program: String,
    /// This machine's host name or address, as workers reach it.
    host: String,
    listen: SocketAddr,
    is_submitted: bool,
}

impl Fleet {
    /// Checks the options and creates the job's certificate. `None` without `--on`.
    ///
    /// # Errors
    ///
    /// When an option is invalid, or this machine's address is unknown.
    pub async fn prepare(args: &LaunchArgs) -> Result<Option<Self>, LaunchError> {
        let Some(scheduler) = args.on else {
            return Ok(None);
        };
        let name = format!("kontiki-{:016x}", stdx::random_id());
        let own = std::env::current_exe().map_err(LaunchError::of("find this program"))?;
        let (backend, program) = match scheduler {
            Scheduler::Slurm => (Backend::Slurm(Slurm::new(&name, args)?), own.as_os_str()),
            Scheduler::Kubernetes => (
                Backend::Kubernetes(Kubernetes::new(&name, args)?),
                own.file_name().unwrap_or_default(),
            ),
        };
        let (host, port) = match &args.advertise {
            Some(address) => split_address(address)?,
            None => (own_host(scheduler).await?, 0),
        };
        let ip = match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        Ok(Some(Self {
            credentials: Credentials::create(&name)?,
            program: args
                .worker_program
                .clone()
                .unwrap_or_else(|| program.to_string_lossy().into_owned()),
            listen: SocketAddr::new(ip, port),
            is_submitted: false,
            name,
            backend,
            host,
        }))
    }

    /// The job's certificates.
    #[must_use]
    pub const fn tls(&self) -> &Tls {
        &self.credentials.tls
    }

    /// The address on which the coordinator must listen.
    #[must_use]
    pub const fn listen(&self) -> SocketAddr {
        self.listen
    }

    /// The address at which workers reach a coordinator that listens on `port`.
    #[must_use]
    pub fn advertised(&self, port: u16) -> String {
        match self.host.parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", self.host),
        }
    }

    /// Submits the workers and keeps them running. `report` receives a line whenever their state
    /// changes.
    ///
    /// # Errors
    ///
    /// When the scheduler refuses them, or they keep failing. It does not return otherwise.
    pub async fn run(
        &mut self,
        workers: &Workers,
        report: impl Fn(&str),
    ) -> Result<Infallible, LaunchError> {
        let mut command = vec![self.program.clone()];
        command.extend_from_slice(&workers.arguments);
        command.push(format!("--listen={}", SocketAddr::new(self.listen.ip(), 0)));
        let submission = Submission { workers, command, files: &self.credentials.files };
        self.is_submitted = true;
        match &mut self.backend {
            Backend::Slurm(slurm) => slurm.submit(&submission).await?,
            Backend::Kubernetes(kubernetes) => kubernetes.submit(&submission).await?,
        }
        report(&format!("submitted {} workers as {}", workers.count, self.name));
        let (mut known, mut backoff) = (None, Backoff::new(POLL_INTERVAL.0, POLL_INTERVAL.1));
        loop {
            tokio::time::sleep(backoff.advance()).await;
            let census = match &mut self.backend {
                Backend::Slurm(slurm) => slurm.reconcile(&submission).await?,
                Backend::Kubernetes(kubernetes) => kubernetes.check(workers.count).await?,
            };
            if let Some(census) = census.filter(|census| known.as_ref() != Some(census)) {
                let Census { running, waiting, reason } = &census;
                let reason = reason.as_ref().map(|reason| format!(" ({reason})"));
                report(&format!(
                    "workers: {running} running, {waiting} waiting{}",
                    reason.unwrap_or_default()
                ));
                known = Some(census);
                backoff.reset();
            }
        }
    }

    /// Removes the workers from the scheduler. A failure is logged: they exit by themselves later.
    pub async fn stop(self) {
        let removed = match &self.backend {
            _ if !self.is_submitted => Ok(()),
            Backend::Slurm(slurm) => slurm.cancel().await,
            Backend::Kubernetes(kubernetes) => kubernetes.delete().await,
        };
        if let Err(error) = removed {
            tracing::warn!("cannot remove the workers of {}: {error}", self.name);
        }
    }
}

/// Splits `HOST`, `HOST:PORT`, an IPv6 address or `[IPV6]:PORT`. The default port is 0.
fn split_address(address: &str) -> Result<(String, u16), LaunchError> {
    let bare = address.trim_start_matches('[').trim_end_matches(']');
    let Some((_, port)) = address.rsplit_once(':').filter(|_| bare.parse::<IpAddr>().is_err())
    else {
        return Ok((bare.to_owned(), 0));
    };
    let port =
        port.parse().map_err(LaunchError::of(format!("read the port of --advertise {address}")))?;
    Ok((listen::host_of(address).to_owned(), port))
}

/// The address of this machine's host name. Slurm's nodes resolve each other's names, so there the
/// name itself serves if it is only a loopback address here.
async fn own_host(scheduler: Scheduler) -> Result<String, LaunchError> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let found = tokio::net::lookup_host((name.clone(), 0)).await;
    let mut ips = found.into_iter().flatten().map(|address| address.ip());
    match (ips.find(|ip| ip.is_ipv4() && !ip.is_loopback()), scheduler) {
        (Some(ip), _) => Ok(ip.to_string()),
        (None, Scheduler::Slurm) => Ok(name),
        (None, Scheduler::Kubernetes) => Err(LaunchError(format!(
            "the host name {name} has no address that pods could reach: pass --advertise HOST"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advertised_address_may_have_a_port() {
        for (text, host, port) in [
            ("login1", "login1", 0),
            ("10.0.0.1:7000", "10.0.0.1", 7000),
            ("fd00::1", "fd00::1", 0),
            ("[fd00::1]:7000", "fd00::1", 7000),
        ] {
            assert_eq!(split_address(text).unwrap(), (host.to_owned(), port));
        }
        assert!(split_address("login1:http").is_err());
    }
}
