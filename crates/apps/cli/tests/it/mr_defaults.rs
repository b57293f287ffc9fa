//! With default settings, a job gives the right result, or refuses and names the option to set.

use std::fs;

use crate::workdir::{Workdir, expect_code};

const SUM: &str = "mr run groupby --arg by=k --arg agg=sum(n) -i in.csv -o out -w 1 --overwrite";

/// A directory with the table `in.csv`.
fn table(text: &str) -> Workdir {
    let work = Workdir::new();
    work.write("in.csv", text);
    work
}

#[track_caller]
fn check(work: &Workdir, command: &str, expected: &str) {
    work.succeeds(command);
    assert_eq!(work.read("out/mr-out-0"), expected, "{command}");
}

#[test]
fn a_join_without_a_key_pairs_only_columns_of_one_name() {
    let work = table("id,name\n1,Ann\n2,Bo\n");
    work.write("orders.csv", "order_id,customer\n1,2\n");
    let join = "mr run join -i in.csv -i orders.csv -o out -w 1";
    work.fails(join, "--arg on=id=COLUMN");
    check(&work, &format!("{join} --arg on=id=customer"), "id,name,order_id\n2,Bo,1\n");
}

#[test]
fn a_pattern_reads_the_directories_that_it_matches_and_verify_sees_new_files() {
    let work = Workdir::new();
    for name in ["data/a.txt", "data/more/b.txt", "data/_aside/c.txt"] {
        work.write(name, "x\n");
    }
    check(&work, "mr run wordcount -i 'data/*' -o out -w 1", "x\t2\n");
    work.succeeds("mr verify out");
    work.write("data/more/d.txt", "x\n");
    let said = expect_code(&mut work.command("mr verify out"), 1);
    assert!(said.contains("d.txt is new"), "{said}");
    check(&work, "mr run wordcount -i 'data/**/[a-m]*' -o out -w 1 --overwrite", "x\t4\n");
}

