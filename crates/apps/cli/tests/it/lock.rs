//! `kontiki lock` with real commands and signals: mutual exclusion, and fencing of a paused holder.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::cluster::{Cluster, kontiki, wait_until};

struct Shell {
    endpoint: String,
    dir: PathBuf,
}

impl Shell {
    fn spawn(&self, words: &[&str]) -> Child {
        // The flag goes before the command, because everything after that is its arguments.
        let (name, rest) = words.split_first().unwrap();
        kontiki()
            .arg(name)
            .args(["--endpoint", &self.endpoint])
            .args(rest)
            .current_dir(&self.dir)
            .env("KONTIKI", env!("CARGO_BIN_EXE_kontiki"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// The exit code and both outputs.
    fn run(&self, words: &[&str]) -> (Option<i32>, String, String) {
        outcome_of(self.spawn(words))
    }

    fn wait_for(&self, file: &str) {
        wait_until(file, || self.dir.join(file).exists());
    }

    /// Waits until `file` holds a complete line, and returns it.
    fn wait_for_line(&self, file: &str) -> String {
        let read = || fs::read_to_string(self.dir.join(file));
        wait_until(file, || read().is_ok_and(|text| text.ends_with('\n')));
        read().unwrap()
    }
}

fn outcome_of(child: Child) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code(), text(stdout), text(stderr))
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap()
}

fn start(directory: &Path) -> (Cluster, Shell) {
    let cluster = Cluster::start(directory, 1);
    let shell = Shell { endpoint: cluster.endpoints(), dir: directory.to_path_buf() };
    (cluster, shell)
}

#[test]
fn a_command_runs_while_the_lock_is_held_and_its_exit_code_comes_back() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    let inside = "\"$KONTIKI\" lock l; \"$KONTIKI\" put k \"$KONTIKI_LOCK_TOKEN\"; exit 7";
    let (code, shown, errors) = shell.run(&["lock", "l", "--", "sh", "-c", inside]);
    assert_eq!(code, Some(7), "{errors}");
    assert!(shown.starts_with("held by ") && shown.ends_with("; 0 waiting\n"), "{shown}");
    let (code, token, _) = shell.run(&["get", "k"]);
    assert_eq!(code, Some(0));
    assert!(shown.contains(token.trim()), "{shown}: {token}");
    assert_eq!(shell.run(&["lock", "l"]), (Some(1), "free\n".into(), String::new()));

    // The fencing token is now stale. A token that was never issued is rejected too.
    let fence = format!("l:{}", token.trim());
    for fence in [&*fence, "l:9999999999999999", "never:7"] {
        for write in [&["put", "k", "v"][..], &["append", "k", "v"], &["del", "k"]] {
            let (code, _, errors) = shell.run(&[write, &["--fence", fence]].concat());
            assert_eq!(code, Some(1), "{fence} {write:?}: {errors}");
            assert!(errors.contains("nothing was written"), "{errors}");
        }
    }
    assert_eq!(shell.run(&["get", "k"]).1, token);

    // As with `env`, and without waiting for the lock first.
    let (code, _, errors) = shell.run(&["lock", "l", "--", "no-such-command"]);
    assert_eq!(code, Some(127), "{errors}");
    let file = directory.path().join("not-executable");
    fs::write(&file, "").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let (code, _, errors) = shell.run(&["lock", "l", "--", "./not-executable"]);
    assert_eq!(code, Some(126), "{errors}");
    let (code, ..) = shell.run(&["lock", "l", "--wait", "0s", "--", "true"]);
    assert_eq!(code, Some(0), "the lock was freed");

    let long = "n".repeat(64 << 10);
    for (words, what) in [
        (&["lock", &long, "--", "true"][..], "1 to 1024 bytes"),
        (&["lock", "l", "--ttl", "0s", "--", "true"], "between 100 ms and 24 hours"),
        (&["lock", "l", "--ttl", "31536000s", "--", "true"], "between 100 ms and 24 hours"),
    ] {
        let (code, _, errors) = shell.run(words);
        assert_eq!(code, Some(125), "{errors}");
        assert!(errors.contains(what), "{errors}");
    }
    cluster.stop();
}

