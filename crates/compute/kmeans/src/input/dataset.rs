//! Inspection of the input on the master, before the mappers read it.

use std::sync::Arc;

use mapreduce_data::fields;
use tempfile::TempDir;

use crate::input::columns::Columns;
use crate::input::transform::{Statistics, Transform, WEIGHT_MIN, Weighting};
use crate::input::version::Version;
use crate::input::{
    Distance, Facts, Format, Header, InputError, Missing, Preprocessing, Reading, Scaling, Segment,
    VisitIds, inspect, parquet, read_segment, share, spool, table, text,
};
use crate::limits::{DIMENSION_MAX, SHIFT_ROWS, SHIFT_VALUES_MAX};
use crate::model::Model;

/// A column whose standard deviation is this many times the typical one dominates all distances.
const DOMINANT: f64 = 100.0;
/// A column that counts up from 0 or 1 through the first rows numbers them. So many are needed, and
/// so many are read.
const COUNTED_ROWS_MIN: usize = 5;
const COUNTED_ROWS_MAX: usize = 200;

/// The files of a job, their columns, and how their rows are preprocessed.
#[derive(Clone, Debug)]
pub struct Dataset {
    /// Whole files or row groups, without their headers.
    files: Vec<Segment>,
    /// For each of `files`, the indexes of the id columns.
    id_places: Vec<Vec<usize>>,
    id_names: Vec<String>,
    /// The files and objects as they were inspected.
    versions: Vec<Version>,
    transform: Transform,
    names: Vec<String>,
    notes: Vec<Note>,
    scale_hint: Option<String>,
    /// The copies of piped inputs, removed with the last clone.
    _copies: Arc<[TempDir]>,
}

/// A format decision that applies to some files.
#[derive(Clone, Debug)]
struct Note {
    text: String,
    first: String,
    more: usize,
}

impl Dataset {
    /// Inspects files, directories, patterns, object store URLs and pipes (`-` is standard input).
    ///
    /// # Errors
    ///
    /// If a file cannot be read, its header or first rows are invalid, or there are no points.
    pub fn inspect(inputs: &[String]) -> Result<Self, InputError> {
        Self::inspect_as(inputs, &Reading::default())
    }

    /// The same with explicit format options.
    ///
    /// # Errors
    ///
    /// As [`Dataset::inspect`]; also if a file lacks a requested column.
    pub fn inspect_as(inputs: &[String], reading: &Reading) -> Result<Self, InputError> {
        Self::inspect_with(inputs, reading, &Preprocessing::default())
    }

    /// The same with preprocessing. Scaling, weights and [`Missing::Mean`] read the whole input
    /// once.
    ///
    /// # Errors
    ///
    /// As [`Dataset::inspect_as`]; also if scaling is combined with cosine distance.
    pub fn inspect_with(
        inputs: &[String],
        reading: &Reading,
        preprocessing: &Preprocessing,
    ) -> Result<Self, InputError> {
        if preprocessing.scaling != Scaling::None && preprocessing.distance == Distance::Cosine {
            let what = "--scale cannot be combined with --distance cosine";
            return Err(InputError::file(&inputs.join(", "), what));
        }
        let mut dataset = Self::find(inputs, reading, preprocessing)?;
        dataset.transform.missing = preprocessing.missing;
        dataset.transform.distance = preprocessing.distance;
        if reading.columns.is_empty() {
            dataset.refuse_ids()?;
        }
        if preprocessing.missing == Missing::Mean
            || preprocessing.scaling != Scaling::None
            || preprocessing.weight_column.is_some()
        {
            dataset.measure(preprocessing.scaling)?;
        }
        dataset.center()?;
        Ok(dataset)
    }

