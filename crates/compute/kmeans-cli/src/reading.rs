//! Command-line options for reading and preprocessing points.

use anyhow::{Result, anyhow};
use clap::{Args, ValueEnum};
use kmeans::{Preprocessing, Reading};
use mapreduce_data::Encoding;

/// Whatever is not given is detected in each file.
#[derive(Args, Clone, Debug)]
pub(super) struct ReadingArgs {
    /// Columns to use as coordinates: names, numbers from 1, or ranges such as 2-5, separated by
    /// commas [default: all but a row index].
    #[arg(long, value_delimiter = ',', value_name = "COLUMN")]
    columns: Vec<String>,
    /// Columns to ignore, such as a label.
    #[arg(long, value_delimiter = ',', value_name = "COLUMN")]
    drop: Vec<String>,
    /// Columns that identify a row. They are not coordinates; `run` lists them beside each row's
    /// cluster in assignments-by-id.csv.
    #[arg(long, value_delimiter = ',', value_name = "COLUMN")]
    id_column: Vec<String>,
    /// What to do with rows that have missing values (empty, NA, NaN, null).
    #[arg(long, default_value = "refuse", value_name = "POLICY")]
    missing: Missing,
    /// Whether the first line is a header [default: yes if it has no numbers].
    #[arg(long, num_args = 0..=1, default_missing_value = "yes", value_name = "WHETHER")]
    header: Option<Header>,
    /// Field delimiter: one character, or `tab` [default: detected].
    #[arg(long, value_name = "CHAR")]
    delimiter: Option<String>,
    /// Decimal separator [default: detected].
    #[arg(long, value_name = "MARK")]
    decimal: Option<Decimal>,
    /// Rows that are labelled `Total` or `Sum` [default: refuse a file that ends with one].
    #[arg(long, value_name = "WHAT")]
    totals: Option<Totals>,
    /// Text encoding, such as utf-16le or windows-1252 [default: UTF-8, or what a byte order mark
    /// says].
    #[arg(long, default_value = "auto", hide_default_value = true, value_name = "NAME")]
    encoding: Encoding,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Header {
    /// The first line names the columns.
    Yes,
    /// The first line is a point.
    No,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Decimal {
    /// 1.5
    Point,
    /// 1,5
    Comma,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Totals {
    /// Leave them out; they get no assignment.
    Skip,
    /// They are points.
    Keep,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Missing {
    /// Fail and name the row.
    Refuse,
    /// Leave the row out; its assignment is -1.
    Skip,
    /// Use the mean of the column.
    Mean,
}

/// Preprocessing that only `run` takes.
#[derive(Args, Clone, Debug)]
pub(super) struct ModelArgs {
    /// Scale the columns before clustering. `predict` applies the same scaling.
    #[arg(long, default_value = "none", value_name = "METHOD")]
    scale: Scaling,
    /// How points are compared.
    #[arg(long, default_value = "euclidean", value_name = "METRIC")]
    distance: Distance,
    /// Column of sample weights: a row of weight 3 counts like three rows.
    #[arg(long, value_name = "COLUMN")]
    weight_column: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scaling {
    /// Use the values as they are.
    None,
    /// Divide each column by its standard deviation.
    Standard,
    /// Divide each column by its range.
    Minmax,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Distance {
    /// Straight-line distance.
    Euclidean,
    /// The angle between points (spherical k-means), as is usual for embeddings.
    Cosine,
}

impl ModelArgs {
    pub(super) fn preprocessing(&self, reading: &ReadingArgs) -> Preprocessing {
        Preprocessing {
            scaling: match self.scale {
                Scaling::None => kmeans::Scaling::None,
                Scaling::Standard => kmeans::Scaling::Standard,
                Scaling::Minmax => kmeans::Scaling::MinMax,
            },
            distance: match self.distance {
                Distance::Euclidean => kmeans::Distance::Euclidean,
                Distance::Cosine => kmeans::Distance::Cosine,
            },
            weight_column: self.weight_column.clone(),
            ..reading.preprocessing()
        }
    }
}

impl ReadingArgs {
    pub(super) fn preprocessing(&self) -> Preprocessing {
        Preprocessing {
            missing: match self.missing {
                Missing::Refuse => kmeans::Missing::Refuse,
                Missing::Skip => kmeans::Missing::Skip,
                Missing::Mean => kmeans::Missing::Mean,
            },
            id_columns: self.id_column.clone(),
            ..Preprocessing::default()
        }
    }

    pub(super) fn reading(&self) -> Result<Reading> {
        let delimiter = match self.delimiter.as_deref() {
            None => None,
            Some("tab" | "\\t") => Some(b'\t'),
            Some(text) => match text.as_bytes() {
                [byte] => Some(*byte),
                _ => return Err(anyhow!("--delimiter {text} must be one character, or tab")),
            },
        };
        Ok(Reading {
            columns: self.columns.clone(),
            drop: self.drop.clone(),
            like: Vec::new(),
            header: match self.header {
                None => kmeans::Header::Auto,
                Some(Header::Yes) => kmeans::Header::Yes,
                Some(Header::No) => kmeans::Header::No,
            },
            delimiter,
            decimal: self.decimal.map(|decimal| match decimal {
                Decimal::Point => kmeans::Decimal::Point,
                Decimal::Comma => kmeans::Decimal::Comma,
            }),
            encoding: self.encoding,
            totals: match self.totals {
                None => kmeans::Totals::Refuse,
                Some(Totals::Skip) => kmeans::Totals::Skip,
                Some(Totals::Keep) => kmeans::Totals::Keep,
            },
        })
    }
}
