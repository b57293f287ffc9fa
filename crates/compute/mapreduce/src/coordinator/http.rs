//! The coordinator's HTTP port: metrics, health checks, and the console with jobs and timelines.
//!
//! Every user of a machine can reach a loopback port. A job's command, paths and errors are
//! therefore shown only to a client that has the secret in the console's URL, or is authenticated.

use std::path::PathBuf;

use kv::service::ServiceListener;
use listen::{Reach, Secret};
use mapreduce_core::{Outcome, StageView};
use mapreduce_data::storage;
use monitor::{Console, Exposition, Problem, Refusal, Reply, Request, Service, label, reply};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot, watch};

use crate::coordinator::driver::{Input, Overview};
use crate::coordinator::history;
use crate::error::Error;
use crate::http::authorize;
use crate::spec::{State, Status, Summary};
use crate::timeline;

const CONSOLE: Console = Console::new(
    &["Jobs"],
    include_str!("../../web/main.html"),
    include_str!("../../web/console.js"),
);

/// The console lists this many of the latest jobs.
const JOBS_SHOWN_MAX: usize = 100;

const STATES: [&str; 4] = ["queued", "running", "succeeded", "failed"];
const NOT_LEADING: &str =
    "this coordinator is not the leader: it is starting, on standby, or out of disk space";
const NEEDS_SECRET: &str = "a job's command, output and error need the address that the coordinator printed, with its secret";

/// The sources of the coordinator's pages.
#[derive(Debug)]
pub(super) struct Pages {
    /// The event loop, while this coordinator leads.
    pub(super) leading: watch::Receiver<Option<mpsc::Sender<Input>>>,
    pub(super) access: ServiceListener,
    pub(super) secret: Secret,
    /// The directory for histories before they are uploaded to an object store.
    pub(super) scratch: PathBuf,
}

impl Pages {
    /// `None` unless this coordinator leads. The latest job is the first.
    async fn overview(&self) -> Option<Overview> {
        let inputs = self.leading.borrow().clone()?;
        let (reply, answer) = oneshot::channel();
        inputs.send(Input::Overview(reply)).await.ok()?;
        let mut overview = answer.await.ok()?;
        overview.jobs.sort_by_key(|job| core::cmp::Reverse(job.summary.submitted_ms));
        Some(overview)
    }

    /// Whether an admitted client may see commands, paths and errors.
    fn shows_details(&self, request: &Request) -> bool {
        let ServiceListener { users, reach, .. } = &self.access;
        let has_policy = users.is_some() || *reach == Reach::Anybody;
        has_policy
            || request.peer().identity.is_some()
            || self.secret.matches(request.parameter("secret").as_bytes())
    }

    /// All jobs, and the index of the one that a request names.
    async fn find(&self, request: &Request) -> Result<(Vec<Status>, usize), Refusal> {
        let (overview, id) = (self.overview().await, request.parameter("job"));
        let jobs = (overview.ok_or_else(|| Refusal::unavailable(NOT_LEADING))?).jobs;
        let at = jobs.iter().position(|job| job.summary.id == id);
        Ok((jobs, at.ok_or_else(|| Refusal::not_found("there is no such job"))?))
    }

    async fn details(&self, request: &Request) -> Result<Value, Refusal> {
        if !self.shows_details(request) {
            return Err(Refusal::forbidden(NEEDS_SECRET));
        }
        let (jobs, at) = self.find(request).await?;
        let Summary { name, is_command, output, error, .. } = &jobs[at].summary;
        Ok(json!({"command": is_command.then_some(name), "output": output, "error": error}))
    }

    async fn timeline(&self, request: &Request) -> Result<Value, Refusal> {
        let ((jobs, at), shows_details) = (self.find(request).await?, self.shows_details(request));
        let summary = jobs[at].summary.clone();
        if matches!(summary.state, State::Queued) {
            return Err(Refusal::not_found("the job has not started"));
        }
        // The history is stored with the output.
        let later = (jobs[..at].iter()).find(|later| later.summary.output == summary.output);
        let later = later.map(|later| later.summary.id.clone());
        let scratch = self.scratch.join(&summary.id);
        let drawn = tokio::task::spawn_blocking(move || {
            let storage = storage::open(&summary.output)?;
            let entries = match later {
                Some(later) => history::find_earlier(&*storage, &summary.id, &later)?,
                None => history::find(&*storage, &scratch)?,
            };
            let is_running = matches!(summary.state, State::Running);
            Ok::<_, Error>(timeline::to_json(&entries, is_running, shows_details))
        });
        let drawn = drawn.await.map_err(Refusal::unavailable)?;
        drawn.map_err(|error| match shows_details {
            true => Refusal::not_found(error.line()),
            false => Refusal::not_found("the job's history cannot be read"),
        })
    }
}