    /// Inspects points that are to be assigned to a model's centroids. Columns are matched by name;
    /// scaling, distance and column means are the model's, and sample weights are ignored.
    ///
    /// # Errors
    ///
    /// As [`Dataset::inspect_as`]; also if the columns do not match those of the model.
    pub fn inspect_for(
        inputs: &[String],
        reading: &Reading,
        preprocessing: &Preprocessing,
        model: &Model,
    ) -> Result<Self, InputError> {
        let like = model.names.iter().filter(|name| !name.is_empty());
        let reading = Reading { like: like.cloned().collect(), ..reading.clone() };
        let ids = Preprocessing {
            id_columns: preprocessing.id_columns.clone(),
            ..Preprocessing::default()
        };
        let mut dataset = Self::find(inputs, &reading, &ids)?;
        let (expected, found) = (model.names.len(), dataset.dimension());
        if expected != found {
            let what = format!("the centroids have {expected} coordinates, the points {found}");
            return Err(InputError::file(&inputs.join(", "), what));
        }
        dataset.transform.missing = preprocessing.missing;
        if preprocessing.missing == Missing::Mean {
            match model.saved.as_ref().filter(|saved| !saved.means.is_empty()) {
                Some(saved) => dataset.transform.means.clone_from(&saved.means),
                None => dataset.measure(Scaling::None)?,
            }
        }
        if let Some(saved) = &model.saved {
            dataset.transform.distance = saved.distance;
            dataset.transform.factors.clone_from(&saved.factors);
        }
        dataset.center()?;
        dataset.transform.keep_shift_near(model.centroids().1);
        Ok(dataset)
    }

    /// The number of coordinates of a point.
    #[must_use]
    pub const fn dimension(&self) -> usize {
        self.transform.dimension()
    }

