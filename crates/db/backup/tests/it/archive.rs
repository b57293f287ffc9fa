//! The catalog of an archive against a model, its segments, and the syntax of times.

use std::io::Read as _;

use backup::archive::{
    Catalog, Coverage, FileReader, FileWriter, Point, PointId, Positions, Segment, Segments,
    Timestamp,
};
use backup::{About, Reader};
use stdx::Prng;

const END_MS: u64 = 120;

/// An archive with branches, new chains, gaps and missing files.
fn draw(prng: &mut Prng) -> (Vec<Point>, Vec<String>) {
    let (mut points, mut names) = (Vec::<Point>::new(), Vec::new());
    for time_ms in (3..END_MS).step_by(3) {
        let back = if prng.chance(1, 6) { prng.index(4) } else { 0 };
        let parent = points.iter().rev().nth(back).filter(|_| !prng.chance(1, 20)).copied();
        let full = parent.filter(|_| prng.chance(1, 4)).map(|it| it.id);
        names.extend(full.map(PointId::full_name));
        points.push(Point {
            id: PointId { time_ms, nonce: prng.next_u64() },
            parent: parent.map(|it| it.id),
            base: full.or_else(|| parent?.base),
            coverage: [Coverage::Exact, Coverage::Step, Coverage::Gap][prng.index(5) / 2],
        });
    }
    names.extend(points.iter().map(Point::to_string));
    for name in &mut names {
        name.push_str(if prng.chance(1, 25) { ".part" } else { "" });
    }
    prng.shuffle(&mut names);
    (points, names)
}

/// The files of a point, from the latest full backup of itself or an ancestor for which all exist.
fn files_of(id: PointId, points: &[Point], names: &[String]) -> Option<Vec<String>> {
    let find = |id| points.iter().find(|it| it.id == id);
    let ancestors = std::iter::successors(find(id), |it| find(it.parent?));
    ancestors.filter_map(|it| it.base).find_map(|base| {
        let (mut files, mut next) = (vec![base.full_name()], id);
        while next != base {
            files.insert(1, find(next)?.to_string());
            next = find(next)?.parent?;
        }
        files.iter().all(|it| names.contains(it)).then_some(files)
    })
}

/// Adds a line of points at these times after `parent`, or after a new full backup.
fn extend(names: &mut Vec<String>, parent: Option<Point>, times_ms: &[u64]) -> Point {
    let mut last = parent;
    for time_ms in times_ms {
        let id = PointId { time_ms: *time_ms, nonce: names.len() as u64 };
        let (parent, base) = (last.map(|it| it.id), last.map(|it| it.base.unwrap_or(it.id)));
        let point = Point { id, parent, base, coverage: Coverage::Exact };
        names.extend([point.to_string()].into_iter().chain(last.is_none().then(|| id.full_name())));
        last = Some(point);
    }
    last.unwrap()
}

#[test]
fn a_clone_is_a_rival_and_a_deposed_archiver_or_a_later_chain_is_not() {
    let mut names = Vec::new();
    let fork = extend(&mut names, None, &[10, 20, 30]);
    extend(&mut names, Some(fork), &[40, 50, 60, 70, 80, 90]);
    extend(&mut names, Some(fork), &[41, 51]);
    extend(&mut names, None, &[200, 210, 220, 230]);
    assert!(Catalog::new(&names).rivals().is_none());
    for (parent, since_ms) in [(Some(fork), 30), (None, 45)] {
        let mut names = names.clone();
        let clone = extend(&mut names, parent, &[45, 55, 65, 75, 95]);
        let catalog = Catalog::new(&names);
        let rivals = catalog.rivals().unwrap();
        assert_eq!((rivals.since_ms, rivals.histories.len()), (since_ms, 3));
        let ends = rivals.histories.values().map(|it| it.last().unwrap().id.time_ms);
        assert_eq!(ends.sum::<u64>(), 90 + 95 + 230);
        assert!(catalog.first_needed(85) <= fork.base.min(clone.base));
    }
}

