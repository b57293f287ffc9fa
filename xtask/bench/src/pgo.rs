//! `cargo xtask pgo`: builds a program with profile-guided optimization.
//!
//! Only the workspace's crates get the flags, through a wrapper of the compiler, so dependencies
//! are built once. Cargo does not see those flags, so the crates are cleaned between the builds.
//! The profile always comes from `kontiki-db`, which shares its compiled crates with `kontiki`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use xtask::{profiling, sh};

use crate::encryption::Certificates;
use crate::measure::{RedisLoad, Tools};
use crate::systems::{Programs, System, ask, clean};

const DATABASE: &str = "kontiki-db";

const WRAPPER: &str = "#!/bin/sh\nexec \"$@\" \"$KONTIKI_PGO_FLAG\"\n";

/// Each `#` is a random number below the load's range.
const STRINGS: [&str; 7] = [
    "SET key:# value:#:#:#:#",
    "GET key:#",
    "SET session:# value EX 5",
    "INCR counter:#",
    "MGET key:# key:# key:#",
    "MSET key:# a key:# b key:# c",
    "DEL key:#",
];

/// Writes that make one collection large, and the pops that empty it.
const LARGE: [&str; 8] = [
    "LPUSH list #",
    "LPOP list",
    "SADD set member:#",
    "SPOP set",
    "HSET hash field:# value",
    "ZADD ranking # member:#",
    "ZPOPMIN ranking",
    "XADD stream * field #",
];

/// Commands on many small collections.
const SMALL: [&str; 15] = [
    "HSET user:# field:# value",
    "HINCRBY user:# visits 1",
    "HGETALL user:#",
    "EXPIRE user:# 60",
    "RPUSH queue:# job:#",
    "LRANGE queue:# 0 99",
    "LMOVE queue:# active:# LEFT RIGHT",
    "SADD tags:# tag:#",
    "SISMEMBER tags:# tag:#",
    "ZADD scores:# # player:#",
    "ZRANGE scores:# 0 99 WITHSCORES",
    "ZREM scores:# player:#",
    "XADD events:# MAXLEN 50 * field #",
    "XRANGE events:# - + COUNT 20",
    "KONTIKI.ONCE #:#:#:# INCR visits:#",
];

const SCRIPT: &str = "redis.call('hincrby', KEYS[1], 'count', 1) \
    redis.call('pexpire', KEYS[1], 60000) \
    return cjson.encode(redis.call('hgetall', KEYS[1]))";

#[derive(Args, Debug)]
pub(crate) struct PgoArgs {
    /// The program to build.
    #[arg(value_parser = [DATABASE, "kontiki"], default_value = DATABASE)]
    program: String,
}

pub(crate) fn run(args: &PgoArgs) -> Result<()> {
    let (merger, target) = (profiling::find_tools()?, profiling::target_directory());
    let (counts, profile) = (target.join("counts"), target.join("merged.profdata"));
    let binary = build(&target, DATABASE, &format!("-Cprofile-generate={}", counts.display()))?;
    clean(&counts)?;
    train(binary, &target.join("data"))?;
    // A sparse profile omits the functions that never ran. They are then optimized as usual,
    // instead of for size.
    let merge = ["merge", "--sparse", "-o"].map(Path::new);
    sh::run(&merger, &[&merge[..], &[&*profile, &counts]].concat(), &[])?;
    let binary = build(&target, &args.program, &format!("-Cprofile-use={}", profile.display()))?;
    println!("{}", binary.display());
    Ok(())
}

/// Rebuilds the workspace's crates with a flag, and returns the binary.
fn build(target: &Path, program: &str, flag: &str) -> Result<PathBuf> {
    let wrapper = target.join("rustc-wrapper");
    fs::create_dir_all(target).with_context(|| target.display().to_string())?;
    fs::write(&wrapper, WRAPPER)?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    let env = [
        ("CARGO_TARGET_DIR", &*target.to_string_lossy()),
        ("RUSTC_WORKSPACE_WRAPPER", &wrapper.to_string_lossy()),
        ("KONTIKI_PGO_FLAG", flag),
    ];
    sh::run_cargo(&["clean", "--release", "--workspace"], &env)?;
    sh::run_cargo(&["build", "--release", "--locked", "--bin", program], &env)?;
    Ok(target.join("release").join(program))
}

/// Loads clusters of one and of three groups. The nodes write their counts when they exit.
fn train(kontiki: PathBuf, directory: &Path) -> Result<()> {
    clean(directory)?;
    let programs = Programs {
        certificates: Certificates::make(&kontiki, directory.join("certificates"))?,
        kontiki,
        loader: PathBuf::new(),
        directory: directory.to_owned(),
    };
    let tools = Tools::new(PathBuf::new());
    for system in [System::Kontiki3, System::Sharded] {
        eprintln!("training: {}", system.name());
        let mut running = programs.start(system)?;
        let leader = running.resp_port.context("it speaks RESP")?;
        let follower = running.follower_port.context("it has three nodes")?;
        let run = |lines: &[&str], port, pipeline, requests, keys| {
            let load =
                RedisLoad { command: "", clients: 50, pipeline, requests, keys, value_bytes: 0 };
            lines.iter().try_for_each(|line| {
                let line = line.replace('#', "__rand_int__");
                let sample = tools.redis_benchmark_of(&running.pids(), port, &load, &line);
                sample.map(drop).context(line)
            })
        };
        for port in [leader, follower] {
            run(&STRINGS[..2], port, 16, 100_000, 1_000_000)?;
            run(&STRINGS, port, 1, 3_000, 1_000_000)?;
        }
        if system == System::Kontiki3 {
            run(&LARGE, leader, 16, 120_000, 2_000_000_000)?;
            run(&SMALL, leader, 4, 10_000, 300)?;
        }
        let script = ask(leader, &["SCRIPT", "LOAD", SCRIPT])?;
        let line = format!("EVALSHA {script} 1 limit:#");
        run(&[&line], leader, 1, 10_000, 10)?;
        run(&[&line], leader, 8, 50_000, 100_000)?;
        running.shut_down()?;
    }
    Ok(())
}
