//! Sample data for the pages of spaces and volumes.

use knot_api::{
    Desired, Health, Observed, Offer, Space,
    ports::{Access, Port, Ports},
};
use knot_core::clock::Timestamp;
use knot_server_pages::{
    Dependency, Effect, Load, LogsTab, MoveTargets, Outage, OverviewTab, Palette, PaletteOption,
    SettingsTab, SharingTab, SpaceCounts, SpacePage, SpaceQuery, SpaceRights, SpaceRow, SpacesPage,
    SshTarget, StartProgress, Tab, TemplateChoice, VolumeActions, VolumeRow,
};

use super::{HOSTILE, chrome, conflict, pair, parameters, rendered, servers};

/// The rights of an owner.
const ALL_RIGHTS: SpaceRights =
    SpaceRights { enter: true, run: true, edit: true, share: true, relocate: true, delete: true };

fn text() -> String {
    HOSTILE.to_owned()
}

pub(crate) fn space(desired: Desired, observed: Observed) -> Space {
    Space {
        id: "0a".to_owned(),
        name: text(),
        owner: text(),
        template: text(),
        desired,
        observed,
        home: "athens-1".to_owned(),
        home_reachable: true,
        ..Space::default()
    }
}

/// Returns a space as its owner sees it.
pub(crate) fn owned(space: Space) -> SpaceRow {
    SpaceRow {
        view: space.into(),
        may: ALL_RIGHTS,
        zone: text(),
        used: "2026-11-22T08:12:00Z".to_owned(),
        load: Some(Load::default()),
        ssh: Some(SshTarget { login: text(), host: text(), port: 22, directory: text() }),
        has_public_port: false,
    }
}

pub(crate) fn choice() -> TemplateChoice {
    let [id, name, icon, description, platform, free_name] = [HOSTILE; 6].map(str::to_owned);
    TemplateChoice { id, name, icon, description, platform, free_name, ..Default::default() }
}

pub(crate) fn spaces(spaces: Vec<SpaceRow>) -> SpacesPage {
    SpacesPage {
        chrome: chrome(),
        query: SpaceQuery { q: text(), status: text(), ..SpaceQuery::default() },
        counts: SpaceCounts {
            all: spaces.len(),
            outages: [(text(), Outage::default())].into(),
            by_template: [(text(), 1)].into(),
            ..SpaceCounts::default()
        },
        spaces,
        templates: vec![choice()],
        offers: vec![Offer { space: text(), name: text(), owner: text() }],
    }
}

/// Renders the spaces page with one space, and returns that space's row.
pub(crate) fn row(space: SpaceRow) -> String {
    let page = rendered(&spaces(vec![space]));
    let (_, rows) = page.split_once("<tbody id=\"spaces\">").expect("the start of the table");
    let (row, _) = rows.split_once("</tbody>").expect("the end of the table");
    row.to_owned()
}

pub(crate) fn volume(state: &str, may: Option<VolumeActions>) -> VolumeRow {
    VolumeRow {
        id: HOSTILE.to_owned(),
        name: HOSTILE.to_owned(),
        space: HOSTILE.to_owned(),
        space_id: HOSTILE.to_owned(),
        owner: HOSTILE.to_owned(),
        path: HOSTILE.to_owned(),
        platform: HOSTILE.to_owned(),
        state: state.to_owned(),
        engine_id: HOSTILE.to_owned(),
        server: HOSTILE.to_owned(),
        size: Some(3 << 29),
        keep: true,
        cause: Some(HOSTILE.to_owned()),
        may,
    }
}

pub(crate) fn volumes() -> Vec<VolumeRow> {
    let all_actions =
        VolumeActions { resize: true, detach: true, delete: true, attach: vec![pair()] };
    vec![
        volume("present", Some(all_actions.clone())),
        volume("archived", Some(all_actions)),
        volume("missing", None),
        VolumeRow { space: String::new(), ..volume("present", Some(VolumeActions::default())) },
    ]
}

