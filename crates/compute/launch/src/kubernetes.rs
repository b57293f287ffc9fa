//! Kubernetes: the workers are the pods of one Job, whose controller replaces them.
//!
//! The Job owns the Secret with the key. If this process is killed, the workers fail for lack of a
//! coordinator until the backoff limit is reached, and then the cluster deletes both.
//!
//! `--pod-spec` or an admission webhook may add sidecars, so a pod's phase is not its worker's state.

use serde_json::{Map, Value, json};

use crate::fleet::{Census, FAILURES_PER_WORKER_MAX, LOG_LINES, Submission};
use crate::{LaunchArgs, LaunchError, PREEMPTED_EXIT_CODE, tool};

const TLS_DIRECTORY: &str = "/var/run/kontiki-tls";
/// The name of the worker's container.
const WORKER: &str = "worker";
/// The label on everything that a job creates; its value is the job's name.
const LABEL: &str = "app.kubernetes.io/instance";
/// How long the cluster keeps a Job that has failed.
const TTL_SECONDS: u32 = 300;

/// A reason for which a container waits for ever on any node. It does not fail the Job.
const BAD_IMAGE: &str = "InvalidImageName";

#[derive(Debug)]
pub(crate) struct Kubernetes {
    name: String,
    args: LaunchArgs,
    /// The fields of `--pod-spec`.
    pod: Map<String, Value>,
    /// The volume and the mount for each `--volume`.
    volumes: Vec<(Value, Value)>,
    /// The post-mortem of the last failed pod that this process deleted, and with it its log.
    last_failure: String,
}

impl Kubernetes {
    pub(crate) fn new(name: &str, args: &LaunchArgs) -> Result<Self, LaunchError> {
        let mut pod = Map::new();
        if let Some(path) = &args.pod_spec {
            let action = format!("read --pod-spec {} as a JSON object", path.display());
            let text = std::fs::read_to_string(path).map_err(LaunchError::of(&action))?;
            pod = serde_json::from_str(text.trim_start_matches('\u{feff}'))
                .map_err(LaunchError::of(&action))?;
        }
        for name in &args.worker_env {
            std::env::var(name).map_err(LaunchError::of(format!("pass --worker-env {name}")))?;
        }
        Ok(Self {
            name: name.to_owned(),
            args: args.clone(),
            pod,
            last_failure: String::new(),
            volumes: args.volumes.iter().enumerate().map(volume).collect::<Result<_, _>>()?,
        })
    }

