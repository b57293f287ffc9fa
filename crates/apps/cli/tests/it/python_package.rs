//! The Python package: its wheel in a new virtual environment, its tests, its linter and types.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::workdir::{Workdir, expect_code};

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../python")
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_kontiki");

/// How the program gets into the virtual environment.
#[derive(Clone, Copy, PartialEq)]
enum Program {
    /// The wheel contains it. Hashing and copying a debug build takes seconds of CPU time.
    Packed,
    /// The wheel contains a small placeholder, which a link to the program then replaces.
    Linked,
}

/// Installs the wheel. Its dependencies, and pip, are borrowed from `peer`, so no index is needed.
fn install(peer: &Path, work: &Workdir, program: Program) -> PathBuf {
    let run = |python: &Path, args: &[&str]| {
        let text = expect_code(Command::new(python).args(args).current_dir(work.path("")), 0);
        text.trim().to_owned()
    };
    let script = source().join("build_wheel.py").display().to_string();
    let packed = if program == Program::Packed { PROGRAM } else { "/bin/sh" };
    let wheel = run(peer, &[&script, packed, "dist", "--no-compress"]);
    run(peer, &["-m", "venv", "--without-pip", "venv"]);
    let python = work.path("venv/bin/python");
    let site = ["-c", "import sysconfig; print(sysconfig.get_path('purelib'))"];
    let borrowed = run(peer, &["-c", "import sys; print(*filter(None, sys.path), sep='\\n')"]);
    fs::write(Path::new(&run(&python, &site)).join("peer.pth"), borrowed).unwrap();
    run(&python, &["-m", "pip", "install", "--no-index", "--disable-pip-version-check", &wheel]);
    fs::remove_file(work.path(&wheel)).unwrap();
    if program == Program::Linked {
        let installed = work.path("venv/bin/kontiki");
        fs::remove_file(&installed).unwrap();
        symlink(PROGRAM, installed).unwrap();
    }
    python
}

fn passes_its_tests(modules: &str) {
    run_tests(Program::Linked, modules, |_, _| {});
}

fn run_tests(program: Program, modules: &str, more: impl FnOnce(&Workdir, &dyn Fn() -> Command)) {
    let Some(peer) = testkit::peers::python(&["cloudpickle", "pandas", "pip", "sklearn"]) else {
        return;
    };
    let work = Workdir::new();
    let interpreter = install(&peer, &work, program);
    let python = || {
        let mut command = Command::new(&interpreter);
        command
            .current_dir(work.path(""))
            .env_remove("KONTIKI_PROGRAM")
            .env("OMP_NUM_THREADS", "1");
        command
    };
    let tests = source().join("tests");
    let text = expect_code(
        python().args(["-m", "unittest"]).args(modules.split(' ')).env("PYTHONPATH", tests),
        0,
    );
    assert!(text.trim_end().ends_with("\nOK"), "{text}");
    more(&work, &python);
}

#[test]
fn batch_jobs_keep_the_types_of_tables() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_batches.Tables test_batches.Forks");
    }
}

#[test]
fn batch_jobs_run_query_engines_and_recompute_lost_output() {
    if testkit::peers::python(&["duckdb", "polars", "pyarrow"]).is_some() {
        passes_its_tests("test_batches.Engines");
    }
}

#[test]
fn batch_jobs_write_one_schema_with_the_types_of_their_input() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_long_jobs.Schemas test_long_jobs.Types test_nested_json");
    }
}

#[test]
fn batch_jobs_keep_large_results_in_their_own_files() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_long_jobs.OwnFiles");
    }
}

#[test]
fn an_unfinished_batch_job_resumes() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_long_jobs.Resuming");
    }
}

#[test]
fn default_settings_give_a_right_result_or_a_refusal() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_defaults.Results");
    }
}

#[test]
fn the_remedy_for_a_failed_job_keeps_its_finished_tasks() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_defaults.KeptWork");
    }
}

#[test]
fn workers_share_the_rows_of_slow_jobs_and_load_a_model_once() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_long_jobs.Workers test_long_jobs.Guides");
    }
}

#[test]
fn the_guide_embeds_and_clusters_documents_with_its_model() {
    const DOWNLOAD: &str = "from huggingface_hub import hf_hub_download\n\
                            hf_hub_download('Xenova/all-MiniLM-L6-v2', 'tokenizer.json')";
    let modules = ["duckdb", "huggingface_hub", "onnxruntime", "pyarrow", "tokenizers"];
    let Some(peer) = testkit::peers::python(&modules) else {
        return;
    };
    if !Command::new(peer).args(["-c", DOWNLOAD]).output().unwrap().status.success() {
        testkit::peers::skip("the model cannot be downloaded from Hugging Face");
        return;
    }
    passes_its_tests("test_long_jobs.Model");
}

#[test]
fn the_calls_of_a_batch_job_are_bounded_and_show_progress() {
    if testkit::peers::python(&["duckdb", "pyarrow"]).is_some() {
        passes_its_tests("test_long_jobs.Calls");
    }
}

#[test]
fn the_wheel_has_the_command_and_runs_mapreduce_jobs() {
    run_tests(Program::Packed, "test_mapreduce test_types", |work, python| {
        let version = expect_code(Command::new(work.path("venv/bin/kontiki")).arg("--version"), 0);
        assert!(version.starts_with("kontiki "), "{version}");
        let guide = fs::read_to_string(source().join("../docs/guide/mapreduce.md")).unwrap();
        let example = guide.split("```").nth(1).unwrap().strip_prefix("python").unwrap();
        work.write("texts/a.txt", "to be or not to be\nBe brief\n");
        let printed = expect_code(python().args(["-c", example]), 0);
        assert!(printed.starts_with("[('be', 3), ('to', 2)"), "{printed}");
    });
}

#[test]
fn the_wheel_has_a_scikit_learn_estimator() {
    passes_its_tests("test_kmeans");
}

#[test]
fn the_sources_pass_ruff_and_mypy() {
    let Some(peer) = testkit::peers::python(&["mypy", "numpy", "ruff"]) else {
        return;
    };
    let cache = tempfile::tempdir().unwrap();
    for check in ["ruff check", "ruff format --check", "mypy"] {
        let mut command = Command::new(&peer);
        command.arg("-m").args(check.split(' ')).current_dir(source());
        if check != "mypy" {
            command.arg("--config=pyproject.toml");
        }
        command.args([".", "../xtask/src/schedulers", "../xtask/src/compat"]);
        command.args(["../docs/guide/tpch.py", "../xtask/bench/src/mapreduce/queries.py"]);
        command.args(["../docs/guide/minhash.py", "../docs/guide/topics.py"]);
        command.args(["corpus", "sweep"].map(|it| format!("../xtask/bench/src/mapreduce/{it}.py")));
        command.env("RUFF_NO_CACHE", "true").env("MYPY_CACHE_DIR", cache.path());
        expect_code(&mut command, 0);
    }
}
