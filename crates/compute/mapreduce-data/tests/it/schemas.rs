//! A column has one type, whatever the order of the rows and the format of each file.

use std::fmt::Write as _;

use mapreduce_data::{FunctionSpec, find_inputs, settings};
use stdx::Prng;

use crate::tables::{check, output, refused};
use crate::world::{World, builtin};

pub(crate) fn typed(name: &str, args: &[(&str, &str)], schema: &str) -> FunctionSpec {
    builtin(name, args).with_setting(settings::SCHEMA, schema)
}

#[test]
fn a_directory_with_a_transaction_log_is_refused_by_name() {
    for (log, name) in [
        ("_delta_log/00000000000000000000.json", "Delta Lake"),
        ("metadata/v1.metadata.json", "Iceberg"),
        ("metadata/00003-9c12d441-03fe-4693-9a96-a0705ddf69c1.gz.metadata.json", "Iceberg"),
        (".hoodie/hoodie.properties", "Hudi"),
    ] {
        let world = World::new();
        let files = ["a", "b"].map(|it| world.write(&format!("lake/t/data/y=1/{it}.parquet"), ""));
        let at = |path: &str| vec![world.path(path).display().to_string()];
        world.write("lake/t/metadata/README", "");
        world.write("lake/t/metadata/logo.png.metadata.json", "{}");
        find_inputs(&at("lake")).unwrap();
        world.write(&format!("lake/t/{log}"), "{}");
        let pattern = at("lake/t/*/*/a.parquet");
        for inputs in [at("lake"), at("lake/t"), at("lake/t/data/y=1"), pattern, files.to_vec()] {
            let error = find_inputs(&inputs).unwrap_err().to_string();
            assert!(error.contains(name), "{inputs:?}: {error}");
        }
        find_inputs(&files[..1]).unwrap();
    }
}

#[test]
fn points_between_semicolons_separate_thousands_or_are_refused() {
    let world = &mut World::new();
    let job = builtin("groupby", &[("agg", "sum(n)")]);
    for (table, sum) in [
        ("item;n\na;45.000\nb;1.200\nc;800\n", Some("47000")),
        ("item;n\na;45.000\nb;1.200\n", None),
        ("item;n\na;45.000\nb;0.5\nc;800\n", Some("845.5")),
        ("item\tn\na\t45.000\nb\t800\n", None),
        ("item\tn\na\t45.000\nb\t1.200\n", None),
        ("item\tn\na\t45.000\nb\t1.234\n", Some("46.234")),
        ("item,n\na,45.000\nb,1.200\n", Some("46.2")),
    ] {
        let input = [world.write("a.csv", table)];
        match sum {
            Some(sum) => check(world, &job, &input, &format!("sum(n)\n{sum}\n")),
            None => refused(world, &job, &input, "--decimal point"),
        }
    }
}

#[test]
fn codes_that_look_like_numbers_are_kept_in_any_order() {
    let world = World::new();
    let (numbers, codes) = ("1000,1\n".repeat(1_100), "1E3,5\n12E4,1\nAB12,1\n");
    let job = builtin("groupby", &[("by", "code"), ("agg", "sum(n)")]);
    let other = world.write("b.csv", "code,m\n1000,0\n");
    for rows in [format!("{numbers}{codes}"), format!("{codes}{numbers}")] {
        let inputs = [world.write("a.csv", format!("code,n\n{rows}")), other.clone()];
        let expected = ["1000,1100", "12E4,1", "1E3,5", "AB12,1", "code,sum(n)"];
        assert_eq!(world.lines(&job, &inputs[..1]), expected);
        assert_eq!(world.lines(&builtin("join", &[]), &inputs).len(), 1 + 1_100);
    }
}