    pub(crate) async fn submit(&self, submission: &Submission<'_>) -> Result<(), LaunchError> {
        let create = ["create", "--filename=-", "--output=jsonpath={.metadata.uid}"];
        let uid = self.kubectl(&create, &self.job(submission).to_string()).await?;
        let mut data = Map::new();
        for (name, text) in submission.files {
            data.insert((*name).to_owned(), json!(text));
        }
        for name in &self.args.worker_env {
            data.insert(format!("env.{name}"), json!(std::env::var(name).unwrap_or_default()));
        }
        let owner =
            json!({"apiVersion": "batch/v1", "kind": "Job", "name": self.name, "uid": uid.trim()});
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": self.name, "labels": self.labels(), "ownerReferences": [owner]},
            "immutable": true,
            "stringData": data,
        });
        self.kubectl(&create, &secret.to_string()).await.map(drop)
    }

    /// The state of the pods. `None` if the API server does not answer.
    pub(crate) async fn check(&mut self, count: u32) -> Result<Option<Census>, LaunchError> {
        let selector = format!("--selector={LABEL}={}", self.name);
        let listing = self.kubectl(&["get", "jobs,pods", &selector, "--output=json"], "").await;
        let Ok(listing) = listing.inspect_err(|error| tracing::warn!("{error}")) else {
            return Ok(None);
        };
        let listing: Value =
            serde_json::from_str(&listing).map_err(LaunchError::of("read kubectl's output"))?;
        let of_kind =
            |kind: &'static str| items(&listing["items"]).filter(move |item| item["kind"] == kind);
        let Some(job) = of_kind("Job").next() else {
            return Err(LaunchError(format!("the Kubernetes Job {} was deleted", self.name)));
        };
        let has_failed =
            |condition: &&Value| condition["type"] == "Failed" && condition["status"] == "True";
        if let Some(condition) = items(&job["status"]["conditions"]).find(has_failed) {
            let pod = of_kind("Pod")
                .filter(|pod| pod["status"]["phase"] == "Failed")
                .max_by_key(|pod| !was_preempted(&pod["status"]));
            let log = match pod {
                Some(pod) if self.last_failure.is_empty() => self.post_mortem(pod).await,
                _ => self.last_failure.clone(),
            };
            let reason = text(&condition["message"]);
            return Err(LaunchError(format!("the workers failed on Kubernetes: {reason}{log}")));
        }
        let mut census = Census::default();
        for pod in of_kind("Pod") {
            let (phase, worker) = (&pod["status"]["phase"], worker_state(&pod["status"]));
            if phase != "Running" && phase != "Pending" {
                continue;
            }
            let reason = if worker["terminated"].is_object() {
                self.replace(pod).await
            } else if worker["running"].is_object() || worker.is_null() && phase == "Running" {
                census.running += 1;
                continue;
            } else {
                waiting_reason(&pod["status"])
            };
            census.waiting += 1;
            census.reason = census.reason.or(reason);
        }
        let missing = count.saturating_sub(census.running + census.waiting);
        if missing > 0 {
            // A quota or an admission policy refuses pods without failing the Job.
            let mut words = vec!["kubectl describe job", &self.name];
            words.extend(
                self.args.scheduler_args.iter().map(String::as_str).filter(|it| is_scope(it)),
            );
            let reason = format!("no pod yet: see `{}`", words.join(" "));
            census.waiting += missing;
            census.reason.get_or_insert(reason);
        }
        if let Some(reason) = census.reason.as_deref().filter(|it| it.starts_with(BAD_IMAGE)) {
            let option = if reason == BAD_IMAGE { "--image" } else { "--pod-spec" };
            return Err(LaunchError(format!(
                "Kubernetes cannot start the workers: {reason}; check {option}"
            )));
        }
        Ok(Some(census))
    }

    /// Deletes a pod that a sidecar keeps running after its worker has failed: only then does the
    /// Job count the failure and start another. Returns the reason if it cannot.
    async fn replace(&mut self, pod: &Value) -> Option<String> {
        let has_sidecar = items(&pod["status"]["containerStatuses"]).count() > 1;
        let has_failed = worker_state(&pod["status"])["terminated"]["exitCode"] != 0;
        if !has_sidecar || !has_failed || pod["metadata"]["deletionTimestamp"].is_string() {
            return None;
        }
        if !was_preempted(&pod["status"]) {
            self.last_failure = self.post_mortem(pod).await;
        }
        let name = text(&pod["metadata"]["name"]);
        let delete = ["delete", "pod", name, "--ignore-not-found", "--wait=false"];
        let error = self.kubectl(&delete, "").await.err()?;
        Some(format!(
            "a sidecar keeps pod {name} from being replaced: {error}{}",
            self.last_failure
        ))
    }

    /// How a pod's worker ended, and the end of its log.
    async fn post_mortem(&self, pod: &Value) -> String {
        let name = text(&pod["metadata"]["name"]);
        let end = &worker_state(&pod["status"])["terminated"];
        let logs = ["logs", name, "--container", WORKER, &format!("--tail={LOG_LINES}")];
        let log = self.kubectl(&logs, "").await;
        let log = log.unwrap_or_else(|error| format!("its log is unavailable: {error}"));
        let (code, reason, message) =
            (&end["exitCode"], text(&end["reason"]), text(&end["message"]));
        format!("; pod {name} exited with {code} ({reason}) {message}\n{}", log.trim_end())
    }

    pub(crate) async fn delete(&self) -> Result<(), LaunchError> {
        let delete = ["delete", "job,secret", &self.name, "--ignore-not-found", "--wait=false"];
        self.kubectl(&delete, "").await.map(drop)
    }

    async fn kubectl(&self, args: &[&str], input: &str) -> Result<String, LaunchError> {
        let mut args: Vec<String> = args.iter().copied().map(str::to_owned).collect();
        args.extend_from_slice(&self.args.scheduler_args);
        tool::call("kubectl", &args, input).await
    }

    fn labels(&self) -> Value {
        json!({"app.kubernetes.io/name": "kontiki", LABEL: self.name})
    }

    fn job(&self, submission: &Submission<'_>) -> Value {
        let count = submission.workers.count;
        json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": self.name, "labels": self.labels()},
            "spec": {
                "parallelism": count,
                "backoffLimit": count.saturating_mul(FAILURES_PER_WORKER_MAX) - 1,
                "ttlSecondsAfterFinished": TTL_SECONDS,
                "podFailurePolicy": {"rules": [
                    {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
                    {"action": "Ignore", "onExitCodes": {"containerName": WORKER, "operator": "In", "values": [PREEMPTED_EXIT_CODE]}},
                ]},
                "template": {"metadata": {"labels": self.labels()}, "spec": self.pod_spec(submission)},
            },
        })
    }

    fn pod_spec(&self, submission: &Submission<'_>) -> Value {
        let tls = format!("--tls-dir={TLS_DIRECTORY}");
        // The kubelet expands `$(NAME)` in commands, and turns `$$` into `$`.
        let command = submission.command.iter().chain([&tls]).map(|word| word.replace('$', "$$"));
        let variable = |name| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": self.name, "key": format!("env.{name}")}}});
        let files = submission.files.iter().map(|(name, _)| json!({"key": name, "path": name}));
        let (mut volumes, mut mounts): (Vec<Value>, Vec<Value>) =
            self.volumes.iter().cloned().unzip();
        volumes.push(json!({"name": "kontiki-tls", "secret": {"secretName": self.name, "items": files.collect::<Value>()}}));
        mounts.push(json!({"name": "kontiki-tls", "mountPath": TLS_DIRECTORY, "readOnly": true}));
        let mut requests = json!({"cpu": submission.workers.cpus.to_string()});
        if let Some(memory) = self.args.worker_memory {
            requests["memory"] = json!(memory.get().to_string());
        }
        let mut spec = json!({
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "containers": [{
                "name": WORKER,
                "image": self.args.image,
                "command": command.collect::<Value>(),
                "env": self.args.worker_env.iter().map(variable).collect::<Value>(),
                "resources": {"requests": requests},
                "volumeMounts": mounts,
            }],
            "volumes": volumes,
        });
        merge(&mut spec, &Value::Object(self.pod.clone()));
        spec
    }
}

