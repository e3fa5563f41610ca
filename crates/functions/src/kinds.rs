//! The registry of divisible functions.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{DivisibleKind, Uts};

/// Divisible functions by name.
#[derive(Clone, Default)]
pub struct Kinds(BTreeMap<String, Arc<dyn DivisibleKind>>);

impl Kinds {
    /// Creates an empty registry.
    pub fn empty() -> Self {
        Self::default()
    }
    /// Creates a registry with the functions that come with filch.
    ///
    /// - `uts TREE`: counts an unbalanced tree ([`Uts`]): `T1 T3 T1L T3L T1XL`, `geo:B0,DEPTH,SEED`
    ///   or `bin:B0,Q,M,SEED`.
    pub fn builtin() -> Self {
        let mut kinds = Self::empty();
        kinds.register(Uts);
        kinds
    }
    /// Adds a function, replacing any other of the same name.
    pub fn register(&mut self, kind: impl DivisibleKind + 'static) -> &mut Self {
        self.0.insert(kind.name().to_owned(), Arc::new(kind));
        self
    }
    /// Removes a function. Returns whether there was one of this name.
    pub fn remove(&mut self, name: &str) -> bool {
        self.0.remove(name).is_some()
    }
    /// Keeps only the functions of these names.
    pub fn only(mut self, names: &[String]) -> Self {
        self.0.retain(|name, _| names.contains(name));
        self
    }
    /// Returns the function of this name.
    pub fn get(&self, name: &str) -> Option<&Arc<dyn DivisibleKind>> {
        self.0.get(name)
    }
    /// Returns the names in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}