#[test]
fn a_lock_that_is_taken_is_waited_for_and_freed_by_a_signal() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    let sleeper = "touch began; exec sleep 600";
    let holder = shell.spawn(&["lock", "l", "--ttl", "3600s", "--", "sh", "-c", sleeper]);
    shell.wait_for("began");
    let (code, _, errors) = shell.run(&["lock", "l", "--wait", "0s", "--", "true"]);
    assert_eq!(code, Some(124), "{errors}");
    assert!(errors.contains("was not acquired within 0ms"), "{errors}");
    let began = Instant::now();
    let (code, ..) = shell.run(&["lock", "l", "--wait", "300ms", "--", "true"]);
    assert_eq!(code, Some(124));
    assert!(began.elapsed() >= Duration::from_millis(300));

    let next = shell.spawn(&["lock", "l", "--", "touch", "next"]);
    let is_queued = || shell.run(&["lock", "l"]).1.ends_with("; 1 waiting\n");
    wait_until("it waits", is_queued);
    kill_process(pid(&holder), Signal::TERM).unwrap();
    assert_eq!(outcome_of(holder).0, Some(128 + 15));
    let (code, _, errors) = outcome_of(next);
    assert_eq!(code, Some(0), "{errors}");
    // The lock was released: it would have expired only after an hour.
    assert!(directory.path().join("next").exists());
    cluster.stop();
}

/// The scenario that fencing tokens exist for.
#[test]
fn a_holder_that_was_frozen_cannot_write_over_its_successor() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    let first = "echo \"$KONTIKI_LOCK_TOKEN\" > first; while ! test -e go; do sleep 0.05; done; \
         \"$KONTIKI\" put state old; echo $? > refused";
    let frozen = shell.spawn(&["lock", "l", "--ttl", "3s", "--", "sh", "-c", first]);
    // The shell creates the file before it writes the token, and must not be frozen in between.
    shell.wait_for_line("first");
    // The command has a process group of its own.
    let children = format!("/proc/{0}/task/{0}/children", frozen.id());
    let command = fs::read_to_string(children).unwrap();
    // The first child is the watchdog.
    let command = command.split_whitespace().next_back().unwrap();
    let command = Pid::from_raw(command.parse().unwrap()).unwrap();
    kill_process(pid(&frozen), Signal::STOP).unwrap();
    kill_process_group(command, Signal::STOP).unwrap();

    let second = "echo \"$KONTIKI_LOCK_TOKEN\" > second; \"$KONTIKI\" put state new";
    let (code, _, errors) = shell.run(&["lock", "l", "--", "sh", "-c", second]);
    assert_eq!(code, Some(0), "{errors}");
    let token = |file| -> u64 { shell.wait_for_line(file).trim().parse().unwrap() };
    assert!(token("second") > token("first"));

    fs::write(directory.path().join("go"), "").unwrap();
    kill_process_group(command, Signal::CONT).unwrap();
    // The command writes before its frozen parent can notice the loss, so only fencing stops it.
    assert_eq!(shell.wait_for_line("refused"), "1\n");
    kill_process(pid(&frozen), Signal::CONT).unwrap();
    assert_eq!(outcome_of(frozen).0, Some(125));
    assert_eq!(shell.run(&["get", "state"]).1, "new\n");
    cluster.stop();
}

#[test]
fn a_waiter_that_was_frozen_during_its_turn_waits_again() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    let first = "touch began; while ! test -e go; do sleep 0.05; done";
    let holder = shell.spawn(&["lock", "l", "--", "sh", "-c", first]);
    shell.wait_for("began");
    let waiter = shell.spawn(&["lock", "l", "--ttl", "3s", "--wait", "2m", "--", "true"]);
    wait_until("it waits", || shell.run(&["lock", "l"]).1.ends_with("; 1 waiting\n"));
    kill_process(pid(&waiter), Signal::STOP).unwrap();
    fs::write(directory.path().join("go"), "").unwrap();
    assert_eq!(outcome_of(holder).0, Some(0));
    wait_until("its turn is over", || shell.run(&["lock", "l"]).0 == Some(1));
    kill_process(pid(&waiter), Signal::CONT).unwrap();
    let (code, _, errors) = outcome_of(waiter);
    assert_eq!(code, Some(0), "{errors}");
    cluster.stop();
}