fn system() -> knot_api::SpaceSystem {
    let mut system = knot_api::SpaceSystem::default();
    (system.changes, system.resets) = (3 << 29, vec![HOSTILE.to_owned()]);
    system
}

pub(crate) fn ports() -> Ports {
    let port = |number, access, url: Option<&str>| Port {
        number,
        name: url.map(|_| HOSTILE.to_owned()),
        protocol: HOSTILE.to_owned(),
        access,
        users: Vec::from_iter((access == Access::Owner).then(|| HOSTILE.to_owned())),
        private: false,
        url: url.map(str::to_owned),
        listens: url.is_some(),
        program: Some(HOSTILE.to_owned()),
        lacks_http: url.is_none(),
        service: None,
        service_port: None,
    };
    Ports {
        editor_url: Some("https://0--dev--anna.spaces.example.org/".to_owned()),
        ports: vec![
            port(80, Access::Owner, Some(HOSTILE)),
            port(81, Access::Public, Some(HOSTILE)),
            port(82, Access::SignedIn, None),
        ],
        any_port: true,
        any_url: Some(HOSTILE.to_owned()),
    }
}

pub(crate) fn unhealthy() -> Health {
    let since = "2026-11-22T08:12:00Z".to_owned();
    Health { healthy: false, since, message: HOSTILE.to_owned() }
}

/// A tab of a space for its owner.
pub(crate) fn details(observed: Observed, tab: Tab) -> SpacePage {
    let space = owned(Space {
        id: text(),
        health: Some(unhealthy()),
        cause: Some(text()),
        description: text(),
        note: format!("{HOSTILE}</textarea>"),
        shares: vec![text()],
        parameters: [pair()].into(),
        alt_names: [(text(), 80)].into(),
        moving_to: Some(text()),
        persistent_paths: Some(vec![text()]),
        system: Some(system()),
        copying: None,
        home_reachable: observed != Observed::Unreachable,
        ..space(Desired::Running, observed)
    });
    SpacePage { chrome: chrome(), space, conflicts: vec![conflict()], terminals: Vec::new(), tab }
}

pub(crate) fn settings() -> SettingsTab {
    let recovery = Some(knot_api::Recovery { message: text(), ..Default::default() });
    SettingsTab {
        writers: [("note", text())].into(),
        dependencies: vec![Dependency { id: text(), name: text(), chosen: true }],
        parameters: parameters(),
        volumes: volumes(),
        placing: Some(MoveTargets { servers: servers(), recovery, backups: vec![pair()] }),
    }
}

pub(super) fn every_page() -> Vec<String> {
    let overview = |start| {
        let (ports, volumes, depends_on) = (ports(), vec![text()], vec![pair()]);
        Tab::Overview(OverviewTab { start, ports, volumes, depends_on, ..OverviewTab::default() })
    };
    let logs = |log| {
        Tab::Logs(LogsTab { kind: "container", chosen: Some(text()), earlier: vec![text()], log })
    };
    let tabs = [
        overview(None),
        logs(Ok(pair())),
        logs(Err(text())),
        Tab::Sharing(SharingTab {
            consent: String::new(),
            users: vec![pair()],
            offered_to: vec![pair()],
            ports: ports(),
        }),
        Tab::Settings(settings()),
    ];
    let failed =
        details(Observed::Failed, overview(Some(StartProgress::new(None, Timestamp(0), text()))));
    let rows = vec![failed.space.clone()];
    let option = PaletteOption { icon: "users", label: text(), effect: Effect::Opens(text()) };
    let palette =
        Palette { verb: None, spaces: rows.clone(), groups: vec![("Users", vec![option])] };
    let mut pages = vec![rendered(&failed), rendered(&spaces(rows)), rendered(&palette)];
    pages.extend(tabs.map(|tab| rendered(&details(Observed::Running, tab))));
    pages
}
