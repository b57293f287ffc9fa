//! A child process whose three pipes are served by one thread with `poll`, to avoid deadlock.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Read, Write as _};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process_group};

use crate::error::{Stopped, UserError};
use crate::function::TaskContext;
use crate::limits;
use crate::progress::Cancel;
use crate::settings;
use crate::streaming::activity::Activity;
use crate::streaming::command_line;
use crate::streaming::report::{Errors, Report};

const SHELL: &str = "/bin/sh";
/// Larger pipes mean fewer context switches; the system may refuse the size.
const PIPE_BYTES: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;
/// The limit on consecutive reads of one pipe, for fairness to the others.
const READS: usize = 32;
/// The interval of cancellation checks while the program is silent.
const CANCEL_PERIOD: Duration = Duration::from_millis(50);

/// While a program writes output or reports, its status changes at least this often. Nothing else
/// shows that it works, since the pipe takes much input at once.
const STATUS_PERIOD: Duration = Duration::from_millis(500);

/// Receives a program's output.
pub(crate) trait Sink {
    /// Cuts a chunk of output into records for [`Self::line`]. `partial` holds an incomplete line.
    fn output(&mut self, partial: &mut Vec<u8>, bytes: &[u8]) -> Result<(), UserError> {
        lines(partial, bytes, self)
    }

    fn line(&mut self, line: &[u8]) -> Result<(), Stopped>;
    fn count(&mut self, group: &str, name: &str, amount: i64);
    fn status(&mut self, text: &str);

    /// Whether a resident program has written all output of its task.
    fn is_complete(&self) -> bool {
        false
    }
}

/// A running program. Dropping it kills it, and the programs that it started.
pub(crate) struct Program {
    command: String,
    child: Child,
    /// Until then, its process ID is not reused, and still names its group.
    is_reaped: bool,
    /// See [`watch_group`]. Until it is reaped, the group's ID is not reused either.
    watchdog: Option<Child>,
    stdin: Option<ChildStdin>,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    /// Input that has not been sent yet.
    pub(crate) input: Vec<u8>,
    /// An incomplete line.
    partial: Vec<u8>,
    errors: Errors,
    /// Where standard error is saved.
    log: PathBuf,
    buffer: Vec<u8>,
    cancel: Cancel,
    output_bytes: usize,
    /// Its counter and status lines so far, and the times that it was seen to compute.
    reports: usize,
    /// The program's own status, and when the task's was last set.
    status: (String, Instant),
    /// Set if using the CPU counts as progress, because one call may take any number of rows.
    activity: Option<Activity>,
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").field("command", &self.command).finish_non_exhaustive()
    }
}

/// The condition to wait for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Until {
    /// All input was written, or the program closed its standard input.
    Sent,
    /// The task's output is complete, or standard output and standard error are both closed.
    Ended,
}

impl Program {
    pub(crate) fn start(
        words: &[String],
        env: &BTreeMap<String, String>,
        context: &TaskContext,
    ) -> Result<Self, UserError> {
        let command = command_line::join(words);
        let (program, args) = words.split_first().expect("a command line has a word");
        let start = || -> io::Result<(Child, ChildStdin, ChildStdout, ChildStderr)> {
            let mut command = Command::new(program);
            if let Some(files) = env.get(settings::FILES) {
                let directory = std::path::absolute(context.dir.join(settings::FILES_DIRECTORY))?;
                let name = program.strip_prefix("./").unwrap_or(program);
                if files.split('/').any(|file| file == name) {
                    command = Command::new(directory.join(name));
                }
                command.current_dir(directory);
            }
            let mut child = command
                .args(args)
                .envs(env)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                // Its own process group, so that a pipeline can be killed as a whole.
                .process_group(0)
                .spawn()?;
            let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
            let (Some(stdin), Some(stdout), Some(stderr)) = pipes else {
                unreachable!("all three are piped");
            };
            prepare(&stdin)?;
            prepare(&stdout)?;
            prepare(&stderr)?;
            Ok((child, stdin, stdout, stderr))
        };
        let (child, stdin, stdout, stderr) =
            start().map_err(|source| UserError::Start { command: command.clone(), source })?;
        let calls_functions =
            env.contains_key(settings::BATCHES) && env.contains_key(settings::RESIDENT);
        let mut program = Self {
            watchdog: None,
            activity: calls_functions.then(|| Activity::of_group(child.id())),
            command,
            child,
            is_reaped: false,
            stdin: Some(stdin),
            stdout: Some(stdout),
            stderr: Some(stderr),
            input: Vec::new(),
            partial: Vec::new(),
            errors: Errors::default(),
            buffer: vec![0; READ_BYTES],
            log: context.dir.join(settings::STDERR_FILE),
            cancel: context.cancel.clone(),
            output_bytes: 0,
            reports: 0,
            status: (String::new(), Instant::now()),
        };
        program.watchdog = watch_group(&program.child)
            .map_err(|source| UserError::Start { command: SHELL.to_owned(), source })?;
        Ok(program)
    }

