//! `groupby` and `top` give the results of SQL, and do not order numbers as text unnoticed.

use std::collections::BTreeMap;

use stdx::Prng;

use crate::tables::{check, counter, output, refused};
use crate::world::{World, builtin};

#[test]
fn groupby_follows_sql() {
    let world = &mut World::new();
    world.write("d/year=2023/a.csv", "k,x,s\na,0.1,q\na,0.2,p\nb,,r\n,10,NA\n");
    world.write("d/year=2024/a.csv", "x,s,k\n9,z,\n-1.5,y,a\n");
    let input = [world.path("d").display().to_string()];
    let agg = ("agg", "count, count(x),sum(x),mean(x),min(x),max(x),min(s)");
    let expected = "k,count,count(x),sum(x),mean(x),min(x),max(x),min(s)\n\
                    a,3,3,-1.2,-0.39999999999999997,-1.5,0.2,p\nb,1,0,,,,,r\n,2,2,19,9.5,9,10,z\n";
    check(world, &builtin("groupby", &[("by", "k"), agg, ("null", "NA")]), &input, expected);
    let by_year = builtin("groupby", &[("by", "year"), ("output", "jsonl")]);
    check(world, &by_year, &input, "{\"year\":2023,\"count\":4}\n{\"year\":2024,\"count\":2}");
    let empty = [world.write("empty.csv", "x,y\n")];
    check(world, &builtin("groupby", &[("agg", "count,sum(x)")]), &empty, "count,sum(x)\n0,\n");
}

#[test]
fn groupby_and_top_agree_with_a_plain_loop() {
    let mut world = World::new();
    world.split_bytes = 5_000;
    let mut prng = Prng::from_seed(9);
    let rows: Vec<(usize, i64)> = (0..4_000)
        .map(|_| (prng.index(300), i64::try_from(prng.index(2_000)).unwrap() - 1_000))
        .collect();
    let line = |(key, x): &(usize, i64)| format!("k{key},{x}\n");
    let input =
        [world.write("a.csv", format!("k,x\n{}", rows.iter().map(line).collect::<String>()))];
    let mut groups: BTreeMap<usize, Vec<i64>> = BTreeMap::new();
    for (key, x) in &rows {
        groups.entry(*key).or_default().push(*x);
    }
    let group = |(key, all): (&usize, &Vec<i64>)| {
        format!("k{key},{},{}", all.iter().sum::<i64>(), all.iter().min().unwrap())
    };
    let mut expected: Vec<String> = groups.iter().map(group).collect();
    expected.push("k,sum(x),min(x)".to_owned());
    expected.sort();
    let job = builtin("groupby", &[("by", "k"), ("agg", "sum(x),min(x)")]);
    assert_eq!(world.lines(&job, &input), expected);
    for (order, sign) in [("asc", 1), ("desc", -1)] {
        let mut rows = rows.clone();
        rows.sort_by_key(|row| (sign * row.1, line(row)));
        let expected: String = rows.iter().take(25).map(line).collect();
        let job = builtin("top", &[("by", "x"), ("n", "25"), ("order", order)]);
        assert_eq!(world.run(&job, &input)[0], format!("k,x\n{expected}").as_bytes());
    }
}

#[test]
fn groups_beyond_a_mappers_memory_are_merged_later() {
    let mut world = World::new();
    world.split_bytes = 1 << 30;
    let key = |at: usize| format!("{:k>500}", at % 20_000);
    let rows: String = (0..40_000).map(|at| key(at) + ",1.5\n").collect();
    let input = [world.write("a.csv", format!("k,x\n{rows}"))];
    let job = builtin("groupby", &[("by", "k"), ("agg", "sum(x)")]);
    let made = world.try_run(&job, &input).unwrap();
    assert!(made.maps[0].emitted_records > 20_000);
    let lines = world.lines(&job, &input);
    assert_eq!(lines.len(), 20_001);
    assert!(lines[1..].iter().all(|line| line.ends_with(",3")));
}

