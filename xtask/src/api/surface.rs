//! Every public path of a workspace with its signature, and the comparison of two such lists.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{
    Attribute, Fields, FnArg, ImplItem, Item, ItemImpl, Signature, TraitItem, Type, Visibility,
};

use crate::modules::{Definition, Workspace, has_attribute, is_hidden, is_test};

/// A signature as tokens, without lifetimes, parameter names, attributes and module prefixes.
type Shape = Vec<String>;

#[derive(Debug, Default)]
pub(super) struct Surface {
    /// A path has several shapes when it is defined under several `cfg`s or in several namespaces.
    shapes: BTreeMap<String, BTreeSet<Shape>>,
    /// The name under which the type or trait at a path is defined.
    names: BTreeMap<String, String>,
    /// The fields or variants of each type that a program can list exhaustively.
    exhaustive: BTreeMap<String, BTreeSet<String>>,
    /// The fields or variants of every type.
    parts: BTreeMap<String, BTreeSet<String>>,
    /// The paths that have `#[doc(hidden)]`.
    hidden: BTreeSet<String>,
}

struct Walk<'w> {
    workspace: &'w Workspace,
    inherent_impls: BTreeMap<Definition, Vec<&'w ItemImpl>>,
    surface: Surface,
}

impl Surface {
    pub(super) fn of(workspace: &Workspace) -> Self {
        let mut walk =
            Walk { workspace, inherent_impls: BTreeMap::new(), surface: Self::default() };
        for (id, module) in workspace.modules.iter().enumerate() {
            for item in &module.items {
                if let Item::Impl(block) = item
                    && let (None, Type::Path(owner)) = (&block.trait_, &*block.self_ty)
                {
                    for owner in workspace.resolve(id, &owner.path) {
                        walk.inherent_impls.entry(owner).or_default().push(block);
                    }
                }
            }
        }
        for (name, root) in &workspace.crates {
            walk.module(name, *root);
        }
        walk.surface
    }

    /// Keeps only the documented items of some crates.
    pub(super) fn documented_in(mut self, crates: &[&str]) -> Self {
        let hidden = std::mem::take(&mut self.hidden);
        let is_kept = |path: &String| {
            let ends = path.match_indices([':', '.']).map(|it| it.0).chain([path.len()]);
            let mut prefixes = ends.map(|end| &path[..end]);
            prefixes.next().is_some_and(|it| crates.contains(&it))
                && !prefixes.any(|it| hidden.contains(it))
        };
        self.shapes.retain(|path, _| is_kept(path));
        self.exhaustive.retain(|path, _| is_kept(path));
        self
    }

    /// The exhaustive types of this surface that have more fields or variants in a newer one.
    pub(super) fn extended_in<'s>(&'s self, newer: &Self) -> Vec<(&'s str, String)> {
        let extended = self.exhaustive.iter().filter_map(|(path, old)| {
            let added = Vec::from_iter(newer.parts.get(path)?.difference(old).map(String::as_str));
            let problem = match (added.is_empty(), newer.exhaustive.contains_key(path)) {
                (true, true) => return None,
                (true, false) => "can no longer be listed exhaustively".to_owned(),
                (false, _) => format!("is exhaustive, and has gained {}", added.join(", ")),
            };
            Some((path.as_str(), problem))
        });
        extended.collect()
    }

    /// The paths of this surface that a newer one lacks or has changed, each with the problem.
    pub(super) fn broken_in<'s>(&'s self, newer: &Self) -> Vec<(&'s str, String)> {
        let renames = self.names.iter();
        let renames = renames.filter_map(|(path, old)| Some((old, newer.names.get(path)?)));
        let renames: BTreeSet<_> = renames.collect();
        let is_same = |old: &Shape, new: &Shape| {
            let is_same = |(old, new)| old == new || renames.contains(&(old, new));
            old.is_empty() || old.len() == new.len() && old.iter().zip(new).all(is_same)
        };
        let mut broken = Vec::new();
        for (path, shapes) in &self.shapes {
            let Some(now) = newer.shapes.get(path) else {
                broken.push((path.as_str(), "is gone".to_owned()));
                continue;
            };
            for old in shapes {
                if !now.iter().any(|new| is_same(old, new)) {
                    let now: Vec<_> = now.iter().map(|new| new.join(" ")).collect();
                    let problem = format!("was `{}`, is `{}`", old.join(" "), now.join("`, `"));
                    broken.push((path.as_str(), problem));
                }
            }
        }
        broken
    }
}

