//! Resident programs: processes that run one task of a job after another, so that a model is loaded
//! once for each slot.
//!
//! A frame numbered [`TASK_BOUNDARY`] precedes a task's input and describes the task. An empty one
//! follows the input, and the program answers with the same after its output. A program whose task
//! fails or is cancelled is killed, so no other task sees its state.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use crate::error::UserError;
use crate::function::TaskContext;
use crate::settings;
use crate::spec::Args;
use crate::streaming::frames::{Framed, TASK_BOUNDARY, Target};
use crate::streaming::program::{Program, Sink};

/// How long an idle program may take to exit before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(250);
/// The prefixes of the environment variables that differ from task to task.
const TASK_VARIABLES: [&str; 2] = ["mapreduce_task_", "mapreduce_map_"];

/// The idle programs of one job on one worker. There are never more of them than slots.
#[derive(Debug, Default)]
pub(super) struct Pool {
    idle: Mutex<Vec<(Vec<String>, Program)>>,
    started: AtomicU64,
}

impl Pool {
    /// Begins a task in an idle program with this command, or else in a new one.
    pub(super) fn begin(
        &self,
        command: &[String],
        env: &Args,
        context: &TaskContext,
    ) -> Result<Framed, UserError> {
        let failed = |error: io::Error| {
            UserError::Failed(format!("cannot prepare the program's directory: {error}"))
        };
        let found = {
            let mut idle = self.lock();
            let at = idle.iter().position(|(own, _)| own == command);
            at.map(|at| idle.remove(at)).or_else(|| idle.pop())
        };
        let mut program = match found {
            Some((own, program)) if own == command => program,
            other => {
                // The program of the other stage makes room.
                stop(other.into_iter().collect());
                // An attempt's directory is removed with the attempt, which the program outlives.
                let number = self.started.fetch_add(1, Ordering::Relaxed);
                let dir = context.dir.with_extension(format!("program{number}"));
                link_files(&context.dir, &dir).map_err(failed)?;
                Program::start(command, env, &TaskContext { dir, ..context.clone() })?
            }
        };
        program.assign(context);
        let directory = std::path::absolute(&context.dir).map_err(failed)?;
        let mut env = env.clone();
        env.retain(|name, _| TASK_VARIABLES.iter().any(|prefix| name.starts_with(prefix)));
        let directory = directory.to_string_lossy();
        let task = serde_json::json!({ "task": context.task, "directory": directory, "env": env });
        let mut framed = Framed::new(program);
        framed.push(TASK_BOUNDARY, task.to_string().as_bytes());
        Ok(framed)
    }

    /// Keeps a program that has finished its task.
    pub(super) fn keep(&self, command: Vec<String>, program: Program) {
        self.lock().push((command, program));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Vec<String>, Program)>> {
        // A panic cannot leave the list half changed.
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let idle = core::mem::take(&mut *self.lock());
        stop(idle);
    }
}

/// One task of a resident program that reads and writes lines. They travel in frames, because the
/// pipes stay open.
pub(super) struct LineTask {
    framed: Framed,
    pool: Arc<Pool>,
    command: Vec<String>,
    /// Input that has not been sent yet.
    pub(super) input: Vec<u8>,
    /// An incomplete line of output.
    partial: Vec<u8>,
}

impl LineTask {
    pub(super) fn begin(
        pool: &Arc<Pool>,
        command: &[String],
        env: &Args,
        context: &TaskContext,
    ) -> Result<Self, UserError> {
        Ok(Self {
            framed: pool.begin(command, env, context)?,
            pool: Arc::clone(pool),
            command: command.to_vec(),
            input: Vec::new(),
            partial: Vec::new(),
        })
    }

    /// Sends the buffered input, and reads output meanwhile.
    pub(super) fn pump(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        if !self.input.is_empty() {
            self.framed.push(0, &self.input);
            self.input.clear();
        }
        self.framed.send(Target::Lines(sink, &mut self.partial))
    }

    /// Drains the task's output, and leaves the program to the next task.
    pub(super) fn finish(mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        let program = self.framed.finish_task(Target::Lines(sink, &mut self.partial))?;
        self.pool.keep(self.command, program);
        if !self.partial.is_empty() {
            sink.line(&self.partial)?;
        }
        Ok(())
    }
}

fn stop(mut programs: Vec<(Vec<String>, Program)>) {
    for (_, program) in &mut programs {
        program.close_input();
    }
    let deadline = Instant::now() + EXIT_TIMEOUT;
    for (_, program) in programs {
        program.stop_by(deadline);
    }
}

/// Gives the directory `target` the side files of `source`, if that has any.
fn link_files(source: &Path, target: &Path) -> io::Result<()> {
    let [source, target] = [source, target].map(|it| it.join(settings::FILES_DIRECTORY));
    if !source.exists() {
        return Ok(());
    }
    fs::create_dir_all(&target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let (from, to) = (entry.path(), target.join(entry.file_name()));
        // Some file systems have no hard links.
        fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
    }
    Ok(())
}