impl Service for Pages {
    fn check_ready(&self) -> Reply<'_, ()> {
        reply(match *self.leading.borrow() {
            Some(_) => Ok(()),
            None => Err(Refusal::unavailable(NOT_LEADING)),
        })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        Box::pin(async move { Ok(self.overview().await.as_ref().map(metrics).unwrap_or_default()) })
    }

    fn authorize<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        Box::pin(authorize(&self.access, request))
    }

    fn console(&self) -> Option<Console> {
        Some(CONSOLE)
    }

    fn query<'a>(&'a self, name: &'a str, request: &'a Request) -> Reply<'a, Value> {
        Box::pin(async move {
            self.authorize(request).await?;
            match name {
                "state" => Ok(state(self.overview().await)),
                "timeline" => self.timeline(request).await,
                "job" => self.details(request).await,
                _ => Err(Refusal::not_found("there is no such page")),
            }
        })
    }
}

const fn state_name(job: &Status) -> &'static str {
    STATES[match job.summary.state {
        State::Queued => 0,
        State::Running => 1,
        State::Ended(Outcome::Succeeded) => 2,
        State::Ended(Outcome::Failed(_)) => 3,
    }]
}

fn metrics(Overview { jobs, workers }: &Overview) -> Exposition {
    let mut text = Exposition::default();
    let in_state = |state| jobs.iter().filter(move |job| state_name(job) == state);
    text.head("kontiki_mr_jobs", "gauge", "Jobs by state.");
    for state in STATES {
        let count = in_state(state).count();
        text.sample("kontiki_mr_jobs", &label("state", state), count);
    }
    text.value("kontiki_mr_workers", "Connected workers.", workers.len());
    let slots: u64 = workers.iter().map(|it| u64::from(it.slots)).sum();
    text.value("kontiki_mr_slots", "Task slots of those workers.", slots);
    let views = || in_state("running").filter_map(|job| job.view.as_ref());
    let attempts: usize = views().map(|view| view.attempts.len()).sum();
    let help = "Task attempts that are running.";
    text.value("kontiki_mr_attempts", help, attempts);
    let stages = views().flat_map(|view| [&view.maps, &view.reduces]);
    let left: u64 = (stages.map(|it| u64::from(it.total.saturating_sub(it.done)))).sum();
    let help = "Unfinished tasks of running jobs.";
    text.value("kontiki_mr_tasks_left", help, left);
    text
}

/// `/console/state`.
fn state(overview: Option<Overview>) -> Value {
    let problems = problems(overview.as_ref());
    let Overview { jobs, workers } = overview.unwrap_or_default();
    let count = |state| jobs.iter().filter(|job| state_name(job) == state).count();
    let workers = workers.iter();
    let workers =
        workers.map(|it| json!({"name": it.name, "address": it.address, "slots": it.slots}));
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "counts": STATES.map(|state| (state, count(state))),
        "jobs": Value::from_iter(jobs.iter().take(JOBS_SHOWN_MAX).map(describe)),
        "workers": Value::from_iter(workers),
        "problems": Value::from_iter(problems),
    })
}

fn describe(job: &Status) -> Value {
    let stage =
        |it: &StageView| json!({"total": it.total, "done": it.done, "progress": it.progress});
    let (summary, view) = (&job.summary, job.view.as_ref());
    json!({
        "id": summary.id,
        "name": if summary.is_command { "streaming job" } else { &summary.name },
        "state": state_name(job),
        "submitted_ms": summary.submitted_ms,
        "seconds": view.map(|_| job.elapsed.as_secs_f64()),
        "input_bytes": view.map(|_| job.input_bytes),
        "maps": view.map(|it| stage(&it.maps)),
        "reduces": view.map(|it| stage(&it.reduces)),
        "failures": view.map(|it| it.failures),
    })
}

fn problems(overview: Option<&Overview>) -> Vec<Problem> {
    let problem = |is_severe, text: &str, command: &str| Problem {
        is_severe,
        text: text.to_owned(),
        command: command.to_owned(),
    };
    let Some(Overview { jobs, workers }) = overview else {
        let text = "This coordinator is starting, on standby, or out of disk space. The leader shows the jobs.";
        return vec![problem(false, text, "kontiki mr list")];
    };
    let mut problems = Vec::new();
    if workers.is_empty() && jobs.iter().any(|job| state_name(job) == "running") {
        let text = "Jobs are waiting, and no worker is connected. Start one.";
        problems.push(problem(true, text, "kontiki mr worker --endpoint COORDINATOR"));
    }
    if let Some(latest) = jobs.first().filter(|job| state_name(job) == "failed") {
        let command = format!("kontiki mr logs {}", latest.summary.id);
        problems.push(problem(false, "The latest job has failed.", &command));
    }
    problems
}
