//! Tests of the pages of spaces: the list, and a space with its settings.

use knot_api::{Conflict, Desired, Observed, Route, Space, ports::Access};
use knot_server_pages::{
    Allowed, Input, OverviewTab, ParameterField, SettingsTab, SharingTab, SpacePage, SpaceRights,
    SpaceRow, SpacesPage, Tab,
};

use super::samples::{
    chrome_for, parameter, rendered,
    spaces::{choice, details, owned, ports, row, settings, space, spaces, unhealthy},
};

fn running() -> Space {
    space(Desired::Running, Observed::Running)
}

/// Returns the markup of the only main button of a row.
fn main_button(space: SpaceRow) -> Option<String> {
    let row = row(space);
    assert!(row.matches("id=\"go-0a\"").count() <= 1, "{row}");
    row.lines().find(|line| line.contains("id=\"go-0a\"")).map(str::to_owned)
}

#[test]
fn the_main_button_of_a_space_fits_its_state() {
    let (open, disabled) = ("href=\"/spaces/0a/terminal\"", "aria-disabled=\"true\"");
    let unreachable = || space(Desired::Running, Observed::Unreachable);
    for (space, expected) in [
        (running(), open),
        (space(Desired::Running, Observed::Starting), disabled),
        (space(Desired::Running, Observed::Failed), " Retry<"),
        (space(Desired::Stopped, Observed::Stopped), " Start<"),
        (space(Desired::Stopped, Observed::Deleting), disabled),
        (unreachable(), disabled),
        (Space { route: Some(Route { direct: true, via: Vec::new() }), ..unreachable() }, open),
    ] {
        let button = main_button(owned(space)).unwrap();
        assert!(button.contains(expected), "{expected}: {button}");
    }
}

#[test]
fn buttons_that_the_user_may_not_use_are_left_out() {
    assert!(row(owned(running())).contains("data-offers=\"stop restart share move delete\""));
    let may = SpaceRights::default();
    for space in [
        SpaceRow { may, ..owned(running()) },
        SpaceRow { may, ..owned(space(Desired::Stopped, Observed::Stopped)) },
        owned(Space { disabled_features: vec!["terminal".to_owned()], ..running() }),
    ] {
        assert_eq!(main_button(space), None);
    }
}

#[test]
fn a_row_shows_updates_conflicts_and_what_explains_the_state() {
    let failing = || Space {
        cause: Some("the image cannot be pulled".to_owned()),
        update_available: true,
        conflicts: vec![Conflict { field: "note".to_owned(), values: Vec::new(), proposal: None }],
        ..space(Desired::Running, Observed::Failed)
    };
    for badge in [">Update<", ">Conflict<"] {
        assert!(row(owned(failing())).contains(badge) && !row(owned(running())).contains(badge));
    }
    assert!(row(owned(running())).contains("datetime=\"2026-11-22T08:12:00Z\""));
    for (space, why) in [
        (running(), "\""),
        (failing(), "the image cannot be pulled"),
        (Space { home_reachable: false, ..failing() }, "athens-1 is offline"),
        (Space { moving_to: Some("otter".to_owned()), ..failing() }, "moving to otter"),
        (space(Desired::Running, Observed::Created), "start requested"),
        (space(Desired::Stopped, Observed::Running), "stop requested"),
        (Space { health: Some(unhealthy()), ..running() }, "unhealthy: "),
    ] {
        let row = row(owned(space));
        assert!(row.contains(&format!("class=\"why\" title=\"{why}")), "{why}: {row}");
    }
}

#[test]
fn an_empty_spaces_page_says_what_to_do() {
    let empty = |may, templates| {
        rendered(&SpacesPage { chrome: chrome_for(may), templates, ..spaces(Vec::new()) })
    };
    let create = Allowed { create_spaces: true, ..Allowed::default() };
    let page = empty(Allowed { edit_templates: true, ..create }, Vec::new());
    assert!(
        page.contains("id=\"no-spaces\">") && page.contains("href=\"/templates/new\""),
        "{page}"
    );
    let page = empty(create, Vec::new());
    assert!(page.contains("Ask an admin") && !page.contains("href=\"/templates/new\""), "{page}");
    let page = empty(create, vec![choice()]);
    assert!(
        page.contains("id=\"welcome\" data-renew>") && page.contains("Start in one click"),
        "{page}"
    );
    // The tiles and their link to all templates are the only ways to begin.
    let (_, main) = page.split_once("<main").unwrap();
    assert_eq!(main.matches("href=\"/spaces/new\"").count(), 1, "{page}");
    assert!(!main.contains("id=\"quick-start\""), "{page}");
    assert!(!empty(Allowed::default(), Vec::new()).contains("href=\"/spaces/new\""));
}

