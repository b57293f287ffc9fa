//! k-means on what the shared table reader adds: JSON Lines, partition columns, job outputs.

use crate::workdir::Workdir;

const RUN: &str = "kmeans run -k 2 --init first --mappers 2";

#[test]
fn json_lines_with_lists_ids_and_missing_values() {
    let work = Workdir::new();
    let rows = r#"{"id":"a,1","v":[0,0],"w":1}
{"w":1,"v":[10,10],"id":"b"}
{"id":"c","v":null,"w":1}

{"id":"d","v":[4,0],"w":3}
"#;
    work.write("in.jsonl", rows);
    let run = format!("{RUN} --input in.jsonl");
    work.fails(&run, "--drop id");
    work.fails(&format!("{run} --drop id"), "in.jsonl, line 3: has a missing value");
    work.succeeds(&format!("{run} --id-column id --weight-column w --missing skip"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "v[0],v[1]\n3,0\n10,10\n");
    let by_id = "id,cluster\n\"a,1\",0\nb,1\nc,-1\nd,0\n";
    assert_eq!(work.read("kmeans-out/assignments-by-id.csv"), by_id);
    let predicted = work.succeeds("kmeans predict --input in.jsonl --missing skip");
    assert!(predicted.starts_with("0\n1\n-1\n0\n"), "{predicted}");
    work.write("in.jsonl", &format!("{rows}{{\"v\":[1,2,3]}}\n"));
    work.fails(&format!("{run} --columns v --missing skip"), "line 6: `v` has 3 numbers");
}

#[test]
fn a_partition_column_is_a_coordinate_only_on_request() {
    let work = Workdir::new();
    work.write("in/year=2000/a.csv", "x\n1\n");
    work.write("in/year=2020/a.csv", "x\n5\n7\n");
    work.succeeds(&format!("{RUN} --input in"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "x\n1\n6\n");
    work.succeeds(&format!("{RUN} --input in --columns x,year"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "x,year\n1,2000\n6,2020\n");
}

#[test]
fn the_output_of_a_job_is_one_table() {
    let work = Workdir::new();
    let rows: String = (0..20).map(|at| format!("c{at},{}\n", at % 2 * 100)).collect();
    work.write("in.csv", &format!("customer,amount\n{rows}"));
    work.succeeds(
        "mr run groupby --arg by=customer --arg agg=max(amount) -i in.csv -o sums -w 1 -r 3",
    );
    work.succeeds("kmeans run -k 2 --mappers 2 --input sums --id-column customer");
    assert_eq!(work.read("kmeans-out/assignments-by-id.csv").lines().count(), 21);
    let centroids = work.read("kmeans-out/centroids.csv");
    assert!(centroids.contains("\n0\n") && centroids.contains("\n100\n"), "{centroids}");
}

#[test]
fn the_row_index_stays_out_when_a_partition_column_is_named() {
    let work = Workdir::new();
    work.write("in/year=2000/a.csv", ",x\n0,1\n1,5\n2,7\n");
    work.succeeds(&format!("{RUN} --input in --id-column year"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "x\n1\n6\n");
}

#[test]
fn positions_that_contradict_names_are_refused() {
    let work = Workdir::new();
    work.write("in/a.csv", "id,x,y,w\n1,0,0,1\n");
    work.write("in/b.csv", "w,x,y,id\n1,9,9,2\n");
    let run = format!("{RUN} --input in --id-column 1 --weight-column 4");
    work.fails(&run, "`id` at a different position");
    work.write("start.csv", "y,z\n0,0\n");
    let run = "kmeans run -k 1 --input in --drop id,w --init start.csv";
    work.fails(run, "`y` at a different position");
}

#[test]
fn kmeans_and_groupby_read_a_report_alike() {
    let table = "shop;a;b;c\nx;1,5;0;0\nx;2,5;0;0\n";
    for text in [
        format!("Sales\nExported;2024-05-01\n\n{table}"),
        format!("Year;2024;;\n;;;\n{table}"),
        format!("sep=:\r\n{}", table.replace(';', ":")),
    ] {
        let work = Workdir::new();
        work.write("in.csv", &text);
        work.succeeds("kmeans run -k 1 --mappers 1 --input in.csv --drop shop");
        assert_eq!(work.read("kmeans-out/centroids.csv"), "a,b,c\n2,0,0\n", "{text}");
        work.succeeds("mr run groupby --arg by=shop --arg agg=max(a) -i in.csv -o out -w 1 -r 1");
        let found = work.read("out/mr-out-0").replace(':', ";");
        assert!(found.ends_with("\nx;2.5\n"), "{text}: {found}");
    }
}

#[test]
fn kmeans_and_convert_find_the_same_header() {
    for (text, names) in [
        (",0,1,2\n0,0.5,1.5,2.5\n", "0,1,2"),
        ("\"400\",\"410\"\n3,4\n", "400,410"),
        ("2022,2023\n3,4\n", "2022,2023"),
        ("Report\n,a,b\n0,1,2\n", "a,b"),
        ("\"sep=,\",\na,b\n1,2\n", "a,b"),
    ] {
        let work = Workdir::new();
        work.write("in.csv", text);
        work.succeeds("kmeans run -k 1 --mappers 1 --input in.csv");
        work.succeeds("mr run convert --arg output=csv -i in.csv -o out -w 1");
        for file in ["kmeans-out/centroids.csv", "out/mr-out-0"] {
            let found = work.read(file).replace('"', "").replace("column1,", "");
            assert!(found.starts_with(&format!("{names}\n")), "{text}: {found}");
            assert_eq!(found.lines().count(), 2, "{text}: {found}");
        }
    }
}

#[test]
fn a_partitioned_table_may_have_decimal_commas_and_thousands() {
    let work = Workdir::new();
    let run = "kmeans run -k 1 --mappers 1 --input in --columns x,year";
    work.write("in/year=2000/a.csv", "x;y\n1,5;0\n2,5;0\n");
    work.succeeds(run);
    assert_eq!(work.read("kmeans-out/centroids.csv"), "x,year\n2,2000\n");
    work.write("in/year=2000/a.csv", "x;y\n45.000;0\n");
    work.succeeds(&format!("{run} --decimal comma"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "x,year\n45000,2000\n");
}