#[test]
fn aggregates_are_exact_beyond_fixed_point() {
    let world = &mut World::new();
    let big = "k,999999999999999999\n".repeat(400);
    let rows = "1,1e-30\n1.0,\"2.50\"\n1e0,-7\n1,1e40\n1,2.5\n1,-1e40\n";
    let input = [
        world.write("a.csv", format!("k,x\n{rows}")),
        world.write("b.csv", format!("k,x\n{}", big.replace('k', "2"))),
    ];
    let job = builtin("groupby", &[("by", "k"), ("agg", "sum(x),min(x),max(x)")]);
    let expected = [
        "1,-1.999999999999999999999999999999,-1e40,1e40",
        "2,399999999999999999600,999999999999999999,999999999999999999",
        "k,sum(x),min(x),max(x)",
    ];
    for bytes in [2_000, 1 << 20] {
        world.split_bytes = bytes;
        assert_eq!(world.lines(&job, &input), expected);
    }
}

#[test]
fn numbers_are_not_silently_ordered_as_text() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "n,price\n9,9 kr\nNA,1 kr\n12,12 kr\n")];
    let job = builtin("groupby", &[("agg", "max(n)")]);
    refused(world, &job, &input, "`NA` is not a number");
    let job = builtin("groupby", &[("agg", "max(n)"), ("null", "NA")]);
    check(world, &job, &input, "max(n)\n12\n");
    let made = world.try_run(&builtin("top", &[("by", "price")]), &input).unwrap();
    let name = "table:splits in which `price` was compared as text";
    assert_eq!(made.maps[0].counters.value(name), Some(1));
}

#[test]
fn formatted_dates_and_numbers_are_not_ordered_as_text() {
    let mut world = World::new();
    let top = builtin("top", &[("by", "x")]);
    let max = builtin("groupby", &[("agg", "max(x)")]);
    let dates =
        "31.01.2024|1/31/2024 9:30 AM|31-Jan-1999|January 31, 2024|1/31/24|31.01.24|1-Jan-24";
    let numbers = "1,250.50|9,5|-3 \u{20ac}|$9|(40.25)|40-|\u{2212}4|#DIV/0!|+5.5|+20|+3%";
    for value in dates.split('|').chain(numbers.split('|')) {
        let csv = world.write("a.csv", format!("id,x\n1,7\n2,\"{value}\"\n"));
        let json = world.write("a.jsonl", format!("{{\"id\":1,\"x\":\"{value}\"}}\n"));
        let cause = format!("cannot be ordered: it has values like `{value}`");
        // CSV may have thousands separators, a decimal comma and any sign.
        let largest = [
            ("1,250.50", "1250.50"),
            ("9,5", "9.5"),
            ("\u{2212}4", "7"),
            ("+5.5", "7"),
            ("+20", "20"),
        ];
        let largest = largest.iter().find(|(formatted, _)| *formatted == value);
        let inputs = [[json], [csv]];
        if let Some((_, largest)) = largest {
            check(&mut world, &max, &inputs[1], &format!("max(x)\n{largest}\n"));
        }
        for input in &inputs[..if largest.is_some() { 1 } else { 2 }] {
            refused(&world, &top, input, &cause);
            refused(&world, &max, input, &cause);
        }
    }
    let signed = [world.write("a.csv", "id,x\n1,+4712345\n2,-3\n")];
    check(&mut world, &max, &signed, "max(x)\n4712345\n");
    // Among words, such a value is one more word.
    let words = "1,$9\n2,a\n3,b";
    for (rows, last) in [
        ("1,2024/01/31", "2024/01/31"),
        ("1,1.2.3\n2,007", "1.2.3"),
        ("1,1.2.10", "1.2.10"),
        ("1,+4712345\n2,+4798765", "+4798765"),
        (words, "b"),
    ] {
        let input = [world.write("a.csv", format!("id,x\n{rows}\n"))];
        check(&mut world, &max, &input, &format!("max(x)\n{last}\n"));
    }
}

#[test]
fn top_puts_nulls_last_and_orders_text() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "s,n\n,1\nab,2\na,3\nb,4\n")];
    assert_eq!(output(world, &builtin("top", &[("by", "s")]), &input), "s,n\nb,4\nab,2\na,3\n,1\n");
}

