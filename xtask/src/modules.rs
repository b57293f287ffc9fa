//! The module tree of the workspace's libraries, parsed from source, with name resolution.
//!
//! Nothing is compiled, so this takes a second. Items that a macro generates are
//! invisible, and `#[cfg(test)]` items are left out.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use quote::ToTokens as _;
use syn::{Attribute, Item, ItemUse, UseTree, Visibility};

/// The longest chain of imports that is followed. Glob imports can form a cycle.
const IMPORT_DEPTH_MAX: usize = 12;

/// What a name refers to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Definition {
    /// An index into [`Workspace::modules`].
    Module(usize),
    /// A module's index, and an index into its items.
    Item(usize, usize),
}

/// A name in a module.
pub(crate) struct Binding {
    /// `*` for a glob import.
    pub(crate) name: String,
    pub(crate) visibility: Visibility,
    target: Target,
}

enum Target {
    Defined(Definition),
    Imported(Vec<String>),
}

pub(crate) struct Module {
    /// From the repository's root. An inline module has its parent's.
    pub(crate) file: String,
    root: usize,
    parent: Option<usize>,
    pub(crate) bindings: Vec<Binding>,
    pub(crate) items: Vec<Item>,
}

#[derive(Default)]
pub(crate) struct Workspace {
    pub(crate) modules: Vec<Module>,
    /// The root module of each library, by its name in paths.
    pub(crate) crates: BTreeMap<String, usize>,
}

impl Workspace {
    /// Parses every `crates/**/NAME/src/lib.rs` among the files, and its modules.
    pub(crate) fn parse(files: &BTreeMap<&str, &str>) -> Result<Self> {
        let mut workspace = Self::default();
        for (&file, text) in files {
            let library = file.strip_suffix("/src/lib.rs");
            let Some(directory) = library.filter(|it| it.starts_with("crates/")) else {
                continue;
            };
            let items = syn::parse_file(text).context(file.to_owned())?.items;
            let root = workspace.add(files, (file, &format!("{directory}/src")), None, items)?;
            let name = directory.rsplit('/').next().unwrap_or(directory);
            workspace.crates.insert(name.replace('-', "_"), root);
        }
        Ok(workspace)
    }

    fn add(
        &mut self,
        files: &BTreeMap<&str, &str>,
        (file, directory): (&str, &str),
        parent: Option<usize>,
        items: Vec<Item>,
    ) -> Result<usize> {
        let id = self.modules.len();
        self.modules.push(Module {
            file: file.to_owned(),
            root: parent.map_or(id, |parent| self.modules[parent].root),
            parent,
            bindings: Vec::new(),
            items: Vec::new(),
        });
        for item in items {
            match item {
                Item::Mod(module) if !is_test(&module.attrs) => {
                    let directory = format!("{directory}/{}", module.ident);
                    let own_file = format!("{directory}.rs");
                    let (file, items) = match (module.content, files.get(own_file.as_str())) {
                        (Some((_, items)), _) => (file, items),
                        (None, Some(text)) => {
                            let parsed = syn::parse_file(text).context(own_file.clone())?;
                            (own_file.as_str(), parsed.items)
                        }
                        (None, None) => continue,
                    };
                    let child = self.add(files, (file, &directory), Some(id), items)?;
                    self.modules[id].bindings.push(Binding {
                        name: module.ident.to_string(),
                        visibility: module.vis,
                        target: Target::Defined(Definition::Module(child)),
                    });
                }
                Item::Use(import) if !is_test(&import.attrs) => {
                    let bindings = &mut self.modules[id].bindings;
                    flatten(&import.tree, Vec::new(), &import, bindings);
                }
                Item::Mod(_) | Item::Use(_) => {}
                item => self.modules[id].define(id, item),
            }
        }
        Ok(id)
    }

    /// What a binding of a module refers to: several definitions if they share a name in different
    /// namespaces, and none if it is generated or from another workspace.
    pub(crate) fn follow(&self, module: usize, binding: &Binding) -> Vec<Definition> {
        self.follow_within(module, binding, IMPORT_DEPTH_MAX)
    }

    /// What a path that is written in a module refers to. Segments after an item are ignored.
    pub(crate) fn resolve(&self, module: usize, path: &syn::Path) -> Vec<Definition> {
        let path = path.segments.iter().map(|it| it.ident.to_string());
        self.resolve_within(module, &path.collect::<Vec<_>>(), IMPORT_DEPTH_MAX)
    }

