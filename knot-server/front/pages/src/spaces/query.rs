//! The filters, the order and the page of the list of spaces, as they appear in its address.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

use crate::rows::Scope;

/// The number of spaces on a page.
pub(crate) const PAGE_LEN: usize = 50;

/// The query of the list of spaces. An empty string does not filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SpaceQuery {
    /// Whose spaces to show.
    pub show: Scope,
    /// Words that must each occur in the name, the owner or the template.
    pub q: String,
    /// The word for a state.
    pub status: String,
    /// The name of a template.
    pub template: String,
    /// The name of a home.
    pub server: String,
    /// Whether to show only spaces with an update.
    pub outdated: bool,
    /// The column to sort by.
    pub sort: Column,
    /// Whether to reverse the column's usual order.
    pub reverse: bool,
    /// The number of the page, from 1.
    pub page: usize,
}

/// A column to sort by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Column {
    /// The space's name.
    Name,
    /// The word for its state.
    Status,
    /// The name of its owner.
    Owner,
    /// The name of its home.
    Server,
    /// Its last use; usually the latest first.
    #[default]
    Used,
}

impl SpaceQuery {
    /// Returns the number of spaces on earlier pages.
    pub(crate) fn skipped(&self) -> usize {
        self.page.saturating_sub(1).saturating_mul(PAGE_LEN)
    }

    pub(crate) fn is_descending(&self) -> bool {
        (self.sort == Column::Used) != self.reverse
    }

    /// Returns the `aria-sort` of a column.
    pub(super) fn order_of(&self, column: Column) -> Option<&'static str> {
        let order = if self.is_descending() { "descending" } else { "ascending" };
        (column == self.sort).then_some(order)
    }

    /// Returns the link in a column's heading. A second click reverses the order.
    pub(super) fn sorted_by(&self, sort: Column) -> String {
        Self { sort, ..self.clone() }.link("reverse", sort == self.sort && !self.reverse)
    }

    /// Returns the address for [`Self::with`].
    pub(super) fn link(&self, name: &str, value: impl Serialize) -> String {
        let query = Serializer::new(String::new()).extend_pairs(self.with(name, value)).finish();
        if query.is_empty() { "/".to_owned() } else { format!("/?{query}") }
    }

    /// Returns the parameters of the first page with one of them changed, without defaults.
    pub(super) fn with(&self, name: &str, value: impl Serialize) -> Vec<(String, String)> {
        let Value::Object(mut all) = json!(self) else { return Vec::new() };
        let defaults = json!(Self { page: 1, ..Self::default() });
        all.remove("page");
        all.insert(name.to_owned(), json!(value));
        all.retain(|name, value| defaults.get(name) != Some(value));
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        all.into_iter().map(|(name, value)| (name, text(value))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_keeps_the_other_filters_and_returns_to_the_first_page() {
        let query = SpaceQuery { q: "a&b".to_owned(), page: 3, ..SpaceQuery::default() };
        assert_eq!(query.sorted_by(Column::Name), "/?q=a%26b&sort=name");
        assert_eq!(query.sorted_by(Column::Used), "/?q=a%26b&reverse=true");
        assert_eq!(query.link("q", ""), "/");
    }
}
