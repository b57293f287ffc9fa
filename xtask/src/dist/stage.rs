//! A directory in which the files of a package are assembled.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

/// The modification time of every packaged file, so that the same inputs give the same bytes.
pub(super) const EPOCH: &str = "1767225600";

/// The modes of its files do not depend on the umask. Removed when dropped.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) root: PathBuf,
}

impl Stage {
    pub(super) fn new(directory: &Path, name: &str) -> Result<Self> {
        let root = directory.join(format!(".{name}"));
        if root.exists() {
            fs::remove_dir_all(&root).with_context(|| root.display().to_string())?;
        }
        let stage = Self { root };
        stage.directory("")?;
        Ok(stage)
    }

    pub(super) fn directory(&self, path: &str) -> Result<PathBuf> {
        let path = self.root.join(path);
        fs::create_dir_all(&path).with_context(|| path.display().to_string())?;
        for created in path.ancestors().take_while(|it| it.starts_with(&self.root)) {
            set_mode(created, 0o755)?;
        }
        Ok(path)
    }

    pub(super) fn write(&self, to: &str, content: impl AsRef<[u8]>) -> Result<PathBuf> {
        self.directory(to.rsplit_once('/').map_or("", |(parent, _)| parent))?;
        let path = self.root.join(to);
        fs::write(&path, content).with_context(|| path.display().to_string())?;
        set_mode(&path, 0o644)?;
        Ok(path)
    }

    /// Copies a file or a directory. A relative `from` starts at the root of the repository.
    pub(super) fn copy(&self, from: impl AsRef<Path>, to: &str) -> Result<()> {
        let from = sh::root().join(from);
        let context = || from.display().to_string();
        let metadata = fs::metadata(&from).with_context(context)?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&from).with_context(context)? {
                let entry = entry?;
                self.copy(entry.path(), &format!("{to}/{}", entry.file_name().display()))?;
            }
            return Ok(());
        }
        let path = self.write(to, fs::read(&from).with_context(context)?)?;
        if metadata.permissions().mode() & 0o100 != 0 {
            set_mode(&path, 0o755)?;
        }
        Ok(())
    }

    /// Writes the files as a tar archive, with this numeric user and group as their owner.
    pub(super) fn archive(&self, to: &Path, owner: &str, options: &[&str]) -> Result<()> {
        let entries = fs::read_dir(&self.root)?.map(|entry| Ok(entry?.file_name()));
        let mut names = entries.collect::<Result<Vec<_>>>()?;
        names.sort();
        let partial = to.with_extension("partial");
        let mut tar = sh::command("tar");
        tar.args(["--create", "--sort=name", "--format=gnu", "--numeric-owner"])
            .args(["--owner", owner, "--group", owner, &format!("--mtime=@{EPOCH}")])
            .args(options)
            .arg("--file")
            .arg(&partial)
            .arg("--directory")
            .arg(&self.root)
            .args(names);
        let status = tar.status().context("cannot run tar")?;
        ensure!(status.success(), "{tar:?}: {status}");
        fs::rename(&partial, to).with_context(|| to.display().to_string())
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // The next run removes what is left.
        drop(fs::remove_dir_all(&self.root));
    }
}

pub(super) fn set_mode(path: &Path, mode: u32) -> Result<()> {
    let permissions = fs::Permissions::from_mode(mode);
    fs::set_permissions(path, permissions).with_context(|| path.display().to_string())
}

/// Runs a program, which must succeed, and returns its standard output.
pub(super) fn output(program: impl AsRef<OsStr>, args: &[impl AsRef<OsStr>]) -> Result<String> {
    let mut command = sh::command(program);
    let output = command.args(args).output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", errors.trim());
    Ok(String::from_utf8(output.stdout)?)
}