    /// Sends the buffered input, and reads output meanwhile.
    pub(crate) fn pump(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        self.run(Until::Sent, sink)
    }

    /// Closes the input, drains the output, and waits for the program to exit.
    pub(crate) fn finish(mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        self.stdin = None;
        self.run(Until::Ended, sink)?;
        if !self.partial.is_empty() {
            let line = core::mem::take(&mut self.partial);
            sink.line(&line)?;
        }
        self.finish_errors(sink)?;
        let status = self.wait()?;
        if !status.success() {
            return Err(UserError::Exit {
                command: self.command.clone(),
                status: shown(status),
                stderr: self.errors.tail(),
            });
        }
        Ok(())
    }

    /// Makes a resident program work for another attempt.
    pub(super) fn assign(&mut self, context: &TaskContext) {
        self.log = context.dir.join(settings::STDERR_FILE);
        self.cancel = context.cancel.clone();
        self.errors = Errors::default();
        self.status = (String::new(), Instant::now());
    }

    /// Drains the output of a resident program's task. Fails if the program exits instead.
    pub(super) fn finish_task(mut self, sink: &mut dyn Sink) -> Result<Self, UserError> {
        self.run(Until::Ended, sink)?;
        if !sink.is_complete() {
            self.finish(sink)?;
            return Err(UserError::new("the program exited before the end of its task"));
        }
        self.read_errors(sink)?;
        self.finish_errors(sink)?;
        Ok(self)
    }

    /// Closes the input of an idle program, which tells it to exit.
    pub(super) fn close_input(&mut self) {
        self.stdin = None;
    }

    /// Waits for the program to exit, and kills it at the deadline.
    pub(super) fn stop_by(mut self, deadline: Instant) {
        while !self.is_reaped && Instant::now() < deadline {
            self.await_exit(deadline.saturating_duration_since(Instant::now()));
            self.is_reaped = matches!(self.child.try_wait(), Ok(Some(_)));
        }
    }

    /// Blocks until the program has exited, or the timeout has passed. It may return earlier.
    fn await_exit(&self, timeout: Duration) {
        #[cfg(target_os = "linux")]
        {
            use rustix::process::{PidfdFlags, pidfd_open};

            let timeout = Timespec::try_from(timeout).ok();
            let waited = pidfd_open(Pid::from_child(&self.child), PidfdFlags::empty())
                .and_then(|exit| poll(&mut [PollFd::new(&exit, PollFlags::IN)], timeout.as_ref()));
            if waited.is_ok() {
                return;
            }
        }
        // Other systems, Linux before 5.3 and some sandboxes have no such event.
        std::thread::sleep(timeout.min(Duration::from_millis(1)));
    }

    fn finish_errors(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        self.errors.finish(&mut |report| pass_on(report, sink));
        self.save_errors().map_err(|error| {
            UserError::Failed(format!("cannot write {}: {error}", self.log.display()))
        })
    }

