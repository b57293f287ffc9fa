//! Recognizing a job that is complete and unchanged, for `run --skip-unchanged`.
//!
//! After such a job has succeeded, the client describes it in the output's `_kontiki/finished.json`.

use mapreduce_data::storage::{self, Storage};
use mapreduce_data::{Digest, find_inputs, input_digest, open_range};
use serde::{Deserialize, Serialize};

use crate::checkpoint::{self, Fingerprint, OpenedFile};
use crate::cli::job::Step;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::{transfer, verify};

const FILE: &str = "_kontiki/finished.json";
/// How much of the start of each input is compared here. A receipt lacks objects' headers.
const HEAD_BYTES: u64 = 64 << 10;

/// A chain of steps, as it was before it ran.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Description {
    fingerprints: Vec<Fingerprint>,
    /// The names, sizes and starts of the input files.
    inputs: Digest,
}

#[derive(Deserialize, Serialize)]
struct Finished {
    /// The job that published the output.
    job: Option<String>,
    description: Description,
    opened: Vec<OpenedFile>,
}

impl Description {
    /// Describes the steps, and makes them keep their checkpoints for [`Self::save`]. `None` if a
    /// step stores none, or the inputs cannot be read, which the job itself reports.
    pub(super) fn of(steps: &mut [Step]) -> Result<Option<Self>, Error> {
        let mut fingerprints = Vec::new();
        for Step { request, .. } in &*steps {
            match Fingerprint::of(request, &request.function)? {
                Some(found) if request.function.setting(checkpoint::DISABLED).is_none() => {
                    fingerprints.push(found);
                }
                _ => return Ok(None),
            }
        }
        let Ok(inputs) = heads(&steps[0].request.inputs) else { return Ok(None) };
        for Step { request, .. } in steps {
            request.function = request.function.with_setting(checkpoint::KEEP, "true");
        }
        Ok(Some(Self { fingerprints, inputs }))
    }

    /// Whether the output is what these steps would compute. It reads all inputs and outputs.
    pub(super) fn is_finished(&self, steps: &[Step]) -> Result<bool, Error> {
        let storage = &*output(steps)?;
        let Some(earlier) = publish::read_json::<Finished>(storage, FILE)? else {
            return Ok(false);
        };
        let is_trusted = steps[0].request.function.setting(checkpoint::TRUST).is_some();
        let is_same = |(own, other): (&Fingerprint, &Fingerprint)| {
            let own = if is_trusted { own.with_code_of(other) } else { *own };
            own.change_from(other).is_none()
        };
        let is_intact = |step: &Step| {
            let inputs = verify::verify(&step.request.output).map(|found| found.read_inputs());
            inputs.is_ok_and(|now| now.changed.is_empty() && now.unread.is_empty())
        };
        let Self { fingerprints, inputs } = &earlier.description;
        Ok(earlier.job == publish::publisher(storage)?
            && (self.inputs, self.fingerprints.len()) == (*inputs, fingerprints.len())
            && self.fingerprints.iter().zip(fingerprints).all(is_same)
            && (is_trusted || earlier.opened.iter().all(OpenedFile::is_unchanged))
            && steps.iter().all(is_intact))
    }

    /// Records that the steps have succeeded. Their checkpoints must still exist.
    pub(super) fn save(self, steps: &[Step]) -> Result<(), Error> {
        let mut opened = Vec::new();
        for step in steps {
            opened.extend(OpenedFile::of_checkpoints(&*storage::open(&step.request.output)?)?);
        }
        let storage = &*output(steps)?;
        let finished = Finished { job: publish::publisher(storage)?, description: self, opened };
        let json = serde_json::to_vec(&finished).context("cannot describe the finished job")?;
        Ok(storage.replace(FILE, &json)?)
    }
}

fn output(steps: &[Step]) -> Result<std::sync::Arc<dyn Storage>, Error> {
    Ok(storage::open(&steps.last().expect("there is a step").request.output)?)
}

fn heads(inputs: &[String]) -> Result<Digest, Error> {
    const FAILED: &str = "cannot read the inputs";
    let mut digests = Vec::new();
    for file in find_inputs(inputs).context(FAILED)? {
        let mut head = open_range(&file.location, 0..file.len.min(HEAD_BYTES)).context(FAILED)?;
        let name = format!("{} {} {}", file.input, file.len, file.location);
        let content = transfer::digest(&mut head).context(FAILED)?;
        digests.push(Digest::of(name.as_bytes(), &content.to_bytes()));
    }
    Ok(input_digest(&digests))
}
