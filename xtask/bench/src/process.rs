//! Server processes: started with their output in a file, watched through /proc, always killed.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

/// Ticks in a second of CPU time: fixed by Linux for what /proc shows.
const TICKS_PER_SECOND: u64 = 100;

/// A running server. Dropping it kills it, and what it started.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
}

impl Server {
    /// Starts a server whose output goes to `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let output = File::create(log).with_context(|| log.display().to_string())?;
        let errors = output.try_clone()?;
        let child = command
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Self { child })
    }

    /// Starts a server and reads its output up to a line that begins with `word`.
    pub(crate) fn start_until(command: &mut Command, log: &Path, word: &str) -> Result<Self> {
        let errors = File::create(log).with_context(|| log.display().to_string())?;
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors).spawn();
        let mut child =
            child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
        let output = child.stdout.take().context("the output is piped")?;
        let mut server = Self { child };
        let mut output = BufReader::new(output);
        let mut line = String::new();
        while output.read_line(&mut line)? > 0 {
            if line.starts_with(word) {
                // Keep draining its output, so that later writes do not fail.
                thread::spawn(move || io::copy(&mut output, &mut io::sink()));
                return Ok(server);
            }
            line.clear();
        }
        let status = server.child.wait()?;
        let said = fs::read_to_string(log).unwrap_or_default();
        bail!("ended before it was ready ({status}): {}", said.trim());
    }

    pub(crate) fn has_ended(&mut self) -> Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// The process and its children.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let pid = self.child.id();
        let mut pids = vec![pid];
        pids.extend(children(pid));
        pids
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let children = children(self.child.id());
        // Kill the parent first, or it might respawn its children. An error means that it has
        // already exited.
        if self.child.kill().is_ok() && self.child.wait().is_err() {
            eprintln!("warning: process {} could not be waited for", self.child.id());
        }
        for pid in &children {
            if Path::new(&format!("/proc/{pid}")).exists()
                && let Err(error) = Command::new("kill").args(["-9", &pid.to_string()]).output()
            {
                eprintln!("warning: cannot kill process {pid}: {error}");
            }
        }
        // Their ports are free only once they have exited.
        let gone = wait_until("killed processes", || {
            Ok(children.iter().all(|pid| !Path::new(&format!("/proc/{pid}/fd/0")).exists()))
        });
        if let Err(error) = gone {
            eprintln!("warning: {error:#}");
        }
    }
}

fn children(pid: u32) -> Vec<u32> {
    let path = format!("/proc/{pid}/task/{pid}/children");
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// Sends a signal, such as `STOP`, to these processes.
pub(crate) fn signal(pids: &[u32], name: &str) -> Result<()> {
    let pids = pids.iter().map(u32::to_string);
    let status = Command::new("kill").args(["-s", name]).args(pids).status()?;
    ensure!(status.success(), "kill -s {name}: {status}");
    Ok(())
}

/// CPU time that these processes have used so far.
pub(crate) fn cpu_time(pids: &[u32]) -> Duration {
    // The time in user mode, and in kernel mode.
    stat_time(pids, 14) + stat_time(pids, 15)
}

/// The sum of a field of `/proc/PID/stat`, by its number in `man 5 proc_pid_stat`.
fn stat_time(pids: &[u32], field: usize) -> Duration {
    let ticks = |pid: &u32| -> Option<u64> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name, which is field 2, may contain spaces.
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        fields.nth(field - 3)?.parse().ok()
    };
    Duration::from_millis(pids.iter().filter_map(ticks).sum::<u64>() * (1000 / TICKS_PER_SECOND))
}

/// The percentage of a core that these processes use during the next `duration`.
pub(crate) fn cpu_percent(pids: &[u32], duration: Duration) -> f64 {
    let before = cpu_time(pids);
    thread::sleep(duration);
    100.0 * cpu_time(pids).saturating_sub(before).as_secs_f64() / duration.as_secs_f64()
}

/// Waits up to half a minute for background work such as checkpoints to end, so that it does not
/// slow the next load.
pub(crate) fn wait_until_idle(pids: &[u32]) {
    wait_until_idle_for(pids, Duration::ZERO);
}

/// As [`wait_until_idle`], for work that starts after a pause: the processes must stay idle for
/// `duration`.
pub(crate) fn wait_until_idle_for(pids: &[u32], duration: Duration) {
    let mut last_busy = Instant::now();
    let has_settled = (0..120).any(|_| {
        let is_idle = cpu_percent(pids, Duration::from_millis(250)) < 10.0;
        if !is_idle {
            last_busy = Instant::now();
        }
        is_idle && last_busy.elapsed() >= duration
    });
    if !has_settled {
        eprintln!("warning: the servers are still busy without load");
    }
}

/// Memory that these processes hold now, in bytes.
pub(crate) fn resident_bytes(pids: &[u32]) -> u64 {
    status_sum(pids, "VmRSS:") * 1024
}

/// The sum of the most memory that each of these processes has held, in bytes.
pub(crate) fn peak_resident_bytes(pids: &[u32]) -> u64 {
    status_sum(pids, "VmHWM:") * 1024
}

/// The number of threads of these processes.
pub(crate) fn threads(pids: &[u32]) -> u64 {
    status_sum(pids, "Threads:")
}

/// The sum of a field of `/proc/PID/status`.
fn status_sum(pids: &[u32], field: &str) -> u64 {
    let of = |pid: &u32| {
        let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let rest = text.lines().find_map(|line| line.strip_prefix(field))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    pids.iter().filter_map(of).sum()
}

/// Asks again and again until the answer is yes: for servers that don't say when they are ready.
pub(crate) fn wait_until(what: &str, mut ready: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !ready()? {
        if Instant::now() > deadline {
            bail!("{what}: not ready within 60 s");
        }
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// `steal` and the sum of the first eight columns of `/proc/stat`, in ticks (`man 5 proc_stat`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stolen(u64, u64);

impl Stolen {
    pub(crate) fn now() -> Result<Self> {
        let text = fs::read_to_string("/proc/stat")?;
        let columns = text.split_whitespace().skip(1).take(8).map(str::parse);
        let ticks = columns.collect::<Result<Vec<u64>, _>>()?;
        Ok(Self(ticks.last().copied().unwrap_or(0), ticks.iter().sum()))
    }

    pub(crate) fn percent_since(self) -> Result<f64> {
        let now = Self::now()?;
        Ok(100.0 * (now.0 - self.0) as f64 / (now.1 - self.1).max(1) as f64)
    }
}
