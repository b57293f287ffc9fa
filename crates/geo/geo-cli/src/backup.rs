//! `kontiki geo backup` and `kontiki geo restore`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use cli_base::process::Signals;
use cli_base::say;
use geo::proto as pb;

use super::At;

#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The file to write; an existing one must be a backup of the same store
    file: PathBuf,
    #[command(flatten)]
    at: At,
}

pub(super) async fn backup(args: BackupArgs) -> Result<ExitCode> {
    let response = args.at.stub()?.backup(pb::BackupRequest {}).await;
    let (stream, file) = (args.at.answer(response)?.into_inner(), args.file.display());
    let mut signals = Signals::new()?;
    let saved = tokio::select! {
        saved = geo::backup::save(stream, &args.file) => saved,
        () = signals.asked() => bail!("interrupted: no backup was written"),
    };
    let saved = saved.with_context(|| format!("cannot write {file}"))?;
    say!("saved region {} to {file}: {} bytes", saved.region, saved.bytes);
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// A file written by `kontiki geo backup`
    file: PathBuf,
    /// The data directory to create; it must be absent or empty
    #[arg(long, env = "KONTIKI_GEO_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
}

pub(super) fn restore(args: &RestoreArgs) -> Result<ExitCode> {
    let (file, dir) = (args.file.display(), args.data_dir.display());
    let restored = geo::backup::restore(&args.file, &args.data_dir);
    let region = (restored.with_context(|| format!("cannot restore {file} into {dir}"))?).region;
    say!("restored region {region}; start it with --region {region} --data-dir {dir}");
    Ok(ExitCode::SUCCESS)
}