#[test]
fn a_code_keeps_its_spelling_in_a_column_that_is_no_key() {
    let world = &mut World::new();
    let (numbers, code) = ("1000,1,0.5\n".repeat(1_100), "12E4,5,1E3\n");
    for rows in [format!("{numbers}{code}"), format!("{code}{numbers}")] {
        let input = [world.write("a.csv", format!("code,n,x\n{rows}"))];
        for by in ["n", "code"] {
            let top = builtin("top", &[("by", by), ("n", "1"), ("output", "jsonl")]);
            assert_eq!(world.lines(&top, &input), [r#"{"code":"12E4","n":5,"x":1E3}"#]);
        }
        let inputs = [input[0].clone(), world.write("b.csv", "n,name\n5,five\n")];
        let join = builtin("join", &[("key", "n"), ("output", "jsonl")]);
        assert_eq!(world.lines(&join, &inputs), [r#"{"n":5,"code":"12E4","x":1E3,"name":"five"}"#]);
    }
}

#[test]
fn late_codes_in_a_large_table_are_refused_only_if_they_were_respelled() {
    let mut world = World::new();
    world.split_bytes = 300_000;
    let rows = format!("1000,{}\n", "x".repeat(200)).repeat(3_000);
    let table = |middle: &str| format!("code,note\n{rows}{middle},x\n{rows}AB12,x\n");
    let inputs = [world.write("a.csv", table("1E3")), world.write("b.csv", "code,m\n7,0\n")];
    let by = [("by", "code")];
    refused(&world, &builtin("groupby", &by), &inputs[..1], "pass --schema 'code:text'");
    refused(&world, &builtin("join", &[]), &inputs, "pass --schema 'code:text'");
    let found = world.lines(&typed("groupby", &by, "code:text"), &inputs[..1]);
    assert_eq!(found, ["1000,6000", "1E3,1", "AB12,1", "code,count"]);
    world.write("a.csv", table("007"));
    let found = world.lines(&builtin("groupby", &by), &inputs[..1]);
    assert_eq!(found, ["007,1", "1000,6000", "AB12,1", "code,count"]);
}

#[test]
fn versions_stay_apart_in_quotes_or_as_text() {
    let world = &mut World::new();
    let rows = "python,downloads\n\"3.1\",1\n\"3.10\",20\n\"3.9\",300\n";
    let args = [("by", "python"), ("agg", "sum(downloads)")];
    let expected = "python,sum(downloads)\n3.1,1\n3.10,20\n3.9,300\n";
    let [quoted, bare] = [("a.csv", rows.to_owned()), ("b.csv", rows.replace('"', ""))]
        .map(|(name, rows)| [world.write(name, rows)]);
    check(world, &builtin("groupby", &args), &quoted, expected);
    check(world, &typed("groupby", &args, "python:text"), &bare, expected);
    refused(world, &builtin("groupby", &args), &bare, "--schema 'python:text'");
}

#[test]
fn declared_types_decide_keys_order_and_output() {
    let world = &mut World::new();
    let inputs = [
        world.write("a.csv", "id,at,ok\n007,2024-01-01T00:30+01:00,True\n7,2024-01-01,no,\n"),
        world.write("b.jsonl", "{\"id\":7.0,\"at\":\"2023-12-31 23:45:00Z\",\"ok\":1}\n"),
    ];
    let args = [("by", "id,ok"), ("agg", "count,min(at)"), ("output", "jsonl")];
    let expected = r#"{"id":7,"ok":true,"count":2,"min(at)":"2023-12-31 23:30:00.000 +00:00"}
{"id":7,"ok":false,"count":1,"min(at)":"2024-01-01 00:00:00.000 +00:00"}"#;
    check(world, &typed("groupby", &args, "id:int,at:timestamptz(3),ok:bool"), &inputs, expected);
    for (schema, cause) in [
        ("at:date", "at byte 9: at: `2024-01-01T00:30+01:00` is not of the column's type, date"),
        ("when:date", "--schema: there is no column `when`"),
        ("at:moment", "unknown type `moment`"),
    ] {
        refused(world, &typed("groupby", &args, schema), &inputs, cause);
        refused(world, &typed("top", &[("by", "ok")], schema), &inputs, &cause[11..]);
    }
    refused(world, &typed("wordcount", &[], "a:text"), &inputs, "are for tables");
}

#[test]
fn zero_padded_keys_join_with_numbers_and_keep_their_zeros() {
    let world = &mut World::new();
    let months = world.write("months.csv", "month,name\n1,January\n2,February\n10,October\n");
    for month in ["01", "02", "10"] {
        world.write(&format!("sales/month={month}/0.csv"), "n\n5\n");
    }
    let flat = world.write("sales.csv", "month,n\n01,5\n02,5\n10,5\n");
    let job = builtin("join", &[("key", "month")]);
    for sales in [world.path("sales").display().to_string(), flat] {
        let expected = "month,n,name\n01,5,January\n02,5,February\n10,5,October\n";
        check(world, &job, &[sales.clone(), months.clone()], expected);
        assert_eq!(world.lines(&job, &[months.clone(), sales]).len(), 4);
    }
}

#[test]
fn a_null_marker_is_written_as_an_empty_field() {
    let world = &mut World::new();
    let planes = world.write("planes.csv", "tail,speed\nN1,NA\nN2,432\n");
    let inputs = [planes, world.write("owners.csv", "tail,owner\nN1,Ann\nN2,\"NA\"\n")];
    let job = builtin("join", &[("key", "tail"), ("null", "NA")]);
    check(world, &job, &inputs, "tail,speed,owner\nN1,,Ann\nN2,432,\n");
    let top = builtin("top", &[("by", "speed"), ("null", "NA")]);
    check(world, &top, &inputs[..1], "tail,speed\nN2,432\nN1,\n");
}

#[test]
fn a_key_may_have_more_rows_than_fit_in_memory() {
    let mut world = World::new();
    world.split_bytes = 8 << 20;
    // More than the 64 MiB that one key of the first input once had to fit in.
    let note = "x".repeat(100_000);
    let mut visits = "country,id,note\n".to_owned();
    for id in 0..780 {
        writeln!(visits, "{},{id},{note}", if id < 690 { "NO" } else { "SE" }).unwrap();
    }
    let visits = world.write("visits.csv", visits);
    let countries = world.write("countries.csv", "country,name\nNO,Norway\nDK,Denmark\n");
    for (inputs, how, rows) in
        [([visits.clone(), countries.clone()], "full", 781), ([countries, visits], "inner", 690)]
    {
        let made = world.try_run(&builtin("join", &[("how", how)]), &inputs).unwrap();
        assert_eq!(made.reduces.iter().map(|it| it.records).sum::<u64>(), 1 + rows, "{how}");
        let bytes: u64 = made.reduces.iter().map(|it| it.bytes).sum();
        assert_eq!(bytes / 100_000, rows - u64::from(how == "full"));
    }
}

#[test]
fn a_key_may_be_frequent_in_both_inputs() {
    let mut world = World::new();
    world.split_bytes = 64 << 20;
    let table = |tag: &str| {
        let rows = (0..3).map(|id| format!("k,{tag}{id},{}\n", "x".repeat(4_200_000)));
        format!("key,{tag},note\n{}", rows.collect::<String>())
    };
    let inputs = ["a", "b"].map(|tag| world.write(&format!("{tag}.csv"), table(tag)));
    let lines = world.lines(&builtin("join", &[("key", "key")]), &inputs);
    let ids = |line: &String| line.split(',').filter(|it| it.len() == 2).collect::<String>();
    let found: Vec<String> = lines[..lines.len() - 1].iter().map(ids).collect();
    assert_eq!(found.join(" "), "a0b0 a0b1 a0b2 a1b0 a1b1 a1b2 a2b0 a2b1 a2b2");
}

#[test]
fn distinct_keeps_a_common_header_first() {
    let world = &mut World::new();
    let job = builtin("distinct", &[]);
    let inputs = [world.write("a.csv", "n,s\n1,a\n1,a\n"), world.write("b.csv", "n,s\n1,a\n")];
    assert_eq!(output(world, &job, &inputs), "n,s\n1,a\n");
    world.write("b.csv", "s,n\na,1\n");
    assert_eq!(world.lines(&job, &inputs), ["1,a", "a,1", "n,s", "s,n"]);
    let headerless = [world.write("c.csv", "a,b\nc,d\na,b\n")];
    assert_eq!(world.lines(&job, &headerless), ["a,b", "c,d"]);
}

#[test]
fn sort_keeps_the_header_first() {
    let world = &mut World::new();
    let months = world.write("a.csv", "month,name\n2,February\n10,October\n");
    let inputs = [months, world.write("b.csv", "sep=,\nmonth,name\n1,January\n")];
    let sort = builtin("sort", &[]);
    assert_eq!(output(world, &sort, &inputs), "month,name\n1,January\n10,October\n2,February\n");
    let by_month = builtin("sort", &[("by", "month")]);
    let expected = "month,name\n1,January\n2,February\n10,October\n";
    assert_eq!(output(world, &by_month, &inputs), expected);
    world.write("b.csv", "name,month\nJanuary,1\n");
    assert_eq!(output(world, &by_month, &inputs), expected);
    refused(world, &sort, &inputs, "different headers");
    let list = [world.write("list.csv", "pear\napple\n")];
    assert_eq!(output(world, &sort, &list), "apple\npear\n");
}

#[test]
fn sort_by_columns_is_a_stable_sort_over_all_files() {
    let mut world = World::new();
    world.split_bytes = 9_000;
    let mut prng = Prng::from_seed(3);
    let row = |id| (prng.chance(9, 10).then(|| prng.index(120)), prng.index(12), id);
    let mut rows: Vec<(Option<usize>, usize, usize)> = (0..4_000).map(row).collect();
    let csv = |rows: &[(Option<usize>, usize, usize)]| {
        let mut text = "n,word,id\n".to_owned();
        for (n, word, id) in rows {
            let n = n.map(|n| n.to_string()).unwrap_or_default();
            writeln!(text, "{n},w{word},{id}").unwrap();
        }
        text
    };
    let input = [world.write("a.csv", csv(&rows))];
    let parts = world.run(&builtin("sort", &[("by", "n,word"), ("order", "desc,asc")]), &input);
    rows.sort_by_key(|(n, word, _)| (core::cmp::Reverse(*n), word.to_string()));
    assert!(parts.concat() == csv(&rows).as_bytes());
    assert!(parts.iter().all(|part| part.len() > 8_000), "the ranges are balanced");
}

#[test]
fn titles_and_formatted_numbers_are_read_as_k_means_reads_them() {
    let world = &mut World::new();
    let job = builtin("groupby", &[("agg", "count,sum(n),max(n)"), ("output", "csv")]);
    for text in [
        "Sales, 2024\n\ntown;n\nOslo;1.200,5\nRome;9\nBern;-0,25\n",
        "town\tn\nOslo\t1 200,5\nRome\t9\nBern\t\u{2212}0,25\n",
        "town,n\nOslo,1 200.5\nRome,9\nBern,-0.25\n",
        "Sales,\ntown,n\nOslo,\"1,200.5\"\nRome,+9\nBern,-0.25\n",
    ] {
        let input = [world.write("a.csv", text)];
        check(world, &job, &input, "count,sum(n),max(n)\n3,1209.25,1200.5\n");
    }
    let input = [world.write("a.csv", "id;x;n\n1,2;9,5;1.200\n1,20;10,5;30\n")];
    check(world, &job, &input, "count,sum(n),max(n)\n2,1230,1200\n");
    let top = builtin("top", &[("by", "x"), ("n", "1")]);
    check(world, &top, &input, "id;x;n\n1,20;10,5;30\n");
    let plain = builtin("convert", &[("output", "tsv")]);
    check(world, &plain, &input, "id\tx\tn\n1,2\t9,5\t1200\n1,20\t10,5\t30\n");
    check(world, &builtin("groupby", &[("by", "id")]), &input, "id;count\n1,2;1\n1,20;1\n");
    let open = [world.write("a.tsv", "id\tn\n1\t1,200\n")];
    refused(world, &job, &open, "cannot be ordered");
    for (mark, n) in [("comma", "1.2"), ("point", "1200")] {
        let expected = format!("count,sum(n),max(n)\n1,{n},{}\n", n.replace("1.2", "1.200"));
        check(world, &job.with_setting(settings::DECIMAL, mark), &open, &expected);
    }
}