#[test]
fn a_command_whose_lock_is_lost_is_ended() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    let stubborn = "trap 'touch asked' TERM; touch began; while :; do sleep 0.05; done";
    let words = ["lock", "l", "--ttl", "3s", "--grace", "2s", "--", "sh", "-c", stubborn];
    let holder = shell.spawn(&words);
    shell.wait_for("began");
    kill_process(pid(&holder), Signal::STOP).unwrap();
    wait_until("the lock is free", || shell.run(&["lock", "l"]).0 == Some(1));
    kill_process(pid(&holder), Signal::CONT).unwrap();
    let (code, _, errors) = outcome_of(holder);
    assert_eq!(code, Some(125), "{errors}");
    assert!(errors.contains("the lock \"l\" is lost"), "{errors}");
    assert!(directory.path().join("asked").exists(), "it was not asked first");
    cluster.stop();
}

#[test]
fn a_child_that_outlives_its_shell_is_killed_when_the_lock_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    let script = "(trap '' TERM; touch began; exec sleep 600) & wait";
    let words = ["lock", "l", "--ttl", "3s", "--grace", "1s", "--", "sh", "-c", script];
    let holder = shell.spawn(&words);
    shell.wait_for("began");
    kill_process(pid(&holder), Signal::STOP).unwrap();
    wait_until("the lock is free", || shell.run(&["lock", "l"]).0 == Some(1));
    kill_process(pid(&holder), Signal::CONT).unwrap();
    // The child holds the output pipes, so this returns only after its end.
    let (code, _, errors) = outcome_of(holder);
    assert_eq!(code, Some(125), "{errors}");
    cluster.stop();
}

#[test]
fn the_command_and_its_children_end_when_the_holder_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    // The first write waits for the cluster, by when the watchdog knows the command.
    let script = r#"trap '' TERM; "$KONTIKI" put k v; sleep 600 &
        setsid sh -c 'touch began; exec sleep 600' & wait"#;
    let holder = shell.spawn(&["lock", "l", "--", "sh", "-c", script]);
    shell.wait_for("began");
    kill_process(pid(&holder), Signal::KILL).unwrap();
    // The child holds the output pipes, so this returns only after its end.
    assert_eq!(outcome_of(holder).0, None);
    cluster.stop();
}

#[test]
fn a_signal_frees_the_lock_only_after_the_children_have_ended() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, shell) = start(directory.path());
    // The child's cleanup outlasts its shell, and needs the lock.
    let script = r#"(trap '"$KONTIKI" put cleanup done ; exit' TERM
        sleep 600 & touch began; wait) & wait"#;
    let holder = shell.spawn(&["lock", "l", "--grace", "20s", "--", "sh", "-c", script]);
    shell.wait_for("began");
    kill_process(pid(&holder), Signal::TERM).unwrap();
    let (code, _, errors) = outcome_of(holder);
    assert_eq!(code, Some(143), "{errors}");
    assert_eq!(shell.run(&["get", "cleanup"]).1.trim(), "done", "{errors}");
    cluster.stop();
}

#[test]
fn a_command_acts_as_the_user_that_holds_the_lock() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, shell) = start(directory.path());
    let file = directory.path().join("password");
    let file = file.to_str().unwrap();
    let put = |key: &str| {
        let script = format!("\"$KONTIKI\" put {key} v");
        let user = ["--user", "ann", "--password-file", file];
        shell.run(&[&["lock", "app:l"][..], &user, &["--", "sh", "-c", &script]].concat())
    };
    assert_eq!(put("app:k").0, Some(125), "the file is missing");
    fs::write(file, "a long secret\n").unwrap();
    let added = kontiki()
        .args(["user", "add", "ann", "~app:*", "+@all"])
        .args(["--new-password-file", file, "--endpoint", &shell.endpoint])
        .output()
        .unwrap();
    assert!(added.status.success(), "{added:?}");
    let (code, _, errors) = put("app:k");
    assert_eq!(code, Some(0), "{errors}");
    let (code, _, errors) = put("other");
    assert!(code == Some(2) && errors.contains("permission"), "{errors}");
}