    /// The names of the coordinates; empty if they have none.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// One line for each decision about the files that the user should know of.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.notes.iter().map(|Note { text, first, more }| match more {
            0 => format!("{first} {text}"),
            more => format!("{first} {text} (and {more} more files)"),
        })
    }

    /// Advice to scale the columns, if one of them dominates the first rows.
    #[must_use]
    pub fn scale_hint(&self) -> Option<&str> {
        self.scale_hint.as_deref()
    }

    /// The offset subtracted from every row.
    #[must_use]
    pub fn shift(&self) -> &[f64] {
        &self.transform.shift
    }

    /// Whether no file is text.
    #[must_use]
    pub fn is_binary(&self) -> bool {
        let text = |file: &Segment| matches!(file.format, Format::Text(_) | Format::Table(_));
        !self.files.iter().any(text)
    }

    pub(crate) const fn transform(&self) -> &Transform {
        &self.transform
    }

    /// The names of the id columns; empty if there are none.
    pub(crate) fn id_names(&self) -> &[String] {
        &self.id_names
    }

    /// Splits the input into parts of nearly the same number of bytes.
    pub(crate) fn split(&self, parts: usize) -> Vec<Vec<Segment>> {
        share(&self.files, parts)
    }

    /// Calls `visit` with the id fields of every row, skipped or not, until it returns false.
    pub(crate) fn read_ids(&self, visit: &mut VisitIds<'_>) -> Result<(), InputError> {
        for (file, places) in self.files.iter().zip(&self.id_places) {
            match &file.format {
                Format::Text(format) => {
                    let delimiter = format.cells.as_ref().and_then(|cells| cells.delimiter);
                    text::read(file, format, (self.transform.width(), true), |_, line| {
                        let row = fields::split_or_align(line, delimiter);
                        let id =
                            |&at: &usize| fields::trimmed(row.get(at).copied().unwrap_or_default());
                        visit(&places.iter().map(id).collect::<Vec<_>>())
                    })?;
                }
                Format::Parquet { group, .. } => parquet::read_ids(file, *group, places, visit)?,
                Format::Table(range) => range.read_ids(places, visit)?,
                Format::Npy(_) => unreachable!("a dataset with a .npy file has no ids"),
            }
        }
        self.check_unchanged()
    }

    /// Calls `visit` with the coordinates of every row, or `None` if it is skipped, until that
    /// returns false. They are filled in and normalized, but neither shifted nor scaled.
    pub(crate) fn read_points(
        &self,
        mut visit: impl FnMut(Option<&[f64]>) -> bool,
    ) -> Result<(), InputError> {
        let (mut buffer, mut goes_on) = (vec![0.0; self.dimension()], true);
        for file in &self.files {
            read_segment(file, self.transform.width(), self.transform.missing, |row| {
                goes_on = visit(self.transform.prepare(row, &mut buffer));
                goes_on
            })?;
            if !goes_on {
                break;
            }
        }
        Ok(())
    }

    /// Makes [`Self::check_unchanged`] exact, for a job that reads its input again at its end.
    pub(crate) fn prepare_rereading(&mut self) -> Result<(), InputError> {
        self.versions.iter_mut().try_for_each(Version::make_exact)
    }

    /// Fails if an input was replaced or rewritten since it was inspected.
    pub(crate) fn check_unchanged(&self) -> Result<(), InputError> {
        self.grown().map(drop)
    }

    /// The same, and names a file that has grown, and so may hide an edit.
    pub(crate) fn grown(&self) -> Result<Option<&str>, InputError> {
        self.versions.iter().try_fold(None, |first, version| Ok(first.or(version.check()?)))
    }

    /// Finds the files and their columns.
    fn find(
        inputs: &[String],
        reading: &Reading,
        preprocessing: &Preprocessing,
    ) -> Result<Self, InputError> {
        let (ids, weight) = (&preprocessing.id_columns, preprocessing.weight_column.as_slice());
        let reading =
            Reading { drop: [&reading.drop[..], ids, weight].concat(), ..reading.clone() };
        let (locations, copies) = spool::spool(inputs)?;
        let mut files = mapreduce_data::find_inputs(&locations)?;
        let mut dataset = Self {
            versions: files.iter().map(Version::of).collect::<Result<_, _>>()?,
            files: Vec::new(),
            id_places: Vec::new(),
            id_names: Vec::new(),
            transform: Transform::identity(0),
            names: Vec::new(),
            notes: Vec::new(),
            scale_hint: None,
            _copies: copies.into(),
        };
        if !ids.is_empty() {
            dataset.prepare_rereading()?;
        }
        if let Some((segments, facts)) = table::inspect(&locations, &files, &reading)? {
            dataset.add(&inputs.join(", "), segments, facts, (ids, weight))?;
            files.clear();
        }
        let mut first_header = None;
        for found in files {
            let Some((mut segments, mut facts)) = inspect(&found, &reading)? else {
                continue;
            };
            let first = first_header.get_or_insert_with(|| facts.header.clone());
            super::columns::check_numbers(first, &facts.header, &reading.drop)
                .map_err(|what| InputError::file(&found.location, what))?;
            let reordered = dataset.reordered(&mut facts);
            if let Some(columns) = reordered.map_err(|it| InputError::file(&found.location, it))? {
                let reading = Reading { columns, ..reading.clone() };
                (segments, facts) = inspect(&found, &reading)?.unwrap_or((segments, facts));
            }
            dataset.add(&found.location, segments, facts, (ids, weight))?;
        }
        if dataset.files.is_empty() {
            let inputs = inputs.join(", ");
            return Err(InputError::Empty { inputs });
        }
        let is_npy = |file: &&Segment| matches!(file.format, Format::Npy(_));
        if let Some(file) = dataset.files.iter().find(is_npy).filter(|_| !ids.is_empty()) {
            let location = file.location.clone();
            dataset.id_names.clear();
            dataset
                .note(&location, "is a .npy file: id columns are dropped, not reported".to_owned());
        }
        Ok(dataset)
    }

    /// The columns to request from a file that has those of the first one in another order.
    fn reordered(&self, facts: &mut Facts) -> Result<Option<Vec<String>>, String> {
        let is_comparable = !self.names.is_empty() && facts.names.len() == self.names.len();
        if !is_comparable || facts.names == self.names {
            return Ok(None);
        }
        let columns = Columns { names: &facts.names, count: facts.names.len() };
        let Some(places) = columns.positions(&self.names) else {
            let (own, first) = (facts.names.join(", "), self.names.join(", "));
            let names = format!("calls its columns {own}, and the first file {first}");
            let mut places = self.names.iter().map(|it| columns.position(it)).enumerate();
            if places.any(|(at, own)| {
                own.is_some()
                    && !facts.names[at].eq_ignore_ascii_case(&self.names[at])
                    && own != Some(at)
            }) {
                return Err(format!("{names}: give them the same names or the same order"));
            }
            facts.notes.push(format!("{names}; they are matched by position"));
            return Ok(None);
        };
        Ok(Some(places.iter().map(|&at| facts.names[at].clone()).collect()))
    }

    fn add(
        &mut self,
        location: &str,
        mut segments: Vec<Segment>,
        facts: Facts,
        (ids, weight): (&[String], &[String]),
    ) -> Result<(), InputError> {
        let wrong = |what: String| InputError::file(location, what);
        let columns = Columns { names: &facts.header, count: facts.width };
        let id_places = columns.find_all(ids).map_err(wrong)?;
        let found = facts.dimension;
        if found > DIMENSION_MAX {
            return Err(wrong(format!(
                "has {found} coordinates per point; the limit is {DIMENSION_MAX}"
            )));
        }
        if self.files.is_empty() {
            self.transform = Transform::identity(found);
            self.id_names = columns.names_of(&id_places);
            if self.id_names.is_empty() {
                self.id_names = id_places.iter().map(|&at| columns.label(at)).collect();
            }
        }
        let expected = self.dimension();
        if found != expected {
            return Err(wrong(format!(
                "has {found} coordinates per point; the first file has {expected}"
            )));
        }
        match columns.find_all(weight).map_err(wrong)?[..] {
            [] => {}
            [at] => {
                // A placeholder: `measure` computes the real weighting.
                self.transform.weighting = Some(Weighting::UNIFORM);
                segments.iter_mut().for_each(|segment| segment.append_column(at));
            }
            _ => return Err(wrong("--weight-column takes one column".to_owned())),
        }
        if self.names.is_empty() {
            self.names = facts.names;
        }
        for text in facts.notes {
            self.note(location, text);
        }
        self.files.append(&mut segments);
        self.id_places.resize(self.files.len(), id_places);
        Ok(())
    }

    fn note(&mut self, location: &str, text: String) {
        match self.notes.iter_mut().find(|note| note.text == text) {
            Some(note) => note.more += 1,
            None => self.notes.push(Note { text, first: location.to_owned(), more: 0 }),
        }
    }

    /// Refuses a coordinate that is named `id` or numbers the rows. A `.npy` matrix is taken as it is.
    fn refuse_ids(&self) -> Result<(), InputError> {
        let (file, dimension) = (&self.files[0], self.dimension());
        if dimension < 2 || matches!(file.format, Format::Npy(_)) {
            return Ok(());
        }
        // For each coordinate, the next number of a column that has counted up so far.
        let (mut next, mut rows) = (Vec::new(), 0);
        let mut goes_on = true;
        for part in self.files.iter().take_while(|part| part.location == file.location) {
            read_segment(part, self.transform.width(), self.transform.missing, |row| {
                if rows == 0 {
                    let first = |value: &f64| Some(*value).filter(|it| [0.0, 1.0].contains(it));
                    next = row[..dimension].iter().map(first).collect();
                }
                for (next, value) in next.iter_mut().zip(row) {
                    *next = (*next == Some(*value)).then_some(value + 1.0);
                }
                rows += 1;
                goes_on = rows < COUNTED_ROWS_MAX && next.iter().any(Option::is_some);
                goes_on
            })?;
            if !goes_on {
                break;
            }
        }
        let is_id = |at: &usize| {
            self.names.get(*at).is_some_and(|name| name.eq_ignore_ascii_case("id"))
                || rows >= COUNTED_ROWS_MIN && next[*at].is_some()
        };
        let Some(at) = (0..dimension).find(is_id) else {
            return Ok(());
        };
        let what = format!(
            "{} seems to identify the rows: name it with --id-column or --drop, or list it in \
             --columns if it is a coordinate",
            self.label(at)
        );
        Err(InputError::file(&file.location, what))
    }

    /// Reads all rows, in order, for the column means, the scale factors and the largest weight.
    fn measure(&mut self, scaling: Scaling) -> Result<(), InputError> {
        let missing = self.transform.missing;
        let mut columns = vec![Statistics::default(); self.dimension()];
        let (mut rows, mut largest) = (0, 0.0_f64);
        for file in &self.files {
            let mut invalid = None;
            read_segment(file, self.transform.width(), missing, |row| {
                if missing == Missing::Skip && row.iter().any(|value| value.is_nan()) {
                    return true;
                }
                rows += 1;
                let pairs = columns.iter_mut().zip(row);
                for (column, &value) in pairs.filter(|(_, value)| !value.is_nan()) {
                    column.add(value);
                }
                let weight = row.get(columns.len()).copied().unwrap_or(1.0);
                largest = largest.max(weight);
                invalid = (weight.is_nan() || weight < 0.0).then_some(weight);
                invalid.is_none()
            })?;
            if let Some(weight) = invalid {
                let what = format!(
                    "point {rows} of the input has the weight {weight}; weights must be numbers from 0 up"
                );
                return Err(InputError::file(&file.location, what));
            }
        }
        if let Some(weighting) = &mut self.transform.weighting {
            if largest < WEIGHT_MIN {
                return Err(InputError::file(&self.files[0].location, "all weights are 0"));
            }
            *weighting = Weighting::new(largest, rows);
        }
        if missing == Missing::Mean {
            if let Some(at) = columns.iter().position(|column| column.count == 0) {
                let what =
                    format!("{} has no values, so it has no mean: use --drop", self.label(at));
                return Err(InputError::file(&self.files[0].location, what));
            }
            self.transform.means = columns.iter().map(|column| column.mean).collect();
        }
        let factors = columns.iter().map(|column| column.factor(scaling, rows));
        self.transform.factors = factors.collect();
        Ok(())
    }

    /// Sets the shift to the median of the first rows.
    fn center(&mut self) -> Result<(), InputError> {
        let dimension = self.dimension();
        let limit = SHIFT_ROWS.min(SHIFT_VALUES_MAX / dimension) * dimension;
        let mut sample = Vec::with_capacity(limit);
        self.read_points(|point| {
            sample.extend_from_slice(point.unwrap_or_default());
            sample.len() < limit
        })?;
        if sample.is_empty() {
            return Ok(());
        }
        // Row by row, so that a division need not wait for the previous one.
        let mut columns = vec![Statistics::default(); dimension];
        for row in sample.chunks_exact(dimension) {
            columns.iter_mut().zip(row).for_each(|(column, &value)| column.add(value));
        }
        let mut deviations = Vec::new();
        for (j, statistics) in columns.iter().enumerate() {
            let mut column: Vec<f64> = sample[j..].iter().step_by(dimension).copied().collect();
            deviations.push((statistics.deviation(statistics.count), j));
            let middle = (column.len() - 1) / 2;
            self.transform.shift[j] = *column.select_nth_unstable_by(middle, f64::total_cmp).1;
        }
        if !self.transform.is_scaled() && self.transform.distance == Distance::Euclidean {
            self.scale_hint = self.dominant(deviations);
        }
        Ok(())
    }

    /// Names the column with the largest deviation, if that is far above the median one.
    fn dominant(&self, mut deviations: Vec<(f64, usize)>) -> Option<String> {
        deviations.retain(|(deviation, _)| *deviation > 0.0);
        deviations.sort_by(|a, b| a.0.total_cmp(&b.0));
        let &(widest, at) = deviations.last()?;
        let (typical, other) = deviations[(deviations.len() - 1) / 2];
        (widest > DOMINANT * typical).then(|| {
            format!(
                "{} varies {:.0} times as much as {} and will dominate the distances: consider \
                 --scale standard, and check it for placeholder values",
                self.label(at),
                widest / typical,
                self.label(other)
            )
        })
    }

    fn label(&self, at: usize) -> String {
        let name = self.names.get(at);
        name.map_or_else(|| format!("coordinate {}", at + 1), |name| format!("`{name}`"))
    }
}

/// All rows of a small file, such as initial centroids, without preprocessing.
///
/// # Errors
///
/// If the file cannot be read or has no points.
pub fn read_small(location: &str) -> Result<(usize, Vec<f64>), InputError> {
    let (names, values) = read_named(location)?;
    Ok((names.len(), values))
}

/// The same with the name of each column: an empty string where it has none.
///
/// # Errors
///
/// If the file cannot be read or has no points.
pub fn read_named(location: &str) -> Result<(Vec<String>, Vec<f64>), InputError> {
    let reading = Reading { header: Header::Text, ..Reading::default() };
    let dataset = Dataset::find(&[location.to_owned()], &reading, &Preprocessing::default())?;
    let dimension = dataset.dimension();
    let mut values = Vec::new();
    for file in &dataset.files {
        read_segment(file, dimension, Missing::Refuse, |row| {
            values.extend_from_slice(row);
            true
        })?;
    }
    let mut names = dataset.names;
    names.resize(dimension, String::new());
    Ok((names, values))
}
