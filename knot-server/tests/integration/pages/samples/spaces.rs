//! Sample data for the pages of spaces and volumes.

use knot_api::{
    Desired, GenerationLogs, Health, Observed, Offer,
    ports::{Access, Port, Ports},
};
use knot_server::pages::{
    Chart, Dependency, MoveTargets, Settings, Sharing, SpaceFacts, SpacePage, SpaceRights,
    SpaceRow, SpacesPage, VolumeActions, VolumeRow,
};

use super::{HOSTILE, chrome, conflict, pair, parameters, rendered, servers};

/// The rights of an owner.
pub(crate) const ALL_RIGHTS: SpaceRights = SpaceRights { enter: true, run: true, delete: true };

pub(crate) fn space(id: &str, desired: Desired, observed: Observed) -> SpaceRow {
    SpaceRow {
        id: id.to_owned(),
        name: HOSTILE.to_owned(),
        owner: "alice".to_owned(),
        template: "rust-dev".to_owned(),
        template_id: "t1".to_owned(),
        desired,
        observed,
        home: "athens-1".to_owned(),
        home_reachable: true,
        may: ALL_RIGHTS,
        ..SpaceRow::default()
    }
}

pub(crate) fn spaces(spaces: Vec<SpaceRow>) -> SpacesPage {
    let [space, name, owner] = [HOSTILE; 3].map(str::to_owned);
    SpacesPage {
        chrome: chrome(),
        spaces,
        any_template: true,
        offers: vec![Offer { space, name, owner }],
        user_id: HOSTILE.to_owned(),
        may_with_others: SpaceRights::default(),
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
    let all_actions = VolumeActions {
        resize: true,
        reattach: true,
        detach: true,
        delete: true,
        attach: vec![pair()],
    };
    vec![
        volume("present", Some(all_actions.clone())),
        volume("archived", Some(all_actions)),
        volume("missing", None),
        VolumeRow { space: String::new(), ..volume("present", Some(VolumeActions::default())) },
    ]
}

fn ports() -> Ports {
    let port = |number, access, url: Option<&str>| Port {
        number,
        name: url.map(|_| HOSTILE.to_owned()),
        protocol: HOSTILE.to_owned(),
        access,
        url: url.map(str::to_owned),
    };
    Ports {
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

/// The page of a space for its owner.
pub(crate) fn details() -> SpacePage {
    let facts = SpaceFacts {
        created: "2026-11-22T08:12:00Z".to_owned(),
        generation: "1.2".to_owned(),
        config_hash: HOSTILE.to_owned(),
        driver: HOSTILE.to_owned(),
        alt_names: [(HOSTILE.to_owned(), 80)].into(),
        depends_on: vec![pair()],
    };
    let [id, name] = [HOSTILE; 2].map(str::to_owned);
    let settings = Settings {
        in_conflict: vec!["note".to_owned()],
        dependencies: vec![Dependency { id, name, chosen: true }],
    };
    SpacePage {
        chrome: chrome(),
        space: SpaceRow {
            health: Some(unhealthy()),
            cause: Some(HOSTILE.to_owned()),
            description: HOSTILE.to_owned(),
            note: format!("{HOSTILE}</textarea>"),
            shares: vec![HOSTILE.to_owned()],
            moving_to: Some(HOSTILE.to_owned()),
            conflicts: vec![conflict()],
            ..space(HOSTILE, Desired::Running, Observed::Running)
        },
        facts,
        settings: Some(settings),
        parameters: parameters(),
        sharing: Some(Sharing { users: vec![pair()], offered_to: vec![pair()] }),
        placing: Some(MoveTargets {
            servers: servers(),
            recovery: Some(knot_api::Recovery {
                message: HOSTILE.to_owned(),
                ..Default::default()
            }),
            backups: vec![(HOSTILE.to_owned(), HOSTILE.to_owned())],
        }),
        by_hand: true,
        volumes: volumes(),
        charts: vec![Chart {
            title: "Memory",
            now: HOSTILE.to_owned(),
            max: HOSTILE.to_owned(),
            line: HOSTILE.to_owned(),
            area: HOSTILE.to_owned(),
        }],
        usage_problem: None,
        generation: Some(HOSTILE.to_owned()),
        log: HOSTILE.to_owned(),
        log_problem: None,
        earlier: vec![GenerationLogs {
            generation: HOSTILE.to_owned(),
            provision: true,
            container: true,
        }],
        ports: ports(),
    }
}

/// The page of the same space for a user whom it is shared with.
pub(crate) fn shared() -> SpacePage {
    let page = details();
    let may = SpaceRights { delete: false, ..ALL_RIGHTS };
    SpacePage {
        space: SpaceRow { may, ..page.space },
        settings: None,
        sharing: None,
        placing: None,
        by_hand: false,
        volumes: vec![volume("present", None)],
        ..page
    }
}
