//! Child processes that end, together with their own children, when they are dropped.

use std::io;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use cli_base::note;
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper,
    waitpgid,
};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::wait::TIMEOUT;

/// The number of a process's last lines that an error quotes.
const QUOTED_LINES_MAX: usize = 10;

/// A command in the background.
///
/// Its standard output and error share a pipe that is read only on demand. So a command that prints
/// much cannot run further ahead of the tour than the pipe's capacity.
#[derive(Debug)]
pub(crate) struct Process {
    group: Group,
    name: String,
    output: Lines<BufReader<pipe::Receiver>>,
    /// The lines that have been read.
    lines: Vec<String>,
}

impl Process {
    pub(crate) fn start(mut command: Command, name: String) -> Result<Self> {
        let (reader, writer) = io::pipe().context("cannot create a pipe")?;
        command.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer);
        let group = Group::spawn(command, &name)?;
        let output = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).lines();
        Ok(Self { group, name, output, lines: Vec::new() })
    }

    /// Reads up to the next line that contains `text`, and returns the rest of that line.
    pub(crate) async fn wait_for(&mut self, text: &str) -> Result<String> {
        let search = async {
            while let Some(line) = self.next_line().await? {
                if let Some((_, rest)) = line.split_once(text) {
                    return Ok(rest.trim().to_owned());
                }
            }
            bail!("it has exited")
        };
        let found = timeout(TIMEOUT, search).await.unwrap_or_else(|late| Err(late.into()));
        found.with_context(|| format!("`{}` did not print {text:?}{}", self.name, self.quote()))
    }

    /// Writes a line to standard input.
    pub(crate) async fn send(&mut self, line: &str) -> Result<()> {
        let input = self.group.leader.stdin.as_mut().expect("standard input is a pipe");
        let sent = input.write_all(format!("{line}\n").as_bytes()).await;
        sent.with_context(|| format!("cannot write to `{}`{}", self.name, self.quote()))
    }

    /// Waits for a successful exit, and returns all lines.
    pub(crate) async fn finish(mut self) -> Result<Vec<String>> {
        let exit = async {
            while self.next_line().await?.is_some() {}
            self.group.leader.wait().await
        };
        let status = timeout(TIMEOUT, exit).await;
        let status = status.with_context(|| format!("`{}` hangs{}", self.name, self.quote()))??;
        ensure!(status.success(), "`{}` ended with {status}{}", self.name, self.quote());
        Ok(self.lines)
    }

    /// The lines that have been read so far.
    pub(crate) fn lines(&self) -> &[String] {
        &self.lines
    }

    pub(crate) const fn id(&self) -> i32 {
        self.group.id.as_raw_nonzero().get()
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(self.group.id, signal)
            .with_context(|| format!("cannot signal `{}`", self.name))
    }

    async fn next_line(&mut self) -> io::Result<Option<String>> {
        let line = self.output.next_line().await?;
        self.lines.extend(line.clone());
        Ok(line)
    }

    /// The last lines, for the end of an error message.
    fn quote(&self) -> String {
        let last = &self.lines[self.lines.len().saturating_sub(QUOTED_LINES_MAX)..];
        last.iter().flat_map(|line| ["\n    | ", line]).collect()
    }
}

/// The result of a command that has ended.
#[derive(Debug)]
pub(crate) struct Output {
    name: String,
    status: ExitStatus,
    stdout: String,
    stderr: String,
}

impl Output {
    /// The standard output of a command that must succeed.
    pub(crate) fn success(self) -> Result<String> {
        ensure!(self.status.success(), self.failure());
        Ok(self.stdout)
    }

    /// Whether the command answered yes (exit code 0) or no (1), and its standard output.
    pub(crate) fn answer(self) -> Result<(bool, String)> {
        ensure!(matches!(self.status.code(), Some(0 | 1)), self.failure());
        Ok((self.status.success(), self.stdout))
    }

    fn failure(&self) -> String {
        let Self { name, status, stdout, stderr } = self;
        format!("`{name}` ended with {status}: {}", format!("{stdout}{stderr}").trim())
    }
}

/// Runs a command to its end.
pub(crate) async fn output(mut command: Command, name: String) -> Result<Output> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut group = Group::spawn(command, &name)?;
    let (mut stdout, mut stderr) = (String::new(), String::new());
    let mut stdout_pipe = group.leader.stdout.take().expect("standard output is a pipe");
    let mut stderr_pipe = group.leader.stderr.take().expect("standard error is a pipe");
    let exit = async {
        tokio::try_join!(
            stdout_pipe.read_to_string(&mut stdout),
            stderr_pipe.read_to_string(&mut stderr),
            group.leader.wait()
        )
    };
    let (_, _, status) =
        timeout(TIMEOUT, exit).await.with_context(|| format!("`{name}` hangs"))??;
    Ok(Output { name, status, stdout, stderr })
}

/// Makes this process the parent of its orphaned descendants, so that it can wait for their end
/// before it removes their files. The game and k-means have children of their own.
pub(crate) fn adopt_orphans() -> Result<()> {
    set_child_subreaper(Some(getpid())).context("cannot become a subreaper")
}

/// A process group. A terminal's Ctrl-C does not reach it, so only the tour reacts to that.
#[derive(Debug)]
struct Group {
    leader: Child,
    id: Pid,
}

impl Group {
    /// Consumes the command, which holds this process's ends of the child's pipes.
    fn spawn(mut command: Command, name: &str) -> Result<Self> {
        let leader = command.process_group(0).spawn();
        let leader = leader.with_context(|| format!("cannot start `{name}`"))?;
        let id = leader.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self { leader, id: id.expect("a child has an id until it is awaited") })
    }

    /// Kills and reaps every member. It ends with an error that says that none is left.
    fn kill(&self) -> Result<(), Errno> {
        kill_process_group(self.id, Signal::KILL)?;
        while retry_on_intr(|| waitpgid(self.id, WaitOptions::empty()))?.is_some() {}
        Ok(())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        match self.kill() {
            Ok(()) | Err(Errno::SRCH | Errno::CHILD) => {}
            Err(error) => note!("cannot end process {}: {error}", self.id.as_raw_nonzero()),
        }
    }
}