#[test]
fn pictures_and_tables_in_a_code_page_are_refused() {
    let work = Workdir::new();
    fs::write(work.path("a.png"), b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR").unwrap();
    work.fails("mr run wordcount -i a.png -o out -w 1", "--encoding bytes");
    let late = [&b"k,n\n"[..], &b"a,1\n".repeat(200_000), b"\xe9,1\n"].concat();
    fs::write(work.path("in.csv"), late).unwrap();
    work.fails(SUM, "--encoding windows-1252");
    check(&work, &format!("{SUM} --encoding windows-1252"), "k,sum(n)\na,200000\n\u{e9},1\n");
}

#[test]
fn a_row_of_totals_is_never_added_unasked() {
    let work = table("k,n\na,1\na,2\nTotal,3\n,\n");
    work.fails(SUM, "--totals skip");
    work.fails("mr run --map cat --rows csv -i in.csv -o out -w 1", "--totals skip");
    let all = "mr run groupby --arg agg=sum(n) -i in.csv -o out -w 1 --overwrite --totals";
    check(&work, &format!("{all} skip"), "sum(n)\n3\n");
    check(&work, &format!("{all} keep"), "sum(n)\n6\n");
    let kmeans = "kmeans run -k 1 --mappers 1 --input in.csv --drop k";
    work.fails(kmeans, "--totals skip");
    work.succeeds(&format!("{kmeans} --totals skip"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "n\n1.5\n");
}

#[test]
fn a_point_that_may_separate_thousands_is_refused() {
    let work = table("k;n\na;1.200\na;45.000\n");
    work.fails(SUM, "--decimal comma");
    work.fails("kmeans run -k 1 --input in.csv --drop k", "--decimal comma");
    check(&work, &format!("{SUM} --decimal comma"), "k;sum(n)\na;46200\n");
    check(&work, &format!("{SUM} --decimal point"), "k;sum(n)\na;46.2\n");
}

#[test]
fn keys_that_differ_in_a_final_zero_are_merged_only_on_request() {
    let work = table("k,n\n3.1,1\n3.10,2\n");
    work.fails(SUM, "--schema 'k:text'");
    check(&work, &format!("{SUM} --schema k:text"), "k,sum(n)\n3.1,1\n3.10,2\n");
    check(&work, &format!("{SUM} --schema k:double"), "k,sum(n)\n3.1,3\n");
}

#[test]
fn a_first_row_of_text_is_a_header_only_if_the_job_names_its_columns() {
    let work = table("Ann,Oslo\nBo,Rome\n");
    let count = "mr run groupby -i in.csv -o out -w 1 --overwrite";
    work.fails(&format!("{count} --arg by=2"), "--header none");
    check(&work, &format!("{count} --header none"), "count\n2\n");
    check(&work, &format!("{count} --arg by=Oslo"), "Oslo,count\nRome,1\n");
}

#[test]
fn two_stray_quotes_swallow_no_rows() {
    let work = Workdir::new();
    work.write("in.tsv", "n\ttitle\n1\t\"Giliap\n2\tHeat\n4\t12\"\n");
    let sum = "mr run groupby --arg agg=sum(n) -i in.tsv -o out -w 1";
    work.fails(sum, "--format text");
    work.fails("kmeans run -k 1 --input in.tsv --drop title", "takes in the following rows");
    check(&work, &format!("{sum} --format text"), "sum(n)\n7\n");
}

#[test]
fn csv_with_a_header_is_one_file() {
    let rows: String = (100..200).map(|key| format!("{key},1\n")).collect();
    let work = table(&format!("k,n\n{rows}"));
    for job in ["sort --arg by=k", "convert --arg output=csv", "distinct"] {
        work.succeeds(&format!("mr run {job} -i in.csv -o out -w 1 --slots 4 --overwrite"));
        assert_eq!(work.list("out"), ["_SUCCESS", "_kontiki", "mr-out-0"], "{job}");
        assert_eq!(work.read("out/mr-out-0").lines().count(), 101, "{job}");
    }
}

#[test]
fn the_booleans_of_pandas_and_spreadsheets_are_booleans() {
    let work = table("k,on\na,True\nb,FALSE\n");
    let convert = "mr run convert -i in.csv -o out -w 1 --overwrite --arg";
    let json = "{\"k\":\"a\",\"on\":true}\n{\"k\":\"b\",\"on\":false}\n";
    check(&work, &format!("{convert} output=jsonl"), json);
    check(&work, &format!("{convert} output=csv"), &work.read("in.csv"));
}

#[test]
fn kmeans_clusters_by_an_id_only_on_request() {
    let work = table("id,x\n7,1\n3,2\n");
    work.write("in.jsonl", &(0..6).map(|n| format!("{{\"n\":{n},\"x\":5}}\n")).collect::<String>());
    let run = "kmeans run -k 1 --mappers 1 --input";
    work.fails(&format!("{run} in.csv"), "`id` seems to identify the rows");
    work.fails(&format!("{run} in.jsonl"), "`n` seems to identify the rows");
    work.succeeds(&format!("{run} in.csv --columns id,x"));
    assert_eq!(work.read("kmeans-out/centroids.csv"), "id,x\n5,1.5\n");
}

#[test]
fn predict_refuses_centroids_that_may_have_lost_their_scaling() {
    let work = table("x,y\n1,100\n2,900\n");
    work.succeeds("kmeans run -k 2 --mappers 1 --init first --input in.csv --scale standard");
    work.write("alone.csv", &work.read("kmeans-out/centroids.csv"));
    fs::remove_file(work.path("kmeans-out/centroids.model.json")).unwrap();
    work.fails("kmeans predict --input in.csv", "centroids.model.json: is missing");
    let predict = "kmeans predict --input in.csv --centroids alone.csv";
    work.fails(predict, "--no-model");
    assert!(work.succeeds(&format!("{predict} --no-model")).starts_with("0\n1\n"));
}

#[test]
fn a_late_json_key_becomes_a_csv_column() {
    let work = Workdir::new();
    // Planning reads a table of up to 1 MiB whole.
    for text in [String::new(), "x".repeat(1_000)] {
        let rows = format!("{{\"n\":1,\"text\":\"{text}\"}}\n").repeat(1_100);
        work.write("in.jsonl", &(rows + "{\"n\":2,\"doi\":\"10.1/x\"}\n"));
        for job in [
            "convert --arg output=csv",
            "sort --arg by=n --arg output=csv --skip-bad-records 1",
            "top --arg by=n --arg n=1 --arg output=csv",
            "--map cat --rows csv --header repeat --reduces 0",
        ] {
            work.succeeds(&format!("mr run {job} -i in.jsonl -o out -w 1 --overwrite"));
            let found = work.read("out/mr-out-0");
            assert!(found.starts_with("n,text,doi\n") && found.ends_with("\n2,,10.1/x\n"), "{job}");
        }
    }
}

#[cfg(feature = "parquet")]
#[test]
fn parquet_output_merges_fractions_that_differ_in_a_final_zero_only_on_request() {
    let work = table(&format!("k,price\n3.1,2.50\n{}3.10,2.7\n", "3.9,1\n".repeat(1_100)));
    let to_parquet = "--arg output=parquet -i in.csv -o typed -w 1 --overwrite";
    for job in ["convert", "sort --arg by=price"] {
        work.fails(&format!("mr run {job} {to_parquet}"), "`k` has both `3.1");
    }
    work.succeeds(&format!("mr run convert {to_parquet} --schema k:text"));
    let last = "mr run top --arg by=price --arg n=2 --arg output=csv -i typed -o out -w 1";
    check(&work, last, "k,price\n3.10,2.7\n3.1,2.5\n");
}

#[test]
fn a_point_beside_decimal_commas_is_not_taken_for_a_decimal_point() {
    for text in ["k\tshare\tn\na\t0,5\t45.000\n", "k,share,n\na,\"0,5\",45.000\n"] {
        let work = table(text);
        work.fails(SUM, "--decimal comma");
        work.succeeds(&format!("{SUM} --decimal comma"));
        assert!(work.read("out/mr-out-0").ends_with("45000\n"), "{text}");
    }
}
