//! Sample data for all pages, in which every text that a user can enter is hostile.

pub(crate) mod accounts;
pub(crate) mod spaces;
pub(crate) mod templates;

use askama::Template;
use knot_api::{
    BackupDirectory, BackupEntry, Observed, Orphan, SpaceBackup, SpaceBackups, TemplateParameter,
};
use knot_server_http::html::LocalPath;
use knot_server_monitoring::health::{Contact, Overview, ServerOverview};
use knot_server_pages::{
    Allowed, ArrivalPage, BackupContent, BackupPart, BackupsTab, ChosenTemplate, Chrome, Conflict,
    ConflictingValue, ErrorPage, Gauge, Listing, NewSpacePage, OpenedBackup, ParameterField,
    RunningSpace, ServerChoice, ServersPage, SignInPage, Tab, TerminalPage, VariableRow,
    VariablesPage, Viewer, VolumeLocation, VolumesPage,
};
use spaces::{choice, details, volumes};

pub(crate) const HOSTILE: &str = "\"'><script>alert(1)</script>";

/// The permissions of an admin.
pub(crate) const ALL_ALLOWED: Allowed = Allowed {
    backups: true,
    create_spaces: true,
    edit_templates: true,
    variables: true,
    users: true,
    activity: true,
};

pub(crate) fn chrome() -> Chrome {
    chrome_for(ALL_ALLOWED)
}

pub(crate) fn chrome_for(may: Allowed) -> Chrome {
    let [id, name, template, template_icon] = [HOSTILE; 4].map(str::to_owned);
    let user = Viewer {
        name: HOSTILE.to_owned(),
        roles: vec![HOSTILE.to_owned()],
        may,
        running: vec![RunningSpace { id, name, template, template_icon }],
        providers: vec![HOSTILE.to_owned()],
        ..Viewer::default()
    };
    Chrome { user: Some(user), server: "athens-1".to_owned(), banner: String::new() }
}

/// The frame before signing in.
pub(crate) fn entrance() -> Chrome {
    Chrome { user: None, server: HOSTILE.to_owned(), banner: HOSTILE.to_owned() }
}

pub(crate) fn conflict() -> Conflict {
    let edit = |author: &str| ConflictingValue {
        value: HOSTILE.to_owned(),
        author: author.to_owned(),
        time: "2026-11-22T08:12:00Z".to_owned(),
    };
    Conflict {
        field: "image".to_owned(),
        label: HOSTILE.to_owned(),
        values: vec![edit("bob"), edit("carol")],
    }
}

pub(crate) fn parameter(kind: &str, default: Option<&str>, required: bool) -> TemplateParameter {
    TemplateParameter {
        name: format!("{kind}{HOSTILE}"),
        kind: kind.to_owned(),
        description: HOSTILE.to_owned(),
        default: default.map(str::to_owned),
        choices: if kind == "choice" { vec![HOSTILE.to_owned()] } else { Vec::new() },
        pattern: (kind == "text").then(|| HOSTILE.to_owned()),
        min: Some(1.0),
        max: None,
        required,
    }
}

/// A field of each type, with and without a value, and one of a removed parameter.
pub(crate) fn parameters() -> Vec<ParameterField> {
    let kinds = ["text", "number", "bool", "choice", "secret"];
    let field = |kind| {
        [None, Some(HOSTILE)]
            .map(|value| ParameterField::new(parameter(kind, value, value.is_none()), value))
    };
    let removed = ParameterField::removed(HOSTILE.to_owned(), HOSTILE.to_owned());
    kinds.into_iter().flat_map(field).chain([removed]).collect()
}

pub(crate) fn pair() -> (String, String) {
    (HOSTILE.to_owned(), HOSTILE.to_owned())
}

pub(crate) fn servers() -> Vec<ServerChoice> {
    let [id, name, zone] = [HOSTILE; 3].map(str::to_owned);
    vec![ServerChoice { id, name, zone }]
}

pub(crate) fn new_space(chosen: bool) -> String {
    let chosen = chosen.then(|| ChosenTemplate {
        template: choice(),
        parameters: parameters(),
        servers: servers(),
    });
    let (search, quota) = (HOSTILE.to_owned(), Gauge { used: 1, limit: Some(2) });
    let page = NewSpacePage { chrome: chrome(), search, templates: vec![choice()], chosen, quota };
    rendered(&page)
}

