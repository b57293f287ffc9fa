//! No type has so many methods that it must have several jobs.

use std::collections::BTreeMap;

use syn::{ImplItem, Item, Type};

use crate::modules::Workspace;
use crate::tidy::Report;

/// The limit on the functions in a type's inherent `impl` blocks.
const METHODS_MAX: usize = 50;

/// Types with more released methods, which must stay, and their counts. Do not raise these.
const LARGE: &[(&str, &str, usize)] = &[("raft", "Raft", 67), ("shard-core", "Configuration", 59)];

pub(crate) fn check(workspace: &Workspace, report: &mut Report) {
    let mut types = BTreeMap::new();
    for (id, module) in workspace.modules.iter().enumerate() {
        for item in &module.items {
            if let Item::Impl(block) = item
                && block.trait_.is_none()
                && let Type::Path(target) = &*block.self_ty
                && let Some(name) = target.path.segments.last()
                && let Some(definition) = workspace.resolve(id, &target.path).pop()
            {
                let (.., count) = types.entry(definition).or_insert((&module.file, &name.ident, 0));
                *count += block.items.iter().filter(|it| matches!(it, ImplItem::Fn(_))).count();
            }
        }
    }
    for (file, name, count) in types.into_values() {
        let own = LARGE.iter().find(|it| name == it.1 && file.contains(&format!("/{}/src/", it.0)));
        let limit = own.map_or(METHODS_MAX, |it| it.2);
        if count > limit {
            let text = format!("`{name}` has {count} methods; the limit is {limit}: split it");
            report.add(file, 0, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings_beside_a_full_type(other_file: &str) -> Vec<String> {
        let root = format!("mod b; struct A; impl A {{ {} }}", "fn f() {}".repeat(METHODS_MAX));
        let files = [("crates/a/src/lib.rs", &*root), ("crates/a/src/b.rs", other_file)];
        let mut report = Report::default();
        check(&Workspace::parse(&files.into()).unwrap(), &mut report);
        report.lines()
    }

    #[test]
    fn methods_add_up_across_files_but_not_across_namesakes_or_traits() {
        assert_eq!(
            findings_beside_a_full_type("use crate::A; impl A { fn g() {} }"),
            ["crates/a/src/lib.rs:0: `A` has 51 methods; the limit is 50: split it"]
        );
        assert_eq!(findings_beside_a_full_type("struct A; impl A { fn g() {} }"), [""; 0]);
        assert_eq!(findings_beside_a_full_type("impl T for crate::A { fn g() {} }"), [""; 0]);
    }
}