    fn follow_within(&self, module: usize, binding: &Binding, depth: usize) -> Vec<Definition> {
        match &binding.target {
            Target::Defined(definition) => vec![*definition],
            Target::Imported(_) if depth == 0 => Vec::new(),
            Target::Imported(path) => self.resolve_within(module, path, depth - 1),
        }
    }

    fn resolve_within(&self, module: usize, path: &[String], depth: usize) -> Vec<Definition> {
        let mut found = vec![Definition::Module(module)];
        for (position, name) in path.iter().enumerate() {
            let scope = found.iter().find_map(|definition| match definition {
                Definition::Module(scope) => Some(*scope),
                Definition::Item(..) => None,
            });
            let Some(scope) = scope else { break };
            found = match name.as_str() {
                "self" => vec![Definition::Module(scope)],
                "crate" => vec![Definition::Module(self.modules[scope].root)],
                "super" => Vec::from_iter(self.modules[scope].parent.map(Definition::Module)),
                _ => self.look_up(scope, name, depth),
            };
            if found.is_empty() && position == 0 {
                found.extend(self.crates.get(name).copied().map(Definition::Module));
            }
        }
        found
    }

    fn look_up(&self, module: usize, name: &str, depth: usize) -> Vec<Definition> {
        let bindings = self.modules[module].bindings.iter();
        // `use a::a;` imports from the module or crate `a`, not from itself.
        let depth_for = |binding: &Binding| match &binding.target {
            Target::Imported(path) if path.first() == Some(&binding.name) => depth / 2,
            _ => depth,
        };
        let named = bindings.clone().filter(|binding| binding.name == name);
        let mut found: Vec<_> = named
            .flat_map(|binding| self.follow_within(module, binding, depth_for(binding)))
            .collect();
        for glob in bindings.filter(|binding| binding.name == "*" && depth > 0) {
            for source in self.follow_within(module, glob, depth / 2) {
                if let (Definition::Module(source), true) = (source, found.is_empty()) {
                    found = self.look_up(source, name, depth / 2);
                }
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

impl Module {
    fn define(&mut self, id: usize, item: Item) {
        let named = match &item {
            Item::Const(it) => Some((&it.ident, &it.vis, &it.attrs)),
            Item::Enum(it) => Some((&it.ident, &it.vis, &it.attrs)),
            Item::Fn(it) => Some((&it.sig.ident, &it.vis, &it.attrs)),
            Item::Static(it) => Some((&it.ident, &it.vis, &it.attrs)),
            Item::Struct(it) => Some((&it.ident, &it.vis, &it.attrs)),
            Item::Trait(it) => Some((&it.ident, &it.vis, &it.attrs)),
            Item::Type(it) => Some((&it.ident, &it.vis, &it.attrs)),
            Item::Impl(it) if is_test(&it.attrs) => return,
            _ => None,
        };
        if let Some((name, visibility, attributes)) = named {
            if is_test(attributes) {
                return;
            }
            self.bindings.push(Binding {
                name: name.to_string(),
                visibility: visibility.clone(),
                target: Target::Defined(Definition::Item(id, self.items.len())),
            });
        }
        self.items.push(item);
    }
}

/// Whether an item is compiled for unit tests only.
pub(crate) fn is_test(attributes: &[Attribute]) -> bool {
    has_attribute(attributes, "cfg (test)")
}

/// Whether one of the attributes has these tokens.
pub(crate) fn has_attribute(attributes: &[Attribute], tokens: &str) -> bool {
    attributes.iter().any(|it| it.meta.to_token_stream().to_string() == tokens)
}

fn flatten(tree: &UseTree, mut path: Vec<String>, import: &ItemUse, into: &mut Vec<Binding>) {
    let (last, rename) = match tree {
        UseTree::Path(it) => {
            path.push(it.ident.to_string());
            return flatten(&it.tree, path, import, into);
        }
        UseTree::Group(it) => {
            for tree in &it.items {
                flatten(tree, path.clone(), import, into);
            }
            return;
        }
        UseTree::Name(it) => (it.ident.to_string(), None),
        UseTree::Rename(it) => (it.ident.to_string(), Some(it.rename.to_string())),
        UseTree::Glob(_) => ("self".to_owned(), Some("*".to_owned())),
    };
    if last != "self" {
        path.push(last);
    }
    into.push(Binding {
        name: rename.or_else(|| path.last().cloned()).unwrap_or_default(),
        visibility: import.vis.clone(),
        target: Target::Imported(path),
    });
}
