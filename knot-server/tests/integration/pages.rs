//! Tests of the web pages: renders each page from sample data, and serves it as the server does.

#![allow(
    clippy::expect_used,
    reason = "allowed in tests, but clippy does not recognise helper functions as such"
)]

mod accounts;
mod manual;
mod samples;
mod served;
mod spaces;

use knot_server_pages::{Allowed, ErrorPage, Markdown, TerminalPage};
use samples::{
    chrome_for, entrance, every_page, rendered,
    templates::{saved, template_page},
    variables,
};

#[test]
fn user_input_never_becomes_markup() {
    for page in every_page() {
        assert!(!page.contains("<script>"), "{page}");
        assert!(!page.contains("\"'>"), "{page}");
        assert_eq!(
            page.matches("</textarea>").count(),
            page.matches("<textarea").count(),
            "{page}"
        );
    }
}

#[test]
fn scripts_and_styles_are_only_in_files() {
    for page in every_page() {
        for script in page.split("<script").skip(1) {
            let script = script.strip_prefix(" type=\"module\"").unwrap_or(script);
            assert!(script.starts_with(" src=\"/static/"), "{script}");
        }
        for inline in [" onclick=", "javascript:", "<style", " style="] {
            assert!(!page.contains(inline), "{inline}: {page}");
        }
    }
}

/// `loading.js` says why.
#[test]
fn a_page_has_at_most_one_module_apart_from_times() {
    for page in every_page() {
        let modules = page.lines().filter(|line| line.contains("<script type=\"module\""));
        assert!(modules.filter(|line| !line.contains("/times.js")).count() <= 1, "{page}");
    }
}

#[test]
fn a_secret_variable_shows_no_value() {
    let page = variables();
    assert!(page.contains("Secret: never shown."), "{page}");
    assert_eq!(page.matches("aria-label=\"Value of ").count(), 1, "{page}");
}

#[test]
fn the_navigation_has_only_pages_that_the_user_may_see() {
    let navigation = |may| rendered(&ErrorPage::not_found(chrome_for(may)));
    let nothing = Allowed::default();
    for (path, may) in [
        ("/users", Allowed { users: true, ..nothing }),
        ("/backups", Allowed { backups: true, ..nothing }),
        ("/activity", Allowed { activity: true, ..nothing }),
        ("/variables", Allowed { variables: true, ..nothing }),
    ] {
        let link = format!("href=\"{path}\"");
        assert!(navigation(may).contains(&link), "{path}");
        assert!(!navigation(nothing).contains(&link), "{path}");
    }
    let entries = |may| {
        let page = navigation(may);
        let (_, entries) = page.split_once("id=\"navigation\"").unwrap();
        let (entries, _) = entries.split_once("class=\"account\"").unwrap();
        ["/account/secrets", "/servers", "/volumes"]
            .map(|path| entries.contains(&format!("href=\"{path}\"")))
    };
    assert_eq!(entries(Allowed { create_spaces: true, ..nothing }), [true, false, false]);
    assert_eq!(entries(Allowed { backups: true, ..nothing }), [true; 3]);
    let signed_out = rendered(&ErrorPage::not_found(entrance()));
    assert!(!signed_out.contains("<nav") && signed_out.contains("href=\"/sign-in\""));
}

#[test]
fn a_template_shows_how_many_running_spaces_use_it() {
    for (running, text) in [
        (3, "<strong>3</strong> running spaces use this template"),
        (1, "<strong>1</strong> running space uses this template"),
        (0, "No running space uses this template"),
    ] {
        let page = template_page(Some(saved(running)), true);
        assert!(page.contains(text), "{text}: {page}");
    }
}

#[test]
fn a_read_only_template_has_no_save_button() {
    let page = template_page(Some(saved(3)), false);
    assert!(page.contains(" data-readonly>"), "{page}");
    assert!(!page.contains("Save template</button>"), "{page}");
}

#[test]
fn a_readme_keeps_safe_links_and_its_headings_fit_into_the_page() {
    let readme = Markdown("# A\n#### B\n# C\n![d](https://e.example) [f](data:g) <b>".to_owned());
    let expected = "<h3>A</h3>\n<h4>B</h4>\n<h3>C</h3>\n\
                    <p><a href=\"https://e.example\">d</a> <a href=\"#\">f</a> &lt;b&gt;</p>\n";
    assert_eq!(readme.to_string(), expected);
}

fn terminal() -> TerminalPage {
    TerminalPage {
        id: "0a".to_owned(),
        name: "web".to_owned(),
        server: "athens-1".to_owned(),
        ..TerminalPage::default()
    }
}

#[test]
fn the_terminal_page_names_its_space_and_state() {
    let page = rendered(&terminal());
    assert!(page.contains("<html lang=\"en\" data-state=\"connecting\">"), "{page}");
    assert!(page.contains("id=\"terminal\" data-space=\"0a\""), "{page}");
}

/// The formula and the ratio of 4.5 are those of WCAG 2.
#[test]
fn each_colour_of_the_light_terminal_is_readable_on_white() {
    let themes = include_str!("../../front/web/static/terminal-theme.js");
    let (_, light) = themes.rsplit_once(" black: ").unwrap();
    let colours = Vec::from_iter(light.split('#').skip(1).map(|rest| &rest[..6]));
    assert_eq!(colours.len(), 16);
    for colour in colours {
        let linear = |at: usize| {
            let value = f64::from(u8::from_str_radix(&colour[at..at + 2], 16).unwrap()) / 255.0;
            if value <= 0.04045 { value / 12.92 } else { ((value + 0.055) / 1.055).powf(2.4) }
        };
        let luminance = 0.2126 * linear(0) + 0.7152 * linear(2) + 0.0722 * linear(4);
        assert!(1.05 / (luminance + 0.05) >= 4.5, "#{colour}");
    }
}
