//! Running a scheduler's command-line client.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::LaunchError;

/// How long one call may take.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Runs a program with `input` as its standard input, and returns its standard output.
pub(crate) async fn call(
    program: &str,
    args: &[String],
    input: &str,
) -> Result<String, LaunchError> {
    // Slurm passes the environment on, and these variables configure a standalone worker.
    let command = without_variables(program, "KONTIKI_MR_WORKER_");
    run(command, program, args, input).await
}

/// Runs a Slurm command without the user's defaults for it. A filter such as `SQUEUE_PARTITION`
/// would hide the workers, which would then be submitted again and again.
pub(crate) async fn call_unfiltered(program: &str, args: &[String]) -> Result<String, LaunchError> {
    let command = without_variables(program, &(program.to_uppercase() + "_"));
    run(command, program, args, "").await
}

fn without_variables(program: &str, prefix: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(prefix.as_bytes()) {
            command.env_remove(name);
        }
    }
    command
}

async fn run(
    mut command: Command,
    program: &str,
    args: &[String],
    input: &str,
) -> Result<String, LaunchError> {
    let mut child = command
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Ctrl-C is handled by the parent, which still needs the client to clean up.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(LaunchError::of(format!("run {program} (is it on PATH?)")))?;
    let mut stdin = child.stdin.take().expect("it is piped");
    let write = async move { stdin.write_all(input.as_bytes()).await };
    let both = async { tokio::join!(write, child.wait_with_output()) };
    let (written, output) = tokio::time::timeout(TIMEOUT, both)
        .await
        .map_err(|_| LaunchError(format!("{program} did not finish within {TIMEOUT:?}")))?;
    let output = output.map_err(LaunchError::of(format!("run {program}")))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(LaunchError(format!(
            "{program} failed ({}): {}",
            output.status,
            message.trim()
        )));
    }
    written.map_err(LaunchError::of(format!("write to {program}")))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
