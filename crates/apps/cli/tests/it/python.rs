//! The example in Python, with stubs that its own tools generate from `proto/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::cluster::Cluster;

const EXAMPLE: &str = "docs/guide/orders.py";

fn command(python: &Path) -> Command {
    let mut command = Command::new(python);
    // An external proxy cannot reach this machine's loopback.
    command.env("no_grpc_proxy", "127.0.0.1,localhost");
    command
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Runs a command that must succeed, and returns its standard output.
fn output(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    let errors = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{command:?}: {stdout}{errors}");
    stdout
}

#[test]
fn the_example_with_grpcio_sells_under_a_lock() {
    let Some(interpreter) = testkit::peers::python(&["grpc", "grpc_tools"]) else {
        return;
    };
    let python = || command(&interpreter);
    let directory = tempfile::tempdir().unwrap();
    let example = directory.path().join("orders.py");
    fs::copy(repository().join(EXAMPLE), &example).unwrap();
    let proto = repository().join("proto");
    let files = ["kontiki/kv/v1/kv.proto", "kontiki/lock/v1/lock.proto"];
    output(
        python()
            .args(["-m", "grpc_tools.protoc", "--python_out=."])
            .args(["--pyi_out=.", "--grpc_python_out=.", "-I"])
            .arg(&proto)
            .args(files.map(|file| proto.join(file)))
            .current_dir(directory.path()),
    );
    if testkit::peers::python(&["mypy"]).is_some() {
        output(
            python()
                .args(["-m", "mypy", "--disallow-untyped-defs"])
                // Do not type-check the generated stubs.
                .args(["--follow-imports=silent", "--explicit-package-bases"])
                .arg("--ignore-missing-imports")
                .arg("orders.py")
                .current_dir(directory.path()),
        );
    }

    let cluster = Cluster::start(directory.path(), 3);
    for address in cluster.endpoints().split(',') {
        let shown = output(python().arg(&example).arg(address));
        let expected = "order 1: sold, 1 left\norder 2: sold, 0 left\norder 3: nothing left\n\
                        seen: order/1 = paid\nseen: order/2 = paid\nthe first seller is refused\n";
        assert_eq!(shown, expected);
    }
    cluster.stop();
}