    /// Appends standard error to the attempt's log, which all its programs share.
    fn save_errors(&mut self) -> io::Result<()> {
        let text = core::mem::take(&mut self.errors.head);
        if text.is_empty() {
            return Ok(());
        }
        let mut log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let used = usize::try_from(log.metadata()?.len()).unwrap_or(usize::MAX);
        let room = limits::STDERR_SAVED_BYTES.saturating_sub(used);
        log.write_all(&text[..text.len().min(room)])
    }

    /// Waits for the program to exit after it has closed its outputs, unless the task is cancelled.
    fn wait(&mut self) -> Result<ExitStatus, UserError> {
        loop {
            match self.child.try_wait() {
                Ok(Some(status)) => {
                    self.is_reaped = true;
                    return Ok(status);
                }
                Ok(None) => {}
                Err(error) => return Err(self.broken(&error)),
            }
            if self.cancel.is_cancelled() {
                return Err(Stopped.into());
            }
            self.await_exit(CANCEL_PERIOD);
        }
    }

    fn run(&mut self, until: Until, sink: &mut dyn Sink) -> Result<(), UserError> {
        let mut sent = 0;
        loop {
            let done = match until {
                Until::Sent => self.stdin.is_none() || sent == self.input.len(),
                Until::Ended => {
                    sink.is_complete() || (self.stdout.is_none() && self.stderr.is_none())
                }
            };
            if done {
                self.input.clear();
                return Ok(());
            }
            if self.cancel.is_cancelled() {
                return Err(Stopped.into());
            }
            self.wait_for_pipes(sent < self.input.len())?;
            self.write_input(&mut sent)?;
            self.read_output(sink)?;
            self.read_errors(sink)?;
            let is_silent = self.status.1.elapsed() >= STATUS_PERIOD;
            if is_silent && self.activity.as_mut().is_some_and(Activity::has_worked) {
                self.reports += 1;
                self.show_progress(sink);
            }
        }
    }

    /// Waits until a pipe is ready, or the next cancellation check is due.
    fn wait_for_pipes(&self, more_input: bool) -> Result<(), UserError> {
        let mut pipes = Vec::with_capacity(3);
        if let Some(stdin) = self.stdin.as_ref().filter(|_| more_input) {
            pipes.push(PollFd::new(stdin, PollFlags::OUT));
        }
        if let Some(stdout) = &self.stdout {
            pipes.push(PollFd::new(stdout, PollFlags::IN));
        }
        if let Some(stderr) = &self.stderr {
            pipes.push(PollFd::new(stderr, PollFlags::IN));
        }
        match poll(&mut pipes, Timespec::try_from(CANCEL_PERIOD).ok().as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(self.broken(&error.into())),
        }
    }

    fn write_input(&mut self, sent: &mut usize) -> Result<(), UserError> {
        let Some(stdin) = &mut self.stdin else {
            return Ok(());
        };
        while *sent < self.input.len() {
            match stdin.write(&self.input[*sent..]) {
                Ok(count) => *sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The program closed its input; its exit status tells whether it failed.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    self.stdin = None;
                    break;
                }
                Err(error) => return Err(self.broken(&error)),
            }
        }
        Ok(())
    }

    fn read_output(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        for _ in 0..READS {
            let Some(stdout) = &mut self.stdout else {
                break;
            };
            match read(stdout, &mut self.buffer).map_err(|error| self.broken(&error))? {
                Got::Bytes(count) => {
                    sink.output(&mut self.partial, &self.buffer[..count])?;
                    self.output_bytes += count;
                    self.show_progress(sink);
                }
                Got::NothingYet => break,
                Got::End => self.stdout = None,
            }
        }
        Ok(())
    }

    fn show_progress(&mut self, sink: &mut dyn Sink) {
        let (text, set) = &mut self.status;
        if set.elapsed() >= STATUS_PERIOD {
            *set = Instant::now();
            let separator = if text.is_empty() { "" } else { "; " };
            let reports = match self.reports {
                0 => String::new(),
                count => format!(", {count} reports"),
            };
            sink.status(&format!("wrote {} bytes{reports}{separator}{text}", self.output_bytes));
        }
    }

    fn read_errors(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        for _ in 0..READS {
            let Some(stderr) = &mut self.stderr else {
                break;
            };
            match read(stderr, &mut self.buffer).map_err(|error| self.broken(&error))? {
                Got::Bytes(count) => {
                    let (bytes, before) = (&self.buffer[..count], self.reports);
                    self.errors.push(bytes, &mut |report| {
                        self.reports += 1;
                        match report {
                            Report::Status(text) if text == self.status.0 => return,
                            Report::Status(text) => self.status = (text.to_owned(), Instant::now()),
                            _ => {}
                        }
                        pass_on(report, sink);
                    });
                    // As in Hadoop, every report keeps the task alive.
                    if self.reports > before {
                        self.show_progress(sink);
                    }
                }
                Got::NothingYet => break,
                Got::End => self.stderr = None,
            }
        }
        Ok(())
    }

    #[cold]
    fn broken(&self, error: &io::Error) -> UserError {
        UserError::Failed(format!("the pipes of `{}`: {error}", self.command))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The task was cancelled or has failed, so there is no other error to report.
        self.errors.finish(&mut |_| {});
        let _unsaved = self.save_errors();
        // Also if the program has exited: its children may not have. An error means that all have.
        if !self.is_reaped || self.watchdog.is_some() {
            let group = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
            if let Some(group) = group {
                let _gone = kill_process_group(group, Signal::KILL);
            }
            for child in [&mut self.child].into_iter().chain(&mut self.watchdog) {
                let _gone = child.wait();
            }
        }
    }
}

