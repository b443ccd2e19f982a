//! Tests of the pages of accounts.

use knot_server_pages::UserPage;

use super::samples::{accounts, rendered};

#[test]
fn admins_cannot_change_themselves_or_those_who_may_do_more() {
    let page = rendered(&accounts::user());
    let own = rendered(&UserPage { is_self: true, ..accounts::user() });
    let stronger = rendered(&UserPage { may_change: false, ..accounts::user() });
    for part in ["name=\"roles\"", "id=\"access\"", "data-ask=\"ask-delete-user\""] {
        assert!(page.contains(part) && !own.contains(part), "{part}");
    }
    assert!(own.contains("data-form") && !stronger.contains("data-form"), "{stronger}");
}

#[test]
fn the_matrix_of_roles_tells_own_spaces_from_those_of_everyone() {
    let cells = |permissions: &[&str]| {
        let page = rendered(&accounts::roles_page(vec![accounts::role("dev", permissions)]));
        let row = |label: &str| {
            let (_, rest) = page.split_once(&format!(">{label}</th>")).expect("the row");
            let (row, _) = rest.split_once("</tr>").expect("the end of the row");
            ["yes", "Own", "no"].into_iter().find(|word| row.contains(word)).expect("a cell")
        };
        ["See", "Create", "Open terminals and ports, share", "Change templates"].map(row)
    };
    assert_eq!(cells(&["own-spaces"]), ["Own", "yes", "Own", "no"]);
    assert_eq!(cells(&["see-spaces", "enter-spaces"]), ["yes", "no", "yes", "no"]);
    assert_eq!(cells(&["own-spaces", "templates"]), ["Own", "yes", "Own", "yes"]);
}

#[test]
fn all_sessions_except_the_current_one_can_be_ended() {
    let page = rendered(&accounts::account());
    assert_eq!(page.matches("data-path=\"/api/v1/me/sessions/").count(), 1, "{page}");
    assert!(page.contains(">This one</span>"), "{page}");
}

#[test]
fn an_invitation_names_the_user_if_the_server_knows_them() {
    let (known, unknown) =
        (accounts::invitation(Some("maya".to_owned())), accounts::invitation(None));
    assert!(rendered(&known).contains("value=\"maya\""));
    assert!(!rendered(&unknown).contains("name=\"user\""));
}