#[test]
fn shared_spaces_can_be_started_and_stopped_but_not_managed() {
    let owned = rendered(&details(Observed::Running, Tab::Settings(settings())));
    let tab = SettingsTab { placing: None, volumes: Vec::new(), ..settings() };
    let mut shared = details(Observed::Running, Tab::Settings(tab));
    shared.space.may = SpaceRights { enter: true, run: true, ..SpaceRights::default() };
    let shared = rendered(&shared);
    for part in [
        ">Sharing<",
        ">Settings<",
        "/move\"",
        "/recover\"",
        "/parameters\"",
        "/attach\"",
        "\"PATCH\"",
    ] {
        assert!(owned.contains(part) && !shared.contains(part), "{part}");
    }
    assert!(shared.contains("data-offers=\"stop restart rebuild\""), "{shared}");
}

#[test]
fn the_cards_and_the_tab_for_sharing_offer_the_same_ports() {
    let mut ports = ports();
    let web = ports.ports[0].clone();
    for (number, access, lacks_http) in
        [(5173, Access::Owner, false), (5432, Access::Owner, true), (6379, Access::Public, true)]
    {
        ports.ports.push(knot_api::ports::Port {
            number,
            name: None,
            access,
            users: Vec::new(),
            lacks_http,
            ..web.clone()
        });
    }
    ports.ports.push(knot_api::ports::Port { number: 8080, private: true, ..web });
    let offered = |page: String| {
        let has_form = |number: &u16| page.contains(&format!("/ports/{number}\""));
        [80, 81, 82, 5173, 5432, 6379, 8080].into_iter().filter(has_form).collect::<Vec<_>>()
    };
    let overview = Tab::Overview(OverviewTab { ports: ports.clone(), ..OverviewTab::default() });
    for tab in [overview.clone(), Tab::Sharing(SharingTab { ports, ..SharingTab::default() })] {
        assert_eq!(offered(rendered(&details(Observed::Running, tab))), [80, 81, 5173, 6379]);
    }
    let mut of_guest = details(Observed::Running, overview);
    of_guest.space.may.share = false;
    assert!(offered(rendered(&of_guest)).is_empty());
}

#[test]
fn the_overview_shows_how_files_are_kept_only_to_operators_or_if_they_are_at_risk() {
    let render = |may, is_problem| {
        let files = knot_api::SpaceFiles {
            message: "both servers use the same engine".to_owned(),
            time: Some("2026-11-22T08:12:00Z".to_owned()),
            is_problem,
            ..Default::default()
        };
        let space = owned(Space { files: Some(files), ..running() });
        let page = details(Observed::Running, Tab::Overview(OverviewTab::default()));
        rendered(&SpacePage { chrome: chrome_for(may), space, ..page })
    };
    let (user, operator) = (Allowed::default(), Allowed { backups: true, ..Allowed::default() });
    for (may, is_problem, expected) in [
        (user, false, (false, false)),
        (operator, false, (false, true)),
        (user, true, (true, false)),
    ] {
        let page = render(may, is_problem);
        let (open, folded) = page.split_once("id=\"folds\"").unwrap();
        assert_eq!((open.contains("same engine"), folded.contains("same engine")), expected);
    }
    assert!(render(user, false).contains("Backed up as they were"));
}

#[test]
fn an_unreachable_home_offers_recovery_instead_of_a_move() {
    let [page, unreachable] = [Observed::Running, Observed::Unreachable]
        .map(|observed| rendered(&details(observed, Tab::Settings(settings()))));
    assert!(page.contains("/move\"") && page.contains("id=\"recover\">"), "{page}");
    assert!(
        !unreachable.contains("/move\"") && unreachable.contains("id=\"recover\" open>"),
        "{unreachable}"
    );
}

#[test]
fn each_parameter_type_has_its_own_input() {
    let render_field = |kind, default, required, value| {
        let field = ParameterField::new(parameter(kind, default, required), value);
        let parameters = vec![ParameterField { name: "size".to_owned(), ..field }];
        rendered(&details(
            Observed::Running,
            Tab::Settings(SettingsTab { parameters, ..settings() }),
        ))
    };
    let contains = |page: &str, part: &str| page.contains(part);
    let text = render_field("text", None, true, Some("main"));
    assert!(
        contains(&text, r#"name="parameters/size" value="main" data-as="parameter""#),
        "{text}"
    );
    let number = render_field("number", Some("3"), false, None);
    assert!(
        contains(&number, r#"inputmode="decimal""#) && contains(&number, "Default: 3"),
        "{number}"
    );
    assert!(contains(&number, "A number, 1 or more."), "{number}");
    let choice = render_field("bool", Some("true"), false, Some("false"));
    assert!(contains(&choice, r#"<option value="false" selected>false</option>"#), "{choice}");
    assert!(contains(&choice, r#"<option value="">Default: true</option>"#), "{choice}");
    let required_choice = render_field("bool", None, true, None);
    assert!(
        contains(&required_choice, r#"<option value="" disabled selected>Choose one</option>"#),
        "{required_choice}"
    );
    let removed_choice = render_field("choice", None, false, Some("huge"));
    assert!(contains(&removed_choice, "huge (no longer a choice)"), "{removed_choice}");
    let secret = render_field("secret", Some("hunter2"), false, Some("sealed"));
    assert!(contains(&secret, "Remove the secret") && !contains(&secret, "hunter2"), "{secret}");
    assert_eq!(ParameterField::new(parameter("odd", None, false), None).input, Input::Text);
}