/// Adds a process to a program's group that kills the group when this process dies, even of
/// `SIGKILL`: its input then closes. `None` on a system without a shell.
fn watch_group(leader: &Child) -> io::Result<Option<Child>> {
    let started = Command::new(SHELL)
        .args(["-c", "trap '' HUP INT TERM; read line; kill -s KILL 0"])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(leader.id().cast_signed())
        .spawn();
    match started {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        started => started.map(Some),
    }
}

/// Processes a chunk of output, and passes complete lines to `sink`.
pub(crate) fn lines(
    partial: &mut Vec<u8>,
    bytes: &[u8],
    sink: &mut (impl Sink + ?Sized),
) -> Result<(), UserError> {
    let mut rest = bytes;
    if !partial.is_empty() {
        let Some(end) = memchr::memchr(b'\n', rest) else {
            partial.extend_from_slice(rest);
            return check_length(partial.len());
        };
        partial.extend_from_slice(&rest[..end]);
        check_length(partial.len())?;
        sink.line(partial)?;
        partial.clear();
        rest = &rest[end + 1..];
    }
    while let Some(end) = memchr::memchr(b'\n', rest) {
        sink.line(&rest[..end])?;
        rest = &rest[end + 1..];
    }
    partial.extend_from_slice(rest);
    Ok(())
}

fn check_length(len: usize) -> Result<(), UserError> {
    if len > limits::RECORD_BYTES_MAX {
        let text = format!("wrote a line of more than {} bytes", limits::RECORD_BYTES_MAX);
        return Err(UserError::Failed(text));
    }
    Ok(())
}

pub(crate) fn pass_on(report: Report<'_>, sink: &mut dyn Sink) {
    match report {
        Report::Counter { group, name, amount } => sink.count(group, name, amount),
        Report::Status(text) => sink.status(text),
        Report::Text => {}
    }
}

fn prepare(pipe: impl AsFd) -> io::Result<()> {
    let flags = fcntl_getfl(&pipe)?;
    fcntl_setfl(&pipe, flags | OFlags::NONBLOCK)?;
    // This fails above the per-user pipe limit, leaving the pipe's size unchanged.
    let _size = rustix::pipe::fcntl_setpipe_size(&pipe, PIPE_BYTES);
    Ok(())
}

enum Got {
    Bytes(usize),
    NothingYet,
    End,
}

fn read(from: &mut impl Read, into: &mut [u8]) -> io::Result<Got> {
    loop {
        return match from.read(into) {
            Ok(0) => Ok(Got::End),
            Ok(count) => Ok(Got::Bytes(count)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(Got::NothingYet),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
    }
}

fn shown(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "no exit code".to_owned(),
    }
}
