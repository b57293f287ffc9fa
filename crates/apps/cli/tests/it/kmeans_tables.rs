//! `kontiki kmeans` on tables, with real workers: pipes, missing values, scaling, ids, a range of
//! k.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

const CUSTOMERS: &str = "id,age,income\n#1,20,30000\nb,60,50000\nc,22,50000\nd,62,30000\ne,NA,1\n\
                         f,21,40000\ng,61,90000\n";

/// Runs a command in a directory, which is also its `TMPDIR`, with bytes on standard input.
fn kmeans(directory: &Path, arguments: &str, stdin: &[u8]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
    command.arg("kmeans").args(arguments.split(' '));
    command.current_dir(directory).env("TMPDIR", directory);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(stdin).unwrap();
    child.wait_with_output().unwrap()
}

#[track_caller]
fn succeeds(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_piped_table_is_scaled_and_predicted() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let read = |name: &str| fs::read_to_string(directory.join("kmeans-out").join(name)).unwrap();
    let table = "--input /dev/stdin --id-column id --missing skip";
    let run = format!("run {table} --mappers 2 --init first --scale standard --k");
    succeeds(kmeans(directory, &format!("{run} 2"), CUSTOMERS.as_bytes()));
    let refused = kmeans(directory, &format!("{run} 20"), CUSTOMERS.as_bytes());
    assert_eq!(refused.status.code(), Some(2));
    assert_eq!(read("assignments.csv"), "0\n1\n0\n1\n-1\n0\n1\n");
    let by_id = "id,cluster\n#1,0\nb,1\nc,0\nd,1\ne,-1\nf,0\ng,1\n";
    assert_eq!(read("assignments-by-id.csv"), by_id);
    assert_eq!(fs::read_dir(directory).unwrap().count(), 1, "no copy of the input is left");
    let predict = format!("predict {table} --by-id kmeans-out/new.csv");
    let predicted = succeeds(kmeans(directory, &predict, CUSTOMERS.as_bytes()));
    assert_eq!(predicted, read("assignments.csv"));
    assert_eq!(read("new.csv"), by_id);
}

#[cfg(feature = "parquet")]
#[test]
fn piped_embeddings_are_clustered_by_angle() {
    let directory = tempfile::tempdir().unwrap();
    let parquet = include_bytes!("../../../../compute/kmeans/tests/testdata/lists.parquet");
    let run = "run --input - --columns embedding --distance cosine --init first --mappers 2 --k 2";
    succeeds(kmeans(directory.path(), run, parquet));
    let npy = fs::read(directory.path().join("kmeans-out/assignments.npy")).unwrap();
    assert_eq!(npy[128..], [0, 1, 1, 1, 1].map(i32::to_le_bytes).concat());
}

#[test]
fn each_row_gets_its_distance_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let read = |name: &str| fs::read_to_string(directory.join("kmeans-out").join(name));
    let (run, points) = ("run --input - --init first --mappers 2 --k 2", b"0,0\n64,0\nNA,1\n6,8\n");
    succeeds(kmeans(directory, &format!("{run} --missing skip --distances"), points));
    assert_eq!(read("centroid-distances.csv").unwrap(), "5\n0\nNaN\n5\n");
    // The columns are divided by 4 and by 8.
    succeeds(kmeans(directory, &format!("{run} --scale minmax"), b"0,0\n4,8\n"));
    assert!(read("centroid-distances.csv").is_err(), "the earlier run's file is removed");
    succeeds(kmeans(directory, "predict --input - --distances d.npy", b"-12,-32\n4,10\n"));
    let npy = fs::read(directory.join("d.npy")).unwrap();
    assert!(npy[10..].starts_with(b"{'descr': '<f8', 'fortran_order': False, 'shape': (2,)"));
    assert_eq!(npy[128..], [5.0, 0.25].map(f64::to_le_bytes).concat());
    succeeds(kmeans(
        directory,
        &format!("{run} --distance cosine --distances"),
        b"9,0\n0,5\n2,0\n",
    ));
    assert_eq!(read("centroid-distances.csv").unwrap(), "0\n0\n0\n");
}

#[test]
fn a_range_of_k_is_compared() {
    let directory = tempfile::tempdir().unwrap();
    let points: String = (0..30).map(|at| format!("{}\n", at % 3 * 100 + at / 3)).collect();
    let run = "run --input - --mappers 1 --k 2..4";
    let stdout = succeeds(kmeans(directory.path(), run, points.as_bytes()));
    assert!(stdout.contains("highest at k = 3"), "{stdout}");
    let read =
        |name: &str| fs::read_to_string(directory.path().join("kmeans-out").join(name)).unwrap();
    assert!(read("sweep.csv").contains("\n3,247.5,"), "{}", read("sweep.csv"));
    assert_eq!(read("k-4/centroids.csv").lines().count(), 4);
    assert_eq!(read("elbow.svg").matches("<circle ").count(), 3);
    let refused = kmeans(directory.path(), "run --input - --k 4..2", b"");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the range is empty"));
}

#[test]
fn weights_reach_the_workers() {
    let directory = tempfile::tempdir().unwrap();
    let run = "run --input - --weight-column w --init first --mappers 2 --reducers 2 --k 2";
    // The second centroid starts empty, so it is reseeded with a weighted row.
    succeeds(kmeans(directory.path(), run, b"x,w\n0,3\n0,3\n4,2\n100,5\n"));
    let centroids = fs::read_to_string(directory.path().join("kmeans-out/centroids.csv"));
    assert_eq!(centroids.unwrap(), "x\n1\n100\n");
}

#[test]
fn results_are_not_written_over_an_input_or_the_model() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let points = "n,x\n1,1\n2,2\n3,9\n";
    let inputs = ["f/a.csv", "d/assignments.csv", "d/k-3/centroids.csv"];
    for path in inputs.map(|name| directory.join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, points).unwrap();
    }
    std::os::unix::fs::symlink("f/a.csv", directory.join("link.csv")).unwrap();
    // Beside the input, the results replace nothing.
    succeeds(kmeans(directory, "run --input f/a.csv -k 2 --output f", b""));
    let predict = "predict --centroids f/centroids.csv --input f/a.csv --id-column n";
    for (command, cause) in [
        ("run --input f -k 2 --output f", "is also the output"),
        ("run --input d/assignments.csv -k 2 --output ./d", "is also the output"),
        ("run --input d/k-3 -k 2..3 --output d", "is also the output"),
        (&format!("{predict} --output link.csv"), "is also the output"),
        (&format!("{predict} --by-id f/a.csv"), "is also the output"),
        (&format!("{predict} --output f/centroids.csv"), "is also the output"),
        (&format!("{predict} --output o --by-id ./o"), "two outputs"),
    ] {
        let refused = kmeans(directory, command, b"");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(refused.status.code() == Some(2) && said.contains(cause), "{command}: {said}");
    }
    for name in inputs {
        assert_eq!(fs::read_to_string(directory.join(name)).unwrap(), points);
    }
}