/// Whether an argument of `kubectl` says where the Job is. Others may be secrets.
fn is_scope(argument: &str) -> bool {
    ["--namespace=", "--context="].iter().any(|it| argument.starts_with(it))
}

/// The state of the worker's container in a pod's status; null if it has none yet.
fn worker_state(status: &Value) -> &Value {
    let worker = items(&status["containerStatuses"]).find(|it| it["name"] == WORKER);
    worker.map_or(&Value::Null, |it| &it["state"])
}

/// Why a worker has not started. Init containers, which include native sidecars, start before it.
fn waiting_reason(status: &Value) -> Option<String> {
    let earlier = items(&status["initContainerStatuses"]).find_map(|it| {
        let reason = it["state"]["waiting"]["reason"].as_str()?;
        Some(format!("{reason} in container {}", text(&it["name"])))
    });
    let own = worker_state(status)["waiting"]["reason"].as_str();
    let condition = || items(&status["conditions"]).find_map(|it| it["message"].as_str());
    earlier.or_else(|| own.or_else(condition).map(str::to_owned))
}

/// Whether a failed pod is one that the Job's failure policy ignores.
fn was_preempted(status: &Value) -> bool {
    let end = &worker_state(status)["terminated"];
    let is_disruption = |it: &Value| it["type"] == "DisruptionTarget" && it["status"] == "True";
    end["exitCode"] == PREEMPTED_EXIT_CODE || items(&status["conditions"]).any(is_disruption)
}

/// Merges objects by key. Lists are appended to, except that an element merges into the one with
/// the same `name`.
fn merge(target: &mut Value, patch: &Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (key, value) in patch {
                merge(target.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(target), Value::Array(patch)) => {
            for value in patch {
                let is_same = |known: &&mut Value| {
                    value["name"].is_string() && known["name"] == value["name"]
                };
                match target.iter_mut().find(is_same) {
                    Some(known) => merge(known, value),
                    None => target.push(value.clone()),
                }
            }
        }
        (target, patch) => target.clone_from(patch),
    }
}

fn volume((number, text): (usize, &String)) -> Result<(Value, Value), LaunchError> {
    let name = format!("kontiki-{number}");
    let (volume, path) = match text.split_once(':') {
        _ if text.starts_with('/') => {
            (json!({"name": name, "hostPath": {"path": text, "type": "Directory"}}), text.as_str())
        }
        Some((claim, path)) if path.starts_with('/') => {
            (json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}), path)
        }
        _ => {
            return Err(LaunchError(format!("--volume {text} is neither CLAIM:/path nor /path")));
        }
    };
    Ok((volume, json!({"name": name, "mountPath": path})))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Workers;

    #[test]
    fn a_pod_has_its_volumes_its_key_and_the_fields_of_the_user() {
        let args = LaunchArgs {
            image: Some("image".to_owned()),
            volumes: vec!["data:/data".to_owned()],
            ..LaunchArgs::default()
        };
        let mut kubernetes = Kubernetes::new("job", &args).unwrap();
        let patch = r#"{"nodeName": "n", "containers": [{"name": "worker", "resources": {"limits": {"cpu": "4"}}}]}"#;
        kubernetes.pod = serde_json::from_str(patch).unwrap();
        let submission = Submission {
            workers: &Workers { count: 2, cpus: 3, arguments: Vec::new() },
            command: vec!["kontiki".to_owned(), "--dir=$(HOME)".to_owned()],
            files: &[("tls.key", "secret text".to_owned())],
        };
        let job = kubernetes.job(&submission);
        assert!(!job.to_string().contains("secret text"));
        let pod = &job["spec"]["template"]["spec"];
        assert_eq!(pod["nodeName"], "n");
        assert_eq!(pod["volumes"][0]["persistentVolumeClaim"]["claimName"], "data");
        assert_eq!(pod["volumes"][1]["secret"]["items"][0]["key"], "tls.key");
        let worker = &pod["containers"][0];
        assert_eq!(worker["command"][1], "--dir=$$(HOME)");
        assert_eq!(worker["resources"], json!({"requests": {"cpu": "3"}, "limits": {"cpu": "4"}}));
        assert!(volume((0, &"data".to_owned())).is_err());
    }
}
