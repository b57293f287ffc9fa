//! The shop's own categories.
//!
//! Items refer to a category by id, so renaming or removing one changes a single record. The first
//! three ids are the [`Category`] values of the classic service. The items of a removed category
//! appear under [`CategoryId::OTHERS`], which can be renamed but not removed.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::goods::Category;
use crate::limits::{CATEGORIES_MAX, LABEL_CHARS_MAX};
use crate::{Refusal, text};

/// Identifies a category. Ids are never reused.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct CategoryId(u32);

impl CategoryId {
    /// The category of items that have no other.
    pub const OTHERS: Self = Self(2);

    /// The category under which the classic service lists items of this one.
    #[must_use]
    pub const fn classic(self) -> Category {
        match self.0 {
            0 => Category::Electronics,
            1 => Category::Fashion,
            _ => Category::Others,
        }
    }
}

impl From<Category> for CategoryId {
    fn from(category: Category) -> Self {
        match category {
            Category::Electronics => Self(0),
            Category::Fashion => Self(1),
            Category::Others => Self::OTHERS,
        }
    }
}

impl fmt::Display for CategoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for CategoryId {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        text.parse().map(Self).map_err(|_| Refusal::damaged_form())
    }
}

/// The categories, in display order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Categories {
    /// Names are unique, ignoring case. [`CategoryId::OTHERS`] is always present.
    list: Vec<(CategoryId, Box<str>)>,
    next: u32,
}

impl Default for Categories {
    fn default() -> Self {
        let list = Category::ALL.map(|it| (it.into(), it.name().into()));
        Self { list: list.into(), next: CategoryId::OTHERS.0 + 1 }
    }
}

impl Categories {
    /// Iterates over the ids and names.
    pub fn iter(&self) -> impl Iterator<Item = (CategoryId, &str)> {
        self.list.iter().map(|(id, name)| (*id, &**name))
    }

    /// Finds a category by name, ignoring case.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<CategoryId> {
        let found = self.iter().find(|(_, it)| text::is_same(it, name));
        let found = found
            .or_else(|| self.iter().find(|(_, it)| text::name_key(it) == text::name_key(name)));
        found.map(|(id, _)| id)
    }

    /// Returns `id`, or [`CategoryId::OTHERS`] if that category was removed.
    #[must_use]
    pub fn resolve(&self, id: CategoryId) -> CategoryId {
        self.position(id).map_or(CategoryId::OTHERS, |_| id)
    }

    /// Returns the name under which the items of a category appear.
    #[must_use]
    pub fn name(&self, id: CategoryId) -> &str {
        let at = self.position(self.resolve(id));
        at.map_or(Category::Others.name(), |at| &self.list[at].1)
    }

    /// Adds a category before Others, unless one has this name. Returns its id.
    ///
    /// # Errors
    ///
    /// When the name is invalid or there are too many categories.
    pub fn add(&mut self, name: &str) -> Result<CategoryId, Refusal> {
        let name = text::required(name, "the category's name", LABEL_CHARS_MAX)?;
        if let Some(id) = self.named(&name) {
            return Ok(id);
        }
        if self.list.len() >= CATEGORIES_MAX {
            let why = format!("a shop has at most {CATEGORIES_MAX} categories");
            return Err(Refusal::Limit(why.into()));
        }
        let id = CategoryId(self.next);
        self.next += 1;
        let at = self.position(CategoryId::OTHERS);
        self.list.insert(at.unwrap_or(self.list.len()), (id, name));
        Ok(id)
    }

    /// Renames a category that a form showed as `shown`.
    ///
    /// # Errors
    ///
    /// When it was removed or renamed in the meantime, or the name is invalid or taken.
    pub fn rename(&mut self, id: CategoryId, shown: &str, name: &str) -> Result<(), Refusal> {
        let at = self.existing(id)?;
        let what = "the category's name";
        let name = text::required(name, what, LABEL_CHARS_MAX)?;
        let name = text::merge(what, &shown.into(), &name, &self.list[at].1)?;
        if self.named(&name).is_some_and(|other| other != id) {
            let why = format!("there is already a category {name:?}");
            return Err(Refusal::Exists(why.into()));
        }
        self.list[at].1 = name;
        Ok(())
    }

    /// Moves a category directly before another one. Repeating it changes nothing.
    ///
    /// # Errors
    ///
    /// When either was removed.
    pub fn move_before(&mut self, id: CategoryId, other: CategoryId) -> Result<(), Refusal> {
        let (source, target) = (self.existing(id)?, self.existing(other)?);
        let moved = self.list.remove(source);
        self.list.insert(target - usize::from(source < target), moved);
        Ok(())
    }

    /// Removes a category, if it still exists.
    ///
    /// # Errors
    ///
    /// For [`CategoryId::OTHERS`].
    pub fn remove(&mut self, id: CategoryId) -> Result<(), Refusal> {
        if id == CategoryId::OTHERS {
            let why = "this category holds the items that have no other: it can only be renamed";
            return Err(Refusal::State(why.into()));
        }
        self.list.retain(|(other, _)| *other != id);
        Ok(())
    }

    fn position(&self, id: CategoryId) -> Option<usize> {
        self.list.iter().position(|(other, _)| *other == id)
    }

    /// Returns the position of a category that a form names.
    pub(crate) fn existing(&self, id: CategoryId) -> Result<usize, Refusal> {
        let removed = || Refusal::State("this category has been removed".into());
        self.position(id).ok_or_else(removed)
    }
}
