//! Written dump files.

use rdb::{Element, Event, FileWriter, Shape, read_file};

#[test]
fn field_deadlines_are_read_back_in_both_dialects() {
    let fields = [Some(9_000), None, Some(5_000)].map(|it| Element::Field(b"f", b"v", it));
    for is_for_valkey in [false, true] {
        let (mut file, mut shape) = (Vec::new(), Shape::default());
        let mut writer = FileWriter::new(&mut file, is_for_valkey, rdb::ListpackLayout::Old);
        assert!(!writer.key(0, b"empty", None, Shape::default()));
        fields.into_iter().for_each(|it| shape.push(it));
        assert!(writer.key(3, b"hash", Some(7), shape));
        fields.into_iter().for_each(|it| writer.push(it).unwrap());
        writer.finish().unwrap();
        let mut expected = vec![Event::Key { database: 3, name: b"hash", expires_ms: Some(7) }];
        expected.extend(fields.map(Event::Element));
        expected.push(Event::End(Ok(())));
        read_file(&mut &file[..], 100, &mut |event| event == expected.remove(0)).unwrap();
        assert!(expected.is_empty());
    }
}
