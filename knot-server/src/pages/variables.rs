//! The page of variables, for admins.

use askama::Template;

use super::{
    Chrome, Conflict,
    listing::{Listed, Listing},
};

/// `/variables`.
#[derive(Template)]
#[template(path = "variables.html")]
pub struct VariablesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The variables, sorted by name and zones.
    pub variables: Vec<VariableRow>,
    /// The search, the filters and the page.
    pub listing: Listing,
    /// The zones of the cluster's servers.
    pub zones: Vec<String>,
}

/// A variable in the list.
#[derive(Clone, Debug)]
pub struct VariableRow {
    /// The variable's id.
    pub id: String,
    /// The variable's name.
    pub name: String,
    /// The variable's description; may be empty.
    pub description: String,
    /// The zones that the value is for; empty for all zones.
    pub zones: Vec<String>,
    /// The value; `None` for a secret, which is never shown.
    pub value: Option<String>,
    /// Fields with conflicts.
    pub conflicts: Vec<Conflict>,
}

impl Listed for VariableRow {
    const FILTERS: &[&str] = &["zone"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.name, &self.description]
    }

    fn values(&self, _zone: &str) -> Vec<&str> {
        self.zones.iter().map(String::as_str).collect()
    }
}