pub(crate) fn variables() -> String {
    let [id, name, description] = [HOSTILE; 3].map(str::to_owned);
    let plain = VariableRow {
        id,
        name,
        description,
        zones: vec![HOSTILE.to_owned()],
        value: Some(format!("{HOSTILE}</textarea>")),
        conflicts: vec![conflict()],
    };
    let secret = VariableRow { value: None, ..plain.clone() };
    let zones = vec![HOSTILE.to_owned()];
    let page = VariablesPage {
        chrome: chrome(),
        variables: vec![plain, secret],
        listing: Listing::default(),
        zones,
    };
    rendered(&page)
}

pub(crate) fn every_page() -> Vec<String> {
    let sign_in = SignInPage {
        chrome: entrance(),
        passkeys: true,
        providers: vec![HOSTILE.to_owned()],
        next: LocalPath::parse("/templates?q=\"><script>").expect("a local path"),
    };
    let servers = ServersPage {
        invitations: vec![knot_api::routes::ServerInvitation {
            name: HOSTILE.to_owned(),
            user: Some(HOSTILE.to_owned()),
            ..Default::default()
        }],
        chrome: chrome(),
        may_manage: true,
        overview: Overview {
            backups: None,
            servers: vec![ServerOverview {
                name: HOSTILE.to_owned(),
                zone: HOSTILE.to_owned(),
                contact: Contact::Offline { since: None },
                ..ServerOverview::default()
            }],
        },
    };
    let [server, platform, engine_id] = [HOSTILE; 3].map(str::to_owned);
    let orphan = Orphan { server, platform, engine_id };
    let [server_id, server, platform] = [HOSTILE; 3].map(str::to_owned);
    let volumes = VolumesPage {
        chrome: chrome(),
        volumes: volumes(),
        listing: Listing::default(),
        orphans: vec![orphan],
        places: vec![VolumeLocation { server_id, server, platform }],
    };
    let terminal = TerminalPage {
        banner: HOSTILE.to_owned(),
        id: HOSTILE.to_owned(),
        name: HOSTILE.to_owned(),
        server: "athens-1".to_owned(),
        others: vec![pair()],
        apps: vec![pair()],
        ..TerminalPage::default()
    };
    let mut pages = vec![
        new_space(true),
        new_space(false),
        rendered(&volumes),
        variables(),
        rendered(&sign_in),
        rendered(&servers),
        rendered(&terminal),
        arrival(),
        rendered(&ErrorPage::forbidden(chrome(), HOSTILE.to_owned())),
    ];
    pages.extend(spaces::every_page());
    pages.extend(space_backups());
    pages.extend(templates::every_page());
    pages.extend(accounts::every_page());
    pages
}

fn space_backups() -> [String; 4] {
    let text = || HOSTILE.to_owned();
    let volume =
        knot_api::AsideVolume { name: text(), targets: vec![text()], ..Default::default() };
    let files = knot_api::SetAside { volumes: vec![volume], backup: Some(text()), requested: true };
    let backups = vec![
        SpaceBackup { problems: vec![text()], refusal: Some(text()), ..SpaceBackup::default() },
        SpaceBackup {
            id: "1".to_owned(),
            keeper: Some(text()),
            set_aside: Some(files),
            ..SpaceBackup::default()
        },
    ];
    let list = SpaceBackups { backups, failure: Some(text()), ..SpaceBackups::default() };
    let entry = |kind: &str| BackupEntry {
        name: text(),
        kind: kind.to_owned(),
        target: Some(text()),
        ..BackupEntry::default()
    };
    let entries = ["directory", "file", "symlink"].map(entry).into();
    let directory = BackupDirectory { backup: String::new(), entries, next: Some(3) };
    let part = BackupPart {
        path: text(),
        name: text(),
        what: text(),
        size: 1,
        request: Some(("service", text())),
    };
    let version = knot_api::BackupVersion { backup: text(), ..Default::default() };
    let file = BackupContent::File(BackupEntry::default(), Ok(text()), vec![version]);
    [
        None,
        Some(BackupContent::Parts(vec![part])),
        Some(BackupContent::Directory(directory)),
        Some(file),
    ]
    .map(|content| {
        let opened = content.map(|content| OpenedBackup {
            id: String::new(),
            path: text(),
            in_space: Some(text()),
            steps: Vec::from_iter(
                (!matches!(content, BackupContent::Parts(_))).then(|| (text(), text())),
            ),
            content,
        });
        let tab =
            BackupsTab { list: list.clone(), may_replace: true, opened, problem: Some(text()) };
        rendered(&details(Observed::Running, Tab::Backups(tab)))
    })
}

fn arrival() -> String {
    let [from, to, storage] = [HOSTILE; 3].map(str::to_owned);
    rendered(&ArrivalPage { from, to, storage, next: LocalPath::root() })
}

pub(crate) fn rendered(page: &impl Template) -> String {
    page.render().expect("the page renders")
}
