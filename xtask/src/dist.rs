//! `cargo xtask dist`: packages of the `kontiki` program, in `target/dist`.

mod deb;
mod image;
mod manual;
mod notices;
mod stage;

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use xtask::{profiling, sh};

use self::stage::{Stage, output};

#[derive(Args, Debug)]
pub(crate) struct DistArgs {
    /// The packages to build [default: all].
    #[arg(value_enum)]
    formats: Vec<Format>,
    /// Package this program instead of a new, profile-guided build.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// A tarball with the program, man pages, completions and the files of packaging/.
    Tar,
    /// A Debian package with systemd units. Needs dpkg-deb and strip.
    Deb,
    /// A Python wheel with the program and the package in python/. Needs Python 3.11.
    Wheel,
    /// An OCI image archive with the program and its shared libraries.
    Image,
}

/// The program that is packaged.
#[derive(Debug)]
struct Program {
    path: PathBuf,
    version: String,
    /// As Debian and OCI name it.
    architecture: &'static str,
}

impl Program {
    fn inspect(path: PathBuf) -> Result<Self> {
        let line = output(&path, &["--version"])?;
        let version = line.split_whitespace().nth(1);
        let version = version.with_context(|| format!("no version in {line:?}"))?;
        // The program has just run, so it is built for this machine.
        let architecture = match env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => bail!("packages are built for x86-64 and AArch64, not for {other}"),
        };
        Ok(Self { version: version.to_owned(), path, architecture })
    }

    /// Installs the program, its man pages, completions and licences below `prefix`.
    fn install(&self, stage: &Stage, prefix: &str) -> Result<()> {
        stage.copy(&self.path, &format!("{prefix}/bin/kontiki"))?;
        for (name, page) in manual::pages(&self.path, &self.version)? {
            stage.write(&format!("{prefix}/share/man/man1/{name}.1"), page)?;
        }
        // Below /usr/local, where the tarball goes, zsh searches only `site-functions`.
        let zsh = match prefix {
            "usr" => "zsh/vendor-completions/_kontiki",
            _ => "zsh/site-functions/_kontiki",
        };
        for (shell, file) in [
            ("bash", "bash-completion/completions/kontiki"),
            ("fish", "fish/vendor_completions.d/kontiki.fish"),
            ("zsh", zsh),
        ] {
            let script = output(&self.path, &["completions", shell])?;
            stage.write(&format!("{prefix}/share/{file}"), script)?;
        }
        install_licences(stage, prefix)
    }
}

fn install_licences(stage: &Stage, prefix: &str) -> Result<()> {
    for name in ["LICENSE-APACHE", "LICENSE-MIT", "LICENSE-UNICODE"] {
        stage.copy(name, &format!("{prefix}/share/doc/kontiki/{name}"))?;
    }
    let path = format!("{prefix}/share/doc/kontiki/{}", notices::FILE_NAME);
    stage.write(&path, notices::text()?).map(drop)
}

pub(crate) fn run(args: &DistArgs) -> Result<()> {
    let target =
        sh::root().join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let binary = if let Some(binary) = &args.binary {
        binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?
    } else {
        build(&target)?
    };
    let program = Program::inspect(binary)?;
    let directory = target.join("dist");
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let formats = if args.formats.is_empty() { Format::value_variants() } else { &args.formats };
    for format in formats {
        let package = match format {
            Format::Tar => tarball(&program, &directory)?,
            Format::Deb => deb::build(&program, &directory)?,
            Format::Image => image::build(&program, &directory)?,
            Format::Wheel => {
                let script = Path::new("python/build_wheel.py");
                let stage = Stage::new(&directory, "wheel")?;
                let notices = stage.write(notices::FILE_NAME, notices::text()?)?;
                let option = Path::new("--notices");
                let args = [script, &program.path, &directory, option, &notices];
                sh::run("python3", &args, &[])?;
                continue;
            }
        };
        println!("{}", package.display());
    }
    Ok(())
}

/// Builds the program, with profile-guided optimization if its tools are installed.
fn build(target: &Path) -> Result<PathBuf> {
    if let Err(missing) = profiling::find_tools() {
        eprintln!("warning: building without profile-guided optimization, because {missing}");
        sh::run_cargo(&["build", "--release", "--locked", "--package", "kontiki"], &[])?;
        return Ok(target.join("release/kontiki"));
    }
    sh::run_cargo(&["run", "--quiet", "--package=xtask-bench", "--", "pgo", "kontiki"], &[])?;
    Ok(profiling::target_directory().join("release/kontiki"))
}

fn tarball(program: &Program, directory: &Path) -> Result<PathBuf> {
    let name = format!("kontiki-{}-linux-{}", program.version, program.architecture);
    let stage = Stage::new(directory, "tar")?;
    program.install(&stage, &name)?;
    for file in ["kontiki.toml", "geo.toml", "systemd", "monitoring"] {
        let to = format!("{name}/share/doc/kontiki/{file}");
        stage.copy(format!("packaging/{file}"), &to)?;
    }
    let package = directory.join(format!("{name}.tar.gz"));
    stage.archive(&package, "0", &["--gzip"])?;
    Ok(package)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// A stand-in for the real program, which answers the calls that packaging makes.
    const SCRIPT: &str = "#!/bin/sh\ncase \"$*\" in\n\
        --version) echo 'kontiki 1.2.3 (abcdef)' ;;\n\
        --help) printf 'A database.\\n\\nCommands:\\n  serve  Run a node\\n' ;;\n\
        *) echo \"Output of $*\" ;;\nesac\n";

    #[test]
    fn the_tarball_unpacks_into_one_prefix_and_is_reproducible() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("program");
        fs::write(&path, SCRIPT).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        let program = Program::inspect(path).unwrap();
        let package = tarball(&program, directory.path()).unwrap();
        let listing = output("tar", &[Path::new("-tvf"), &package]).unwrap();
        let prefix = format!("kontiki-1.2.3-linux-{}", program.architecture);
        for (mode, file) in [
            ("-rwxr-xr-x", "bin/kontiki"),
            ("-rw-r--r--", "share/man/man1/kontiki-serve.1"),
            ("-rw-r--r--", "share/bash-completion/completions/kontiki"),
            ("-rw-r--r--", "share/zsh/site-functions/_kontiki"),
            ("-rw-r--r--", "share/doc/kontiki/LICENSE-UNICODE"),
            ("-rw-r--r--", "share/doc/kontiki/LICENSE-THIRD-PARTY"),
            ("-rw-r--r--", "share/doc/kontiki/systemd/kontiki.service"),
        ] {
            let (start, end) = (format!("{mode} 0/0"), format!(" {prefix}/{file}"));
            let mut lines = listing.lines();
            let is_listed = lines.any(|line| line.starts_with(&start) && line.ends_with(&end));
            assert!(is_listed, "{file} in {listing}");
        }
        let first = fs::read(&package).unwrap();
        tarball(&program, directory.path()).unwrap();
        assert!(fs::read(&package).unwrap() == first);
    }
}
