//! Walks a crate's syntax from its root file, and notes what each module defines, imports and names.

use super::{Files, Mention, Module, Segments};
use proc_macro2::{Ident, Spacing, TokenStream, TokenTree};
use std::collections::BTreeMap;
use syn::visit::{self, Visit};
use syn::{Attribute, FnArg, Item, Meta, Pat, Type, UseTree};

pub(super) fn read(root: &str, files: &Files) -> BTreeMap<Segments, Module> {
    let dir = root.rsplit_once('/').map_or("", |(dir, _)| dir);
    let mut reader = Reader { files, dir, modules: BTreeMap::new(), at: Vec::new(), is_test: false };
    reader.read_file(root);
    reader.modules
}

struct Reader<'a> {
    files: &'a Files,
    /// The directory of the root file.
    dir: &'a str,
    modules: BTreeMap<Segments, Module>,
    /// The module that is being read.
    at: Segments,
    is_test: bool,
}

impl Reader<'_> {
    fn read_file(&mut self, name: &str) {
        if let Some(file) = self.files.get(name) {
            self.module().file = name.to_owned();
            self.visit_file(file);
        }
    }

    fn module(&mut self) -> &mut Module {
        self.modules.entry(self.at.clone()).or_default()
    }

    fn mention(&self, path: &[&Ident]) -> Mention {
        Mention {
            path: path.iter().map(ToString::to_string).collect(),
            line: path.last().map_or(0, |last| last.span().start().line),
            is_test: self.is_test,
            is_import: false,
        }
    }

    fn note(&mut self, path: &[&Ident]) {
        let mention = self.mention(path);
        self.module().mentions.push(mention);
    }

    fn with_attributes(&mut self, attributes: &[Attribute], read: impl FnOnce(&mut Self)) {
        let outside = self.is_test;
        self.is_test |= attributes.iter().any(is_for_tests);
        read(self);
        self.is_test = outside;
    }

    fn read_import(&mut self, prefix: &[&Ident], tree: &UseTree) {
        let (last, name) = match tree {
            UseTree::Path(step) => return self.read_import(&[prefix, &[&step.ident]].concat(), &step.tree),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.read_import(prefix, tree));
            }
            UseTree::Name(leaf) if leaf.ident == "self" => (None, prefix.last().copied()),
            UseTree::Name(leaf) => (Some(&leaf.ident), Some(&leaf.ident)),
            UseTree::Rename(leaf) => (Some(&leaf.ident), Some(&leaf.rename)),
            UseTree::Glob(_) => (None, None),
        };
        let mention = Mention { is_import: true, ..self.mention(&[prefix, last.as_slice()].concat()) };
        let module = self.module();
        match name {
            Some(name) => _ = module.imports.insert(name.to_string(), mention.path.clone()),
            None => module.globs.push(mention.path.clone()),
        }
        module.mentions.push(mention);
    }

    /// A macro's arguments have no grammar, so every run of names joined by `::` counts as a path.
    fn read_tokens(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let [first, after @ ..] = rest {
            rest = after;
            match first {
                TokenTree::Group(group) => self.read_tokens(group.stream()),
                TokenTree::Ident(name) => {
                    let mut path = vec![name];
                    while let [TokenTree::Punct(colon), _, TokenTree::Ident(next), after @ ..] = rest
                        && colon.as_char() == ':'
                        && colon.spacing() == Spacing::Joint
                    {
                        path.push(next);
                        rest = after;
                    }
                    self.note(&path);
                }
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
    }
}

impl Visit<'_> for Reader<'_> {
    fn visit_item(&mut self, item: &Item) {
        let (attributes, name) = match item {
            Item::Const(item) => (&item.attrs, Some(&item.ident)),
            Item::Enum(item) => (&item.attrs, Some(&item.ident)),
            Item::Fn(item) => (&item.attrs, Some(&item.sig.ident)),
            Item::Macro(item) => (&item.attrs, item.ident.as_ref()),
            Item::Static(item) => (&item.attrs, Some(&item.ident)),
            Item::Struct(item) => (&item.attrs, Some(&item.ident)),
            Item::Trait(item) => (&item.attrs, Some(&item.ident)),
            Item::Type(item) => (&item.attrs, Some(&item.ident)),
            Item::Union(item) => (&item.attrs, Some(&item.ident)),
            Item::Impl(item) => (&item.attrs, None),
            Item::Mod(item) => (&item.attrs, None),
            Item::Use(item) => (&item.attrs, None),
            _ => return visit::visit_item(self, item),
        };
        self.module().items.extend(name.map(Ident::to_string));
        self.with_attributes(attributes, |reader| visit::visit_item(reader, item));
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        self.with_attributes(&method.attrs, |reader| visit::visit_impl_item_fn(reader, method));
    }

    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        let file = self.module().file.clone();
        self.at.push(item.ident.to_string());
        self.module().file = file;
        if item.content.is_some() {
            visit::visit_item_mod(self, item);
        } else {
            let stem = format!("{}/{}", self.dir, self.at.join("/"));
            self.read_file(&format!("{stem}.rs"));
            self.read_file(&format!("{stem}/mod.rs"));
        }
        self.at.pop();
    }

    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        // Macros such as `bit_set!` take the definition of a type as their argument.
        let tokens: Vec<TokenTree> = item.mac.tokens.clone().into_iter().collect();
        for pair in tokens.windows(2) {
            if let [TokenTree::Ident(keyword), TokenTree::Ident(name)] = pair
                && (keyword == "struct" || keyword == "enum")
            {
                self.module().items.insert(name.to_string());
            }
        }
        visit::visit_item_macro(self, item);
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if item.leading_colon.is_none() {
            self.read_import(&[], &item.tree);
        }
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        if let Type::Path(subject) = &*item.self_ty
            && item.trait_.is_none()
        {
            let mention = self.mention(&names(&subject.path));
            self.module().impls.push(mention);
        }
        visit::visit_item_impl(self, item);
    }

    fn visit_signature(&mut self, signature: &syn::Signature) {
        if signature.inputs.iter().any(|input| matches!(input, FnArg::Typed(input) if is_tuple(&input.pat))) {
            let mention = self.mention(&[&signature.ident]);
            self.module().tuple_functions.push(mention);
        }
        visit::visit_signature(self, signature);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() {
            self.note(&names(path));
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.read_tokens(call.tokens.clone());
    }

    // Neither `#[inline]` nor `pub(in ..)` uses what it names.
    fn visit_attribute(&mut self, _: &Attribute) {}
    fn visit_visibility(&mut self, _: &syn::Visibility) {}
}

fn names(path: &syn::Path) -> Vec<&Ident> {
    path.segments.iter().map(|segment| &segment.ident).collect()
}

fn is_for_tests(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else { return false };
    let condition = list.tokens.to_string().replace(' ', "");
    list.path.is_ident("cfg") && (condition == "test" || condition.starts_with("all(test,"))
}

fn is_tuple(pattern: &Pat) -> bool {
    match pattern {
        Pat::Tuple(tuple) => !tuple.elems.is_empty(),
        Pat::Reference(reference) => is_tuple(&reference.pat),
        Pat::Ident(binding) => binding.subpat.as_ref().is_some_and(|(_, inner)| is_tuple(inner)),
        _ => false,
    }
}
