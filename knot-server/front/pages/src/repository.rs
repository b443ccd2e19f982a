//! The repository in the form for a new space, and the link that fills it in.
//!
//! Anybody can write such a link. So reading it changes nothing, and the page shows all that it says.

use knot_api::{NewRepository, Secret, SecretKind};
use knot_core::{agent::workspace::digest, id::Id, model::Template};
use knot_facts::indexes::Among;
use knot_input::repository::{Address, Url, is_foreign};
use knot_server_http::html::in_query;
use knot_server_rules::{secrets, spaces::repository::Source};
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    problem::Problem,
};
use serde::Deserialize;

/// Maximum number of existing spaces that the form offers.
const MAX_EXISTING: usize = 10;

/// The part of the link's query that names a repository.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct RepositoryQuery {
    pub(super) repo: String,
    #[serde(rename = "ref")]
    pub(super) reference: String,
    pub(super) config: String,
    /// `page` if an address with two readings is that of a page. Forms send it; links to a repository do not.
    #[serde(rename = "as")]
    reading: String,
}

impl RepositoryQuery {
    /// Returns the repository, if the query names one.
    pub(super) fn source(&self) -> Result<Option<Source>, Problem> {
        if self.repo.trim().is_empty() {
            return Ok(None);
        }
        let mut source = Source::parse(&self.repo, &self.reference, &self.config)?;
        if let Some(page) = self.other_reading().filter(|_| self.is_page()) {
            source.url = page.url;
            source.reference = source.reference.or(page.reference);
        }
        Ok(Some(source))
    }

    /// Returns what the address means as that of a page, if it can also be that of a repository.
    pub(super) fn other_reading(&self) -> Option<Address> {
        Address::of_page(&self.repo)
    }

    pub(super) fn is_page(&self) -> bool {
        self.reading == "page"
    }
}

/// The fields for a repository, and what follows from them.
#[derive(Default)]
pub(super) struct RepositoryForm {
    /// Whether the page has the fields.
    pub(super) is_offered: bool,
    /// The values of the fields.
    pub(super) query: RepositoryQuery,
    /// Why no space can be created from them.
    pub(super) refusal: Option<String>,
    pub(super) chosen: Option<ChosenRepository>,
    /// Whether the chosen template is for repositories, and the user has named none.
    pub(super) is_missing: bool,
    /// Whether the new space opens in the editor, instead of a terminal.
    pub(super) opens_editor: bool,
}

impl RepositoryForm {
    pub(super) fn chosen(&self) -> Option<&ChosenRepository> {
        self.chosen.as_ref()
    }

    pub(super) fn is_missing(&self) -> bool {
        self.is_missing
    }

    pub(super) fn opens_editor(&self) -> bool {
        self.opens_editor
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }
}

/// A repository that the chosen template allows.
pub(super) struct ChosenRepository {
    pub(super) source: Source,
    /// The secrets that the space would get.
    pub(super) secrets: Vec<Secret>,
    /// The user's spaces of this repository, as id and name.
    pub(super) existing: Vec<(String, String)>,
    /// The link to this form, in Markdown.
    pub(super) snippet: String,
}

impl ChosenRepository {
    pub(super) fn new(app: &App, caller: &Caller, template: Id<Template>, source: Source) -> Self {
        let Source { url, reference, config } = &source;
        let lookup = Lookup::new(app);
        let own = Among::Owner(caller.user).list(&app.replica).into_iter().filter(|space| {
            let other = space.repository.as_ref().and_then(|other| Url::parse(&other.url).ok());
            other.is_some_and(|other| other.same_repository(url))
        });
        let existing = own.map(|space| (space.id().to_string(), lookup.space_name(&space)));
        Self {
            secrets: secrets::preview(app, caller.user, template, Some(url), reference.as_deref()),
            existing: existing.take(MAX_EXISTING).collect(),
            snippet: snippet(app, &url.to_string(), reference.as_deref(), config.as_deref()),
            source,
        }
    }

    /// Returns the repository as the form sends it, in JSON.
    pub(super) fn request(&self) -> String {
        let Source { url, reference, config } = self.source.clone();
        let new =
            NewRepository { url: url.to_string(), reference, config, ..NewRepository::default() };
        serde_json::to_string(&new).unwrap_or_default()
    }

    /// Returns a part of the form's id. Another repository gets a new form.
    pub(super) fn key(&self) -> String {
        digest((self.request() + self.source.url.http_user().unwrap_or_default()).as_bytes())
    }

    /// Returns whether git would get a credential for the clone.
    pub(super) fn has_credential(&self) -> bool {
        let kind = if self.source.url.is_ssh() { SecretKind::SshKey } else { SecretKind::Token };
        self.secrets.iter().any(|secret| secret.kind == kind)
    }

    /// Returns whether the ref may name a stranger's commit.
    pub(super) fn is_foreign(&self) -> bool {
        self.source.reference.as_deref().is_some_and(is_foreign)
    }
}

/// Returns the Markdown of a link that fills in the form, for a README.
pub(super) fn snippet(
    app: &App,
    url: &str,
    reference: Option<&str>,
    config: Option<&str>,
) -> String {
    let parts = [("repo", Some(url)), ("ref", reference), ("config", config)];
    let parts =
        parts.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", in_query(value?))));
    format!("[Open in knot]({}/spaces/new?{})", app.address(), Vec::from_iter(parts).join("&"))
}