impl Walk<'_> {
    fn add(&mut self, path: String, signature: &impl ToTokens) {
        let mut shape = Shape::new();
        normalize(signature.to_token_stream(), &mut shape);
        self.surface.shapes.entry(path).or_default().insert(shape);
    }

    fn module(&mut self, path: &str, module: usize) {
        let bindings = self.workspace.modules[module].bindings.iter();
        for binding in bindings.filter(|it| is_public(&it.visibility)) {
            let is_glob = binding.name == "*";
            let inner = format!("{path}::{}", binding.name);
            if !is_glob {
                self.add(inner.clone(), &TokenStream::new());
                self.surface.hidden.extend(binding.is_hidden.then(|| inner.clone()));
            }
            for definition in self.workspace.follow(module, binding) {
                match definition {
                    Definition::Module(source) if is_glob => self.module(path, source),
                    Definition::Module(child) => self.module(&inner, child),
                    Definition::Item(module, index) => self.item(&inner, module, index),
                }
            }
        }
    }

    fn item(&mut self, path: &str, module: usize, index: usize) {
        let name = match &self.workspace.modules[module].items[index] {
            Item::Fn(it) => return self.add(path.to_owned(), &function(&it.sig)),
            Item::Const(it) => return self.add(path.to_owned(), &it.ty),
            Item::Static(it) => return self.add(path.to_owned(), &it.ty),
            Item::Type(it) => {
                self.add(path.to_owned(), &it.ty);
                // The name of a target within the workspace replaces this one.
                self.surface.names.insert(path.to_owned(), it.ident.to_string());
                if let Type::Path(target) = &*it.ty {
                    for target in self.workspace.resolve(module, &target.path) {
                        if let Definition::Item(module, index) = target {
                            self.item(path, module, index);
                        }
                    }
                }
                return;
            }
            Item::Struct(it) => {
                self.fields(path, &it.fields, &it.attrs, is_public);
                &it.ident
            }
            Item::Enum(it) => {
                for variant in &it.variants {
                    let path = format!("{path}::{}", variant.ident);
                    self.fields(&path, &variant.fields, &variant.attrs, |_| true);
                    self.add(path, &TokenStream::new());
                }
                let variants = it.variants.iter().map(|it| it.ident.to_string());
                self.parts(path, variants.collect(), &it.attrs, true);
                &it.ident
            }
            Item::Trait(it) => {
                for member in &it.items {
                    if let TraitItem::Fn(it) = member {
                        self.add(format!("{path}::{}", it.sig.ident), &function(&it.sig));
                    }
                }
                &it.ident
            }
            _ => return,
        };
        self.surface.names.insert(path.to_owned(), name.to_string());
        self.members(path, Definition::Item(module, index));
    }

    fn fields(
        &mut self,
        path: &str,
        fields: &Fields,
        attributes: &[Attribute],
        is_shown: fn(&Visibility) -> bool,
    ) {
        let names = fields.members().map(|it| it.to_token_stream().to_string());
        for (name, field) in names.clone().zip(fields).filter(|it| is_shown(&it.1.vis)) {
            self.surface.hidden.extend(is_hidden(&field.attrs).then(|| format!("{path}.{name}")));
            self.add(format!("{path}.{name}"), &field.ty);
        }
        self.parts(path, names.collect(), attributes, fields.iter().all(|it| is_shown(&it.vis)));
    }

    /// Records the fields or variants of a type, or the fields of a variant.
    fn parts(
        &mut self,
        path: &str,
        parts: BTreeSet<String>,
        attributes: &[Attribute],
        are_shown: bool,
    ) {
        self.surface.hidden.extend(is_hidden(attributes).then(|| path.to_owned()));
        if are_shown && !has_attribute(attributes, "non_exhaustive") {
            self.surface.exhaustive.insert(path.to_owned(), parts.clone());
        }
        self.surface.parts.insert(path.to_owned(), parts);
    }

    fn members(&mut self, path: &str, owner: Definition) {
        let blocks = self.inherent_impls.get(&owner).cloned();
        for member in blocks.into_iter().flatten().flat_map(|block| &block.items) {
            match member {
                ImplItem::Fn(it) if is_public(&it.vis) && !is_test(&it.attrs) => {
                    let path = format!("{path}::{}", it.sig.ident);
                    self.surface.hidden.extend(is_hidden(&it.attrs).then(|| path.clone()));
                    self.add(path, &function(&it.sig));
                }
                ImplItem::Const(it) if is_public(&it.vis) => {
                    self.add(format!("{path}::{}", it.ident), &it.ty);
                }
                _ => {}
            }
        }
    }
}

const fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn function(signature: &Signature) -> TokenStream {
    let inputs = signature.inputs.iter().map(|input| match input {
        FnArg::Receiver(it) => &it.ty,
        FnArg::Typed(it) => &it.ty,
    });
    let (asyncness, output) = (&signature.asyncness, &signature.output);
    quote!(#asyncness fn(#(#inputs);*) #output)
}

fn normalize(tokens: TokenStream, shape: &mut Shape) {
    let mut tokens = tokens.into_iter().peekable();
    while let Some(token) = tokens.next() {
        let is_colon = |it: &TokenTree| it.to_string() == ":";
        match token {
            TokenTree::Group(group) => {
                shape.push("(".to_owned());
                normalize(group.stream(), shape);
                shape.push(")".to_owned());
            }
            // A lifetime.
            TokenTree::Punct(it) if it.as_char() == '\'' => drop(tokens.next()),
            // Trailing commas depend on the formatting.
            TokenTree::Punct(it) if it.as_char() == ',' => {}
            // A path keeps its last segment.
            token if is_colon(&token) && tokens.next_if(is_colon).is_some() => drop(shape.pop()),
            token => shape.push(token.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "pub mod a { pub struct Door { pub port: u16 } \
        impl Door { pub fn open(&self, x: &str) -> Door { todo() } } pub enum E { A, B(u8) } }";

    fn broken(files: &[(&str, &str)]) -> Vec<String> {
        let of =
            |files: &[_]| Surface::of(&Workspace::parse(&files.iter().copied().collect()).unwrap());
        let released = of(&[("crates/x/src/lib.rs", RELEASED)]);
        let broken = released.broken_in(&of(files)).into_iter();
        broken.map(|(path, what)| format!("{path} {what}")).collect()
    }

    #[test]
    fn an_item_may_move_to_another_crate_and_be_renamed_behind_an_alias() {
        let facade = "pub mod a { pub type Door = y_z::Listener; pub use y_z::e::*; }";
        let moved = "pub mod e; pub struct Listener { pub port: u16 } \
            impl Listener { pub fn open<'a>(&'a self, y: &'a str) -> crate::Listener { todo() } }";
        let files = [
            ("crates/x/src/lib.rs", facade),
            ("crates/db/y-z/src/lib.rs", moved),
            ("crates/db/y-z/src/e.rs", "pub enum E { A, B(u8), C }"),
        ];
        assert_eq!(broken(&files), [""; 0]);
    }

    #[test]
    fn an_alias_may_be_renamed_but_not_changed() {
        let of =
            |text| Surface::of(&Workspace::parse(&[("crates/x/src/lib.rs", text)].into()).unwrap());
        let released = of("pub type A = u8; pub fn f(a: A) {}");
        let renamed = of("pub type A = B; pub type B = u8; pub fn f(a: B) {}");
        assert_eq!(released.broken_in(&renamed), []);
        let changed = of("pub type A = B; pub type B = i8; pub fn f(a: B) {}");
        assert_eq!(released.broken_in(&changed).len(), 1);
    }

    #[test]
    fn a_documented_exhaustive_type_of_a_crate_for_users_may_not_grow() {
        let of = |more: &str| {
            let (field, variant) = (format!("pub {more}: u8"), more.to_uppercase());
            let text = format!(
                "pub struct Open {{ {field} }} pub struct Private {{ a: u8, {field} }} \
                 pub enum Closed {{ {variant} }} #[non_exhaustive] pub enum Growing {{ {variant} }} \
                 #[doc(hidden)] pub mod internal {{ pub enum Hidden {{ {variant} }} }}"
            );
            let files = [("crates/x/src/lib.rs", &*text), ("crates/y/src/lib.rs", &*text)];
            Surface::of(&Workspace::parse(&files.into()).unwrap())
        };
        let released = of("b").documented_in(&["x"]);
        assert_eq!(released.extended_in(&of("b")), []);
        let paths = Vec::from_iter(released.extended_in(&of("c")).into_iter().map(|it| it.0));
        assert_eq!(paths, ["x::Closed", "x::Open"]);
    }

    #[test]
    fn removed_hidden_and_changed_items_are_reported() {
        let changed = RELEASED.replace("pub port", "port");
        let changed = changed.replace("&str", "u8").replace("A, ", "");
        let expected = [
            "x::a::Door.port is gone",
            "x::a::Door::open was `fn ( & Self ; & str ) - > Door`, is `fn ( & Self ; u8 ) - > Door`",
            "x::a::E::A is gone",
        ];
        assert_eq!(broken(&[("crates/x/src/lib.rs", &changed)]), expected);
    }
}
