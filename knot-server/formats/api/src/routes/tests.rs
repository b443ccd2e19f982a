//! Checks that the table is consistent, and that requests find their entries.

use super::*;

#[test]
fn no_route_is_declared_twice() {
    for route in all() {
        let same = all().filter(|other| (other.method, other.path) == (route.method, route.path));
        assert_eq!(same.count(), 1, "{route}");
        assert_eq!(find(route.method.as_str(), route.path), Some(route));
    }
    assert!(api().all(|route| route.path.starts_with(PREFIX)));
}

#[test]
fn a_page_does_not_get_the_facts_of_a_similar_route() {
    assert!(find("GET", "/api/v1/spaces/{space}").unwrap().accepts_confined);
    assert_eq!(find("GET", "/spaces/{space}"), None);
    assert!(outside::ALL.iter().all(|route| !route.accepts_confined));
}

#[test]
fn an_action_has_one_meaning() {
    for own in all().filter_map(|route| route.action) {
        assert_eq!(action(own.name), Some(own), "share the action with `logged_as`");
    }
}

#[test]
fn described_parameters_occur_in_their_path() {
    for route in all() {
        for (name, text) in route.described {
            assert!(route.parameters().any(|one| one.0 == *name && one.1 == *text), "{route}");
        }
    }
}

#[test]
fn values_fill_the_path_in_order() {
    assert_eq!(LIST_GROUPS.at([]).unescaped_path(), "/api/v1/groups");
    let target = ADD_MEMBER.at(["{user}", "a/b"]);
    assert_eq!(target.segments, ["api", "v1", "groups", "{user}", "members", "a/b"]);
}

#[test]
fn no_route_gets_the_need_of_another() {
    for route in all() {
        let method = route.method.as_str();
        assert_eq!(need(method, route.path), route.need.unwrap_or(need(method, "/")), "{route}");
    }
}

#[test]
fn a_name_in_a_path_does_not_change_what_a_request_needs() {
    for (method, path, expected) in [
        ("GET", "/sign-in", Need::Nothing),
        ("GET", "/sign-in/link", Need::Session),
        ("POST", "/api/v1/sign-in/code", Need::Session),
        ("PATCH", "/api/v1/spaces/sign-in", Need::Change),
        ("PATCH", "/api/v1/spaces/stop", Need::Change),
        ("POST", "/api/v1/spaces/dev/stop", Need::Removal),
        ("POST", "/x//api/v1/spaces/dev/stop", Need::Change),
        ("DELETE", "/api/v1/spaces/terminals", Need::Removal),
        ("DELETE", "/api/v1/spaces/dev/terminals/1", Need::Nothing),
        ("POST", "/scim/v2/Users", Need::Change),
    ] {
        assert_eq!(need(method, path), expected, "{method} {path}");
    }
}
