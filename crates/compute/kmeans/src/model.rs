//! A saved model: `centroids.csv`, and beside it the preprocessing that `predict` must repeat.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::input::transform::Transform;
use crate::input::{Distance, InputError, Missing, read_named};

const VERSION: u32 = 1;

/// The contents of `centroids.model.json`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Saved {
    version: u32,
    pub(crate) distance: Distance,
    /// The scale factor of each column.
    pub(crate) factors: Vec<f64>,
    /// The column means of the training data, if they replaced missing values.
    pub(crate) means: Vec<f64>,
}

impl Saved {
    /// `None` if the centroids alone are the whole model.
    pub(crate) fn of(transform: &Transform) -> Option<Self> {
        let is_needed = transform.is_scaled()
            || transform.distance != Distance::Euclidean
            || transform.missing == Missing::Mean;
        is_needed.then(|| Self {
            version: VERSION,
            distance: transform.distance,
            factors: transform.factors.clone(),
            means: transform.means.clone(),
        })
    }

    /// Where it is stored for a file of centroids.
    pub(crate) fn path(centroids: &Path) -> PathBuf {
        centroids.with_extension("model.json")
    }

    fn read(location: &str, dimension: usize) -> Result<Option<Self>, InputError> {
        let Some(bytes) = read_file(location)? else {
            return Ok(None);
        };
        let wrong = |what: String| InputError::file(location, what);
        let saved: Self = serde_json::from_slice(&bytes)
            .map_err(|error| wrong(format!("is not a k-means model: {error}")))?;
        if saved.version != VERSION {
            let found = saved.version;
            return Err(wrong(format!("has format version {found}; this program reads {VERSION}")));
        }
        let transform = Transform {
            missing: if saved.means.is_empty() { Missing::Refuse } else { Missing::Mean },
            means: saved.means.clone(),
            factors: saved.factors.clone(),
            ..Transform::identity(dimension)
        };
        if !transform.is_valid() {
            return Err(wrong(format!("does not fit centroids of {dimension} coordinates")));
        }
        Ok(Some(saved))
    }
}

/// Centroids and their preprocessing, as a job wrote them.
#[derive(Clone, Debug)]
pub struct Model {
    /// One for each coordinate; empty strings if they have none.
    pub(crate) names: Vec<String>,
    centers: Vec<f64>,
    pub(crate) saved: Option<Saved>,
}

impl Model {
    /// Reads a file of centroids, and the `.model.json` file beside it. That may be missing only if
    /// the job's `summary.json` is there instead, and does not ask for it.
    ///
    /// # Errors
    ///
    /// If they cannot be read, do not belong together, or may lack their preprocessing.
    pub fn read(centroids: &str) -> Result<Self, InputError> {
        #[derive(Deserialize)]
        struct Summary {
            #[serde(default)]
            needs_model: bool,
        }
        let plain = Self::read_plain(centroids)?;
        let path = Saved::path(Path::new(centroids));
        let path = path.to_string_lossy();
        if let Some(saved) = Saved::read(&path, plain.names.len())? {
            return Ok(Self { saved: Some(saved), ..plain });
        }
        let summary = Path::new(centroids).with_file_name(crate::output::names::SUMMARY);
        let summary = read_file(&summary.to_string_lossy())?;
        let summary = summary.and_then(|json| serde_json::from_slice::<Summary>(&json).ok());
        if summary.is_some_and(|summary| !summary.needs_model) {
            return Ok(plain);
        }
        let what = "is missing, so any scaling of the centroids is unknown: copy it beside them, or \
                    pass --no-model if they were fitted without --scale and --distance";
        Err(InputError::file(&path, what))
    }

    /// Reads centroids that the caller knows to need no preprocessing.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn read_plain(centroids: &str) -> Result<Self, InputError> {
        let (names, centers) = read_named(centroids)?;
        Ok(Self { names, centers, saved: None })
    }

    /// The dimension and the coordinates, as [`predict`](crate::predict()) takes them.
    #[must_use]
    pub fn centroids(&self) -> (usize, &[f64]) {
        (self.names.len(), &self.centers)
    }
}

fn read_file(location: &str) -> Result<Option<Vec<u8>>, InputError> {
    let Some(length) = mapreduce_data::len_now(location)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    let mut reader = mapreduce_data::open_range(location, 0..length)?;
    reader.read_to_end(&mut bytes).map_err(InputError::io(location))?;
    Ok(Some(bytes))
}