#[test]
fn text_after_an_empty_sample_is_reported_when_it_is_ordered() {
    let world = World::new();
    let name = "table:splits in which `v` was compared as text";
    for (last, expected) in [("\"9,5\"", 1), ("9.5", 0)] {
        let input = [world.write("a.csv", format!("k,v\n{}2,{last}\n", "1,\n".repeat(1_500)))];
        for job in [builtin("top", &[("by", "v")]), builtin("groupby", &[("agg", "max(v)")])] {
            assert_eq!(counter(&world, &job, &input, name), expected, "{job:?}");
        }
    }
}

#[test]
fn json_words_like_inf_are_numbers_only_among_numbers() {
    let world = &mut World::new();
    let words = world.write("a.jsonl", "{\"w\":\"inf\"}\n{\"w\":\"Inf\"}\n{\"w\":\"nan\"}\n");
    let numbers = world.write("b.jsonl", "{\"w\":1}\n");
    let job = builtin("groupby", &[("by", "w"), ("output", "csv")]);
    let inputs = [words, numbers];
    check(world, &job, &inputs[..1], "w,count\ninf,1\nInf,1\nnan,1\n");
    check(world, &job, &inputs, "w,count\nInfinity,2\nNaN,1\n1,1\n");
}

#[test]
fn a_row_of_totals_below_a_table_is_refused() {
    let world = World::new();
    let job = builtin("groupby", &[("agg", "sum(x)")]);
    for table in ["k,x\na,1\nTotal,1\n", "j;k;x\r\na;b;1\r\n;\"Grand Total:\";1\r\n;;\r\n\r\n"] {
        let input = [world.write("a.csv", table)];
        refused(&world, &job, &input, "--totals skip");
        assert_eq!(
            world.lines(&job.with_setting(mapreduce_data::settings::TOTALS, "skip"), &input),
            ["1", "sum(x)"]
        );
    }
    for table in ["k,x\nTotal Recall,1\n", "k,x\nTotal,1\na,1\n", "total,x\n"] {
        world.try_run(&job, &[world.write("a.csv", table)]).unwrap();
    }
}

#[test]
fn similar_keys_and_empty_rows_are_reported() {
    let world = World::new();
    let job = builtin("groupby", &[("by", "k,x")]);
    let count = |row: &str, name: &str| {
        let input = [world.write("a.csv", format!("k,x\r\nCaf\u{e9},1\r\n{row}\r\n"))];
        counter(&world, &job, &input, name)
    };
    let similar = "table:splits in which groups of `k` differ only in case, outer spaces, a final \
                   period or Unicode form";
    for row in
        ["CAF\u{c9},1", " Caf\u{e9} ,1", "Caf\u{e9}.,1", "Cafe\u{301},1", "\u{ff23}af\u{e9},1"]
    {
        assert_eq!(count(row, similar), 1, "{row}");
    }
    for row in ["Caf\u{e9},2", "\"Caf\u{e9}\",1", "Cafe,1"] {
        assert_eq!(count(row, similar), 0, "{row}");
    }
    let empty = "table:splits that end in rows of bare delimiters, which count as data";
    assert_eq!([count(",", empty), count(",1", empty)], [1, 0]);
}

#[test]
fn a_quote_after_a_comma_is_text_in_a_tab_separated_file() {
    let world = &mut World::new();
    let rows = "a\tHe said \"hello,\" and left\nb\tplain\nb\tx;\"y\n";
    let input = [world.write("a.tsv", format!("k\ttext\n{}", rows.repeat(100)))];
    for split_bytes in [100, 1 << 20] {
        world.split_bytes = split_bytes;
        let job = builtin("groupby", &[("by", "k")]);
        check(world, &job, &input, "k\tcount\na\t100\nb\t200\n");
    }
}

#[test]
fn an_aggregate_does_not_take_the_name_of_a_key() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "user,count\nann,7\nbob,7\n")];
    let job = |output| builtin("groupby", &[("by", "count"), ("output", output)]);
    check(world, &job("csv"), &input, "count,count_agg\n7,2\n");
    check(world, &job("jsonl"), &input, r#"{"count":7,"count_agg":2}"#);
}
