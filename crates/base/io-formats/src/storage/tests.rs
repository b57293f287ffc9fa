//! Both kinds of storage give the same guarantees.

use std::fs;
use std::io::Read as _;
use std::sync::Arc;

use super::*;

/// One storage of each kind, and a temporary directory.
fn kinds() -> (tempfile::TempDir, Vec<Arc<dyn Storage>>) {
    let dir = tempfile::tempdir().unwrap();
    let output = dir.path().join("out").display().to_string();
    let kinds = vec![
        open(&output).unwrap(),
        #[cfg(feature = "objects")]
        in_memory().unwrap(),
    ];
    (dir, kinds)
}

fn text(storage: &dyn Storage, name: &str) -> Option<String> {
    let mut text = String::new();
    let mut file = storage.open(name).unwrap()?;
    file.read_to_string(&mut text).unwrap();
    Some(text)
}

fn sorted(storage: &dyn Storage, folder: &str) -> Vec<String> {
    let mut names = storage.entries(folder, |_| false).unwrap();
    names.sort();
    names
}

#[test]
fn a_file_is_created_once_and_replaced_at_will() {
    let (_dir, kinds) = kinds();
    for storage in kinds {
        assert_eq!(text(&*storage, "a/one"), None);
        assert_eq!(storage.create("a/one", b"1").unwrap(), Created::New);
        assert_eq!(storage.create("a/one", b"2").unwrap(), Created::Existed);
        assert_eq!(text(&*storage, "a/one").as_deref(), Some("1"));
        storage.replace("a/one", b"3").unwrap();
        assert_eq!(text(&*storage, "a/one").as_deref(), Some("3"));
        storage.remove(&["a/one", "a/none"]).unwrap();
        assert_eq!(text(&*storage, "a/one"), None);
    }
}

#[test]
fn a_folder_has_the_names_in_it_and_is_gone_when_it_is_empty() {
    let (_dir, kinds) = kinds();
    for storage in kinds {
        assert!(sorted(&*storage, "").is_empty(), "nothing is there yet");
        for name in ["a/b/1", "a/b/2", "a/c", "d"] {
            storage.replace(name, b"").unwrap();
        }
        assert_eq!(sorted(&*storage, ""), ["a", "d"]);
        assert_eq!(sorted(&*storage, "a"), ["b", "c"]);
        assert_eq!(storage.entries("", |_| true).unwrap().len(), 1);
        storage.remove_folder("a/b").unwrap();
        storage.remove_folder("a/b").unwrap();
        assert_eq!(sorted(&*storage, "a"), ["c"]);
        storage.remove(&["a/c"]).unwrap();
        storage.remove_folder("a/b").unwrap();
        assert_eq!(sorted(&*storage, ""), ["d"]);
    }
}

#[test]
fn a_delivered_file_gets_its_name_again_and_again() {
    let (dir, kinds) = kinds();
    for storage in kinds {
        storage.create("tries/job", b"").unwrap();
        let draft = storage.draft("tries/x", dir.path());
        fs::write(&draft, "result").unwrap();
        let (progress, cancel) = (Progress::new(), Cancel::new());
        storage.deliver("tries/x", &draft, &progress, &cancel).unwrap();
        let moved = |bytes| Move { from: "tries/x".to_owned(), to: "result-0".to_owned(), bytes };
        storage.place(&[moved(6)]).unwrap();
        storage.place(&[moved(6)]).unwrap();
        storage.remove_folder("tries").unwrap();
        storage.place(&[moved(6)]).unwrap();
        assert_eq!(text(&*storage, "result-0").as_deref(), Some("result"));
        let error = storage.place(&[moved(7)]).unwrap_err();
        assert!(matches!(error, StorageError::Missing { .. }), "{error}");
    }
}

#[test]
fn places_that_are_none_are_refused_with_what_to_do() {
    let error = open("hdfs://host/out").unwrap_err();
    assert!(error.to_string().contains("s3://"), "{error}");
    assert!(open("s3:///out").is_err());
}