#[test]
fn an_archive_restores_the_times_whose_files_exist_also_after_retention() {
    let (mut planned, mut removed) = (0, 0);
    for seed in 0..100 {
        let mut prng = Prng::from_seed(seed);
        let (points, names) = draw(&mut prng);
        let catalog = Catalog::new(&names);
        let whole = points.iter().filter(|it| files_of(it.id, &points, &names).is_some());
        let whole: Vec<_> = whole.collect();
        let horizon_ms = prng.below(END_MS);
        let (first, mut kept) = (catalog.first_needed(horizon_ms), names.clone());
        kept.retain(|name| PointId::of_file(name) >= first);
        removed += names.len() - kept.len();
        let pruned = Catalog::new(&kept);
        for time_ms in 0..END_MS {
            let is_covered = whole.iter().any(|point| {
                let parent = whole.iter().find(|it| Some(it.id) == point.parent);
                let since = parent.filter(|_| point.coverage != Coverage::Gap).unwrap_or(point);
                (since.id.time_ms..=point.id.time_ms).contains(&time_ms)
            });
            let plan = catalog.plan(time_ms);
            assert_eq!(plan.is_some(), is_covered, "seed {seed}, {time_ms}");
            assert!(time_ms < horizon_ms || pruned.plan(time_ms) == plan, "seed {seed}, {time_ms}");
            let Some(plan) = plan else { continue };
            let last = PointId::of_file(plan.files.last().unwrap()).unwrap();
            assert_eq!(Some(plan.files), files_of(last, &points, &names), "seed {seed}");
            assert!(last.time_ms <= plan.time_ms && plan.time_ms <= time_ms, "seed {seed}");
            assert!(
                whole.iter().all(|it| it.id.time_ms <= plan.time_ms || it.id.time_ms > time_ms)
            );
            assert!(plan.partial.is_none_or(|it| Point::parse(&it).unwrap().parent == Some(last)));
            planned += 1;
        }
    }
    assert!(planned > 2_000 && removed > 500, "{planned}, {removed}");
}

#[test]
fn a_time_in_an_archive_needs_a_zone_and_a_real_date() {
    for (text, millis) in [
        ("2000-02-29T00:00:00Z", 0),
        ("2000-02-29 00:00:01.5 UTC", 1_500),
        ("2000-02-29T05:30+05:30", 0),
        ("2000-02-28 23:00:00,123999999-01:00", 123),
        ("@951782400.02", 20),
    ] {
        let time = Timestamp(951_782_400_000 + millis);
        assert_eq!(Timestamp::parse(text), Some(time), "{text}");
        assert_eq!(Timestamp::parse(&time.to_string()), Some(time));
    }
    for text in ["@", "@1.0000x", "2000-02-29T00:00:00", "2100-02-29T00:00Z", "2000-01-01T24:00Z"] {
        assert_eq!(Timestamp::parse(text), None, "{text}");
    }
}

#[test]
fn only_a_chain_with_segments_has_a_version_that_earlier_releases_refuse() {
    let segment = Segment { id: PointId { time_ms: 3_600_001, nonce: 0xab }, number: 12 };
    let name = "0000003600001-00000000000000ab.12.segment";
    assert_eq!(segment.to_string(), format!("segments/0000003600000/{name}"));
    assert_eq!([name, &format!("{name}.part")].map(Segment::parse), [Some(segment), None]);
    for (segments, first_line) in [
        (Segments::default(), b"archive 2\n"),
        (Segments { own: Vec::new(), total: 1 }, b"archive 3\n"),
        (Segments { own: vec![segment], total: 0 }, b"archive 3\n"),
    ] {
        let (mut bytes, mut found) = (Vec::new(), [0; 10]);
        let file =
            FileWriter::with_segments(&mut bytes, &About::default(), &Positions::new(), &segments);
        file.unwrap().finish().unwrap();
        Reader::open(&bytes[..]).unwrap().read_exact(&mut found).unwrap();
        assert_eq!(&found, first_line);
        assert_eq!(FileReader::open(&mut &bytes[..]).unwrap().segments, segments);
    }
}
