//! The thread that forwards packets between devices.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use crate::pipe::Pipe;
use crate::tun::Tun;

/// The maximum size of an IP packet.
const PACKET_BYTES_MAX: usize = 1 << 16;
/// The maximum number of packets read from one device before the next is polled.
const READS_MAX: usize = 64;
/// The relay's nice value: packets should not wait for a CPU.
const PRIORITY: i32 = -15;

/// A device and its endpoint's address.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) tun: Tun,
    pub(crate) address: Ipv4Addr,
}

/// One direction between two ports, by their indexes.
#[derive(Debug)]
pub(crate) struct Path {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) pipe: Pipe,
}

/// A running relay.
#[derive(Debug)]
pub(crate) struct Relay {
    stop: OwnedFd,
    thread: JoinHandle<Result<Vec<Path>>>,
}

impl Relay {
    pub(crate) fn start(ports: Vec<Port>, paths: Vec<Path>) -> Result<Self> {
        let stop = eventfd(0, EventfdFlags::empty()).context("cannot create eventfd")?;
        let stopped = stop.try_clone().context("cannot clone eventfd")?;
        let thread = thread::Builder::new()
            .name("relay".to_owned())
            .spawn(move || run(&ports, paths, &stopped))
            .context("cannot start a thread")?;
        Ok(Self { stop, thread })
    }

    /// Stops the relay, and returns the paths with their statistics.
    pub(crate) fn stop(self) -> Result<Vec<Path>> {
        rustix::io::write(&self.stop, &1_u64.to_ne_bytes()).context("cannot stop the relay")?;
        self.thread
            .join()
            .map_err(|_| anyhow!("the relay panicked"))?
    }
}

fn run(ports: &[Port], mut paths: Vec<Path>, stop: &OwnedFd) -> Result<Vec<Path>> {
    if let Err(error) = rustix::process::setpriority_process(None, PRIORITY) {
        eprintln!("warning: cannot raise the priority, so packets may be late: {error}");
    }
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let now = Instant::now();
        for path in &mut paths {
            // As on a real link, a packet is dropped if the receiving device's queue is full or the
            // device is not up yet.
            let tun = &ports[path.to].tun;
            path.pipe.pop_due(now, |packet| drop(tun.write(packet)));
        }
        let due = paths.iter().filter_map(|path| path.pipe.next_due()).min();
        if wait(ports, stop, due)? {
            return Ok(paths);
        }
        for (from, port) in ports.iter().enumerate() {
            take(&port.tun, &mut buffer, |packet| {
                let to = destination(packet)
                    .and_then(|address| ports.iter().position(|port| port.address == address));
                // The kernel also sends router solicitations and multicast reports, which have no
                // destination here.
                let path = paths
                    .iter_mut()
                    .find(|path| path.from == from && Some(path.to) == to);
                if let Some(path) = path {
                    path.pipe.push(Instant::now(), packet);
                }
            })?;
        }
    }
}

/// The destination address of an IPv4 packet.
fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let header = packet.first_chunk::<20>()?;
    let address = [header[16], header[17], header[18], header[19]];
    (header[0] >> 4 == 4).then(|| Ipv4Addr::from(address))
}

/// Waits for a packet or until `due`. Returns true if the relay should stop.
fn wait(ports: &[Port], stop: &OwnedFd, due: Option<Instant>) -> Result<bool> {
    let timeout = due.map(|due| {
        let span = due.saturating_duration_since(Instant::now());
        Timespec::try_from(span).unwrap_or(Timespec {
            tv_sec: 1,
            tv_nsec: 0,
        })
    });
    let mut fds = vec![PollFd::new(stop, PollFlags::IN)];
    fds.extend(
        ports
            .iter()
            .map(|port| PollFd::new(&port.tun, PollFlags::IN)),
    );
    match poll(&mut fds, timeout.as_ref()) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error).context("cannot wait for packets"),
    }
    Ok(fds[0].revents().contains(PollFlags::IN))
}

fn take(from: &Tun, buffer: &mut [u8], mut push: impl FnMut(&[u8])) -> Result<()> {
    for _ in 0..READS_MAX {
        let Some(bytes) = from.read(buffer).context("cannot read a device")? else {
            break;
        };
        push(&buffer[..bytes]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_packets_of_ipv4_have_a_destination() {
        let mut packet = [0; 40];
        packet[0] = 0x45;
        packet[16..20].copy_from_slice(&[10, 99, 0, 7]);
        assert_eq!(destination(&packet), Some(Ipv4Addr::new(10, 99, 0, 7)));
        packet[0] = 0x60;
        assert_eq!(destination(&packet), None);
        assert_eq!(destination(&packet[..12]), None);
    }
}
