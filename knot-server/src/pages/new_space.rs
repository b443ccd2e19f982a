//! The page that creates a space: templates, and the form for the chosen one.

use askama::Template;

use super::{Chrome, Gauge, ParameterField, ServerChoice};

/// Maximum number of templates in the first group.
const MOST_USED: usize = 3;

/// `/spaces/new`.
#[derive(Template)]
#[template(path = "new_space.html")]
pub struct NewSpacePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The text in the search field.
    pub search: String,
    /// The templates that match it, the most used first.
    pub templates: Vec<TemplateChoice>,
    /// The chosen template; `None` if the user cannot use any.
    pub chosen: Option<ChosenTemplate>,
    /// The number of the user's spaces.
    pub quota: Gauge,
}

impl NewSpacePage {
    /// Returns the class, the heading and the templates of each group.
    fn groups(&self) -> Vec<(&str, &str, &[TemplateChoice])> {
        let count = self.templates.iter().take(MOST_USED).filter(|one| one.owned > 0).count();
        let (used, others) = self.templates.split_at_checked(count).unwrap_or_default();
        let heading = if used.is_empty() { "Templates" } else { "Other templates" };
        let mut groups = vec![("most", "You use these most", used), ("all", heading, others)];
        groups.retain(|(.., templates)| !templates.is_empty());
        groups
    }
}

/// A template that the user can choose.
#[derive(Clone, Debug, Default)]
pub struct TemplateChoice {
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The name of its icon; may be empty.
    pub icon: String,
    /// The template's description; may be empty.
    pub description: String,
    /// The platform.
    pub platform: String,
    /// How long its starts usually take, if any was measured.
    pub ready_in: Option<String>,
    /// How many of the user's spaces use it.
    pub owned: usize,
    /// A name for a new space that the user has not taken yet.
    pub free_name: String,
    /// Whether it has a parameter that needs a value.
    pub needs_input: bool,
}

/// The chosen template.
#[derive(Clone, Debug)]
pub struct ChosenTemplate {
    /// The template.
    pub template: TemplateChoice,
    /// Fields for the template's parameters.
    pub parameters: Vec<ParameterField>,
    /// The servers that can be the space's home.
    pub servers: Vec<ServerChoice>,
}
