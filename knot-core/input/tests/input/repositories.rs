//! Addresses of repositories, their prefixes, refs and paths.

use knot_input::repository::{Address, Prefix, Url, config_path, is_foreign, reference};
use proptest::prelude::*;

use crate::{assert_refused, one_of};

fn url(text: &str) -> Url {
    Url::parse(text).unwrap()
}

#[test]
fn pasted_addresses_get_one_form() {
    for (text, canonical, name) in [
        (" HTTPS://Git.Example:443/team/App.git/\n", "https://git.example/team/App.git", "App"),
        ("$ git clone 'https://git.example//app'", "https://git.example/app", "app"),
        ("git.example./team/app", "https://git.example/team/app", "app"),
        ("https://anna@git.example/a%20b/c%20d", "https://git.example/a%20b/c%20d", "c-d"),
        ("http://127.0.0.1:8080/app", "http://127.0.0.1:8080/app", "app"),
        ("ssh://git@[::1]:22/~anna/app", "ssh://git@[::1]/~anna/app", "app"),
        ("git clone git@Git.Example:team/app.git", "git@git.example:team/app.git", "app"),
        ("git@[::1]:/srv/app/.git", "git@[::1]:/srv/app/.git", "app"),
        ("https://git.example/anna/.ssh", "https://git.example/anna/.ssh", "ssh"),
        ("https://git.example/~", "https://git.example/~", "repository"),
    ] {
        assert_eq!((url(text).to_string().as_str(), url(text).name().as_str()), (canonical, name));
        assert_eq!(url(canonical), url(text));
    }
    let app = url("https://git.example/team/app");
    assert!(app.same_repository(&url("git@git.example:team/app.git")));
    assert!(!app.same_repository(&url("https://git.example:8443/team/app")));
    assert_eq!(app.parent().to_string(), "https://git.example/team");
}

#[test]
fn the_addresses_of_clone_buttons_are_stored_as_they_are() {
    for text in [
        "https://github.com/team/app.git",
        "git@github.com:team/app.git",
        "org-1234567@github.com:team/app.git",
        "example@example.ghe.com:team/app.git",
        "https://gitlab.com/group/sub-group/app.git",
        "ssh://git@gitlab.example:2222/group/app.git",
        "git@bitbucket.org:team/app.git",
        "https://bitbucket.example/context/scm/~dev_example.org/app.git",
        "ssh://git@bitbucket.example:7999/~dev/app.git",
        "git@ssh.dev.azure.com:v3/example/Web%20Shop/app",
        "https://example.visualstudio.com/DefaultCollection/Web%20Shop/_git/Gr%C3%B6%C3%9Fe",
        "Example@vs-ssh.visualstudio.com:v3/Example/Web%20Shop/app",
        "ssh://azure.example:2222/tfs/DefaultCollection/Web%20Shop/_git/app",
        "https://gitea.example:3000/team/app.git",
        "gitea@gitea.example:team/app.git",
    ] {
        for pasted in [text.to_owned(), format!("git clone {text}")] {
            assert_eq!((url(&pasted).to_string().as_str(), url(&pasted).http_user()), (text, None));
        }
    }
    assert_refused(Url::parse("gh repo clone team/app"), "copy the HTTPS or SSH address");
}

#[test]
fn a_stored_address_has_no_shell_syntax() {
    for (text, stored) in [
        (
            "https://dev.azure.com/a/Shop%20(EU)/_git/R&D",
            "https://dev.azure.com/a/Shop%20%28EU%29/_git/R%26D",
        ),
        ("git@ssh.dev.azure.com:v3/a/Go!/it's", "git@ssh.dev.azure.com:v3/a/Go%21/it%27s"),
        ("https://:@gitlab.example:8443/a.git", "https://gitlab.example:8443/a.git"),
    ] {
        assert_eq!(url(text).to_string(), stored);
        assert_eq!(url(stored), url(text));
    }
    assert_refused(Url::parse("git@git.example:a(b)"), "not allowed");
    assert_refused(Url::parse("git@ssh.dev.azure.com:v3/a/%2e%2e/b"), "`..`");
}

#[test]
fn the_user_name_of_a_clone_button_is_kept_apart() {
    for (user, rest) in [
        ("dev_one", "bitbucket.org/team/app.git"),
        ("dev2team-b2b_engineering-eu", "bitbucket.org/team/app.git"),
        ("x-bitbucket-api-token-auth", "bitbucket.org/team/app.git"),
        ("first-name.second-name2", "bitbucket.example/scm/team/app.git"),
        ("FirstnameSecondname1990", "bitbucket.example/scm/team/app.git"),
        ("first.second@example.org", "bitbucket.example/scm/team/app.git"),
        ("example-engineering-eu", "dev.azure.com/example-engineering-eu/Shop/_git/app"),
        ("B2B4EU-ExampleITServices", "dev.azure.com/B2B4EU-ExampleITServices/Shop/_git/app"),
        ("B2B4EU-ExampleITServices", "b2b4eu-exampleitservices.visualstudio.com/Shop/_git/app"),
    ] {
        let parsed = url(&format!("git clone https://{}@{rest}", user.replace('@', "%40")));
        assert_eq!(
            (parsed.http_user(), parsed.to_string()),
            (Some(user), format!("https://{rest}"))
        );
    }
}

#[test]
fn a_token_in_the_place_of_the_user_name_is_refused() {
    let repeated = |start: &str, part: &str, count| format!("{start}{}", part.repeat(count));
    for token in [
        repeated("ghp_", "a", 36),
        repeated("github_pat_", "a", 22),
        repeated("glpat-", "a", 20),
        repeated("ATATT", "3xF", 20),
        repeated("ATBB", "x", 32),
        repeated("", "0f", 20),
        repeated("", "q", 52),
        repeated("", "a1b2c3d4-", 4),
        "dev%3Apassword".to_owned(),
        "dev:password".to_owned(),
    ] {
        for host in ["bitbucket.org", "dev.azure.com", "git.example"] {
            let parsed = Url::parse(&format!("https://{token}@{host}/team/app"));
            assert_refused(parsed, "add the token as a secret");
        }
    }
    assert_refused(
        Url::parse("https://xKq_fPZaQ-wzLmTVbyRt@git.example/a"),
        "a password or a token",
    );
}

#[test]
fn case_counts_only_on_hosts_that_may_tell_it_apart() {
    for (host, is_same) in [
        ("github.com", true),
        ("gitlab.com", true),
        ("bitbucket.org", true),
        ("ssh.dev.azure.com", true),
        ("example.visualstudio.com", true),
        ("git.example", false),
        ("notgithub.com", false),
        ("github.com.example", false),
    ] {
        let app = url(&format!("git@{host}:team/App.git"));
        let prefix = Prefix::parse(&format!("{host}/Team")).unwrap();
        assert_eq!(prefix.covers(&app), is_same, "{host}");
        assert_eq!(
            app.same_repository(&url(&format!("https://{host}/TEAM/app"))),
            is_same,
            "{host}"
        );
        assert!(!app.same_repository(&url(&format!("https://{host}/team"))));
        assert_eq!(prefix.to_string(), format!("{host}/Team"));
    }
}

#[test]
fn hostile_addresses_are_refused() {
    for text in [
        "",
        "ext::sh -c id",
        "ext::https://git.example/a",
        "fd::3/a",
        "-uid",
        "--upload-pack=id",
        "-x@git.example:a",
        "ssh://-oProxyCommand=id/a",
        "git@-git.example:a",
        "git@git.example:-a",
        "git@git.example:a%2Fb",
        "file:///etc",
        "git://git.example/a",
        "/srv/app",
        "../app",
        "https://git.example",
        "https://git.example/$(id)",
        "https://git.example/%24%28id%29",
        "https://git.example/a\nb",
        "https://git.example/a%0Ab",
        "https://git.example/a/../b",
        "https://git.example/a/%2e%2E/b",
        "https://git.example/a/..%2fb",
        "https://git.example/a/%252e%252e/b",
        "https://git.example/a/..;/b",
        "https://git.example/a\\..\\b",
        "https://git.example\\@other.example/a",
        "https://g\u{456}t.example/a",
        "git clone -c a=b https://git.example/a",
    ] {
        assert_refused(Url::parse(text), "invalid repository address");
    }
}

#[test]
fn a_password_is_refused_and_not_repeated() {
    for text in [
        "https://anna:s3cret@git.example/a",
        "https://anna:s3cret/x@git.example/a",
        "https://ghp_s3cret@git.example/a",
        "https://s3cret0123456789abcdef@git.example/a",
        "https://git.example/a?token=s3cret",
        "ssh://anna:s3cret@git.example/a",
        "anna:s3cret@git.example:a",
    ] {
        for error in [Url::parse(text).unwrap_err(), Prefix::parse(text).unwrap_err()] {
            assert!(!error.to_string().contains("s3cret"), "{error}");
        }
    }
    assert_refused(Url::parse("https://a:b@git.example/a"), "add the token as a secret");
}

#[test]
fn prefixes_cover_whole_segments() {
    for (prefix, address, is_covered) in [
        ("*", "git@git.example:a", true),
        ("*", "http://git.example/a", false),
        ("Git.Example", "ssh://git.example:2222/a", true),
        ("git.example", "http://git.example/a", false),
        ("git.example", "https://git.example.other.example/a", false),
        ("git.example:443/team", "https://git.example/team/a", true),
        ("https://git.example/team/*", "https://git.example/%74eam/a", true),
        ("https://git.example/team/", "git@git.example:team/a.git", true),
        ("https://git.example/team", "https://git.example/team-b/a", false),
        ("https://git.example/team", "https://git.example:8443/team/a", false),
        ("https://git.example/team", "http://git.example/team/a", false),
        ("https://git.example/team/a.git", "https://git.example/team/a", true),
        ("https://git.example/team/a", "https://git.example/team", false),
        ("http://127.0.0.1:81", "http://127.0.0.1:81/a", true),
        ("http://127.0.0.1:81", "http://127.0.0.1:82/a", false),
        ("git@git.example:", "ssh://git@git.example/a", true),
        ("git@git.example:", "root@git.example:a", false),
    ] {
        let parsed = Prefix::parse(prefix).unwrap();
        assert_eq!(parsed.covers(&url(address)), is_covered, "{prefix} {address}");
        assert_eq!(Prefix::parse(&parsed.to_string()), Ok(parsed));
    }
    assert_refused(Prefix::parse("*.example"), "the character `*`");
}

#[test]
fn each_spelling_of_loopback_is_recognised() {
    for host in ["localhost:3000", "LOCALHOST.", "git.localhost", "127.0.0.2", "[::1]", "0.0.0.0"] {
        assert!(url(&format!("http://{host}/a/b.git")).is_loopback(), "{host}");
    }
    for host in ["localhost.example", "mylocalhost", "192.0.2.1"] {
        assert!(!url(&format!("http://{host}/a/b.git")).is_loopback(), "{host}");
    }
}

#[test]
fn refs_are_those_of_git_without_options_or_shell_syntax() {
    for (text, canonical, foreign) in [
        (" fix(ui)/größe ", "fix(ui)/größe", false),
        ("refs/tags/v1.0", "refs/tags/v1.0", false),
        ("cafe", "cafe", false),
        ("0123abc", "0123abc", true),
        ("pull/7/head", "refs/pull/7/head", true),
        ("refs/changes/1/2", "refs/changes/1/2", true),
    ] {
        assert_eq!((reference(text).unwrap().as_str(), is_foreign(text)), (canonical, foreign));
    }
    for text in ["", "-u", "+a", "a:b", "a b", "a..b", "$(id)", "a/", "a.lock", "a\u{202e}b"] {
        assert_refused(reference(text), "invalid ref");
    }
}

#[test]
fn a_configuration_path_stays_in_the_checkout() {
    for text in ["./.devcontainer//a b/devcontainer.json", " .devcontainer/a b/ "] {
        assert_eq!(config_path(text).unwrap(), ".devcontainer/a b/devcontainer.json");
    }
    for text in ["", "/etc/a.json", "../a.json", "a/../../b.json", "a\\b.json", "a\nb.json"] {
        assert_refused(config_path(text), "invalid configuration path");
    }
}

#[test]
fn the_address_of_a_page_is_refused_with_the_part_to_remove() {
    assert_refused(Url::parse("https://git.example/team/app/-/tree/main"), "remove `/-/`");
    assert_refused(Url::parse("https://github.com/team/app/tree/main/src"), "remove `/tree`");
    assert_refused(Url::parse("bitbucket.org/team/app/pull-requests/7"), "remove `/pull-requests`");
    assert!(Url::parse("https://git.example/team/app/tree").is_ok());
    assert!(Url::parse("https://github.com/team/app.git/info/lfs").is_ok());
}

/// Returns the reading of a user who has pasted the address of a page.
fn pasted(text: &str) -> Address {
    Address::of_page(text).unwrap_or_else(|| Address::parse(text).unwrap())
}

#[test]
fn the_address_of_a_page_names_its_repository_and_its_ref() {
    let id = "0a".repeat(20);
    let (hub, lab) = ("https://github.com/team/app", "https://git.example/team/sub/app");
    let (tea, bucket) = ("http://127.0.0.1:3000/git/team/app", "https://bitbucket.org/team/app");
    for (repository, page, expected) in [
        (hub, "", ""),
        (hub, "tree/fix", "fix"),
        (hub, "tree/fix/it/src", "fix/it/src"),
        (hub, "tree/1234567/gr%C3%B6%C3%9Fe%23", "1234567/größe#"),
        (hub, "tree/HEAD/src", ""),
        (hub, "blob/fix/it/main.rs?plain=1#L3", "fix/it"),
        (hub, "blob/main/.github/workflows/a.yml", "main"),
        (hub, "blob/main/app/[id]/a%20b.js", "main/app"),
        (hub, "blob/ID/src/main.rs", "ID"),
        (hub, "commit/c0ffee1", "c0ffee1"),
        (hub, "commits/branch/one", "branch/one"),
        (hub, "releases/tag/v1.0", "v1.0"),
        (hub, "pull/7/files#diff-1", "refs/pull/7/head"),
        (lab, "-/tree/fix/it?ref_type=heads", "fix/it"),
        (lab, "-/blob/fix/tree/a.c", "fix/tree"),
        (lab, "-/commit/ID", "ID"),
        (lab, "-/tags/v%2F1", "v/1"),
        (lab, "-/merge_requests/3/diffs", "refs/merge-requests/3/head"),
        (tea, "src/branch/fix/it/README.md", "fix/it/README.md"),
        (tea, "src/tag/v1", "v1"),
        (tea, "src/commit/ID/src", "ID"),
        (tea, "commits/branch/fix", "fix"),
        (tea, "pulls/7", "refs/pull/7/head"),
        (bucket, "src/main/", "main"),
        (bucket, "src/ID/a.c?at=fix%2Fit", "fix/it"),
        (bucket, "branch/fix/it", "fix/it"),
        (bucket, "commits/tag/v1", "v1"),
        (bucket, "commits/ID", "ID"),
    ] {
        let address = pasted(&format!("{repository}/{}", page.replace("ID", &id)));
        let found = (address.url.to_string(), address.reference.unwrap_or_default());
        assert_eq!(found, (repository.to_owned(), expected.replace("ID", &id)), "{page}");
    }
    for (page, path, expected) in [
        (
            "projects/KEY/repos/app/pull-requests/7/overview",
            "KEY",
            Some("refs/pull-requests/7/from"),
        ),
        ("projects/KEY/repos/app/browse/a.c?at=refs%2Fheads%2Ffix", "KEY", Some("refs/heads/fix")),
        ("users/anna/repos/app/browse", "~anna", None),
    ] {
        let address = pasted(&format!("git.example/{page}"));
        assert_eq!(address.url.to_string(), format!("https://git.example/scm/{path}/app.git"));
        assert_eq!(address.reference.as_deref(), expected);
    }
}

#[test]
fn a_page_that_names_no_repository_opens_without_a_choice() {
    let (hub, berg) = ("https://github.com/team/app", "https://codeberg.org/team/app");
    let (lab, bucket) = ("https://git.example/team/sub/app", "https://bitbucket.org/team/app");
    for (repository, page, expected) in [
        (hub, "tree/fix", "fix"),
        (hub, "tree/fix/-/src", "fix/-/src"),
        (hub, "blob/fix", "fix"),
        (hub, "pull/7", "refs/pull/7/head"),
        (hub, "pull/7.diff", "refs/pull/7/head"),
        (hub, "pull/new/fix/it", "fix/it"),
        (hub, "commit/c0ffee1.patch", "c0ffee1"),
        (hub, "commit/v1.0", "v1.0"),
        (hub, "commits", ""),
        (hub, "pulls?q=is%3Aopen", ""),
        (berg, "pulls/7", "refs/pull/7/head"),
        (berg, "src/branch/fix.git", "fix.git"),
        (berg, "src/fix", "fix"),
        (bucket, "src/fix", "fix"),
        (bucket, "pull-requests/", ""),
        (lab, "-/tree/fix", "fix"),
        (lab, "-/edit/fix/a.c", "fix/a.c"),
        (lab, "-/compare/main...fix/it", "fix/it"),
        (lab, "-/merge_requests/3.patch", "refs/merge-requests/3/head"),
        (lab, "-/merge_requests/new?merge_request%5Bsource_branch%5D=fix%2Fit", "fix/it"),
        (lab, "-/merge_requests", ""),
        (lab, "-/issues/7", ""),
    ] {
        let text = format!("{repository}/{page}");
        assert!(Url::parse(&text).is_err(), "{text}");
        let address = Address::parse(&text).unwrap();
        let found = (address.url.to_string(), address.reference.unwrap_or_default());
        assert_eq!(found, (repository.to_owned(), expected.to_owned()), "{text}");
    }
}

#[test]
fn a_repository_is_not_taken_for_a_page() {
    for text in [
        "https://git.example/tree/main",
        "https://git.example/team/sub/src/app",
        "https://git.example/team/sub/pull/app",
        "https://git.example/team/sub/tree/app.git",
        "https://git.example/projects/team/repos/app",
        "https://gitlab.com/team/sub/pull/7",
        "git@git.example:team/sub/tree/app",
        "ssh://git.example/team/sub/tree/app",
    ] {
        let address = pasted(text);
        assert_eq!((address.url, address.reference), (url(text), None));
    }
    let odd = "https://git.example/team/sub/pull/7/-/tree/fix";
    assert_eq!(Address::of_page(odd), None);
    assert_eq!(pasted(odd).url.to_string(), "https://git.example/team/sub/pull/7");
}

/// Returns paths with the words of pages, as the names of groups and repositories.
fn paths() -> impl Strategy<Value = String> {
    let part = one_of(&[
        "team",
        "app",
        "app.git",
        "7",
        "c0ffee1",
        "tree",
        "blob/main",
        "raw",
        "blame",
        "commit",
        "commits",
        "pull/7",
        "pulls/7",
        "merge_requests/7",
        "pull-requests/7",
        "src/branch",
        "src/tag",
        "branch",
        "releases/tag",
        "projects/KEY/repos/app",
        "browse",
        "HEAD",
        "a%20b",
    ]);
    prop::collection::vec(part, 1..7).prop_map(|parts| parts.join("/"))
}

proptest! {
    /// 0.3.0 has stored each of these texts as it is. The API, the command and `knot mcp` all call `Address::parse`.
    #[test]
    fn each_path_on_a_host_with_subgroups_names_a_repository(
        origin in one_of(&["https://git.example/", "http://127.0.0.1:3000/", "https://gitlab.com/", "ssh://git@git.example/"]),
        path in paths(),
    ) {
        let text = format!("{origin}{path}");
        let address = Address::parse(&text).unwrap();
        prop_assert_eq!((address.url.to_string(), address.reference), (text, None));
    }

    /// `Url::parse` refuses each of these texts as the address of a page.
    #[test]
    fn each_page_of_a_repository_opens_that_repository(
        (repository, page) in prop_oneof![
            (
                one_of(&["https://github.com/team/app", "https://codeberg.org/team/app"]),
                one_of(&["tree", "blob", "src", "commit", "commits", "pull", "pulls"]),
            ).prop_map(|(repository, page)| (repository.to_owned(), page.to_owned())),
            Just(("https://git.example/team/sub/app".to_owned(), "-".to_owned())),
        ],
        path in paths(),
    ) {
        match Address::parse(&format!("{repository}/{page}/{path}")) {
            Ok(address) => prop_assert_eq!(address.url.to_string(), repository),
            Err(why) => prop_assert!(why.to_string().contains("no valid ref"), "{}", why),
        }
    }

    /// `Url::parse` is the parser of 0.3.0.
    #[test]
    fn a_text_that_can_name_a_repository_does_so(
        before in one_of(&["", "https://", " git clone https://anna@", "ssh://"]),
        host in one_of(&["git.example", "github.com", "gitlab.com", "bitbucket.org", "codeberg.org"]),
        path in paths(),
        after in one_of(&["", "", "/", "/-/tree/fix", "?at=fix", "#L1"]),
    ) {
        let text = format!("{before}{host}/team/{path}{after}");
        if let Ok(released) = Url::parse(&text) {
            let address = Address::parse(&text).unwrap();
            prop_assert_eq!(address.url.http_user(), released.http_user());
            prop_assert_eq!((address.url, address.reference), (released, None));
        } else if let Ok(page) = Address::parse(&text) {
            // The command sends this text, and the server parses it again.
            let again = Address::parse(&page.url.to_string()).unwrap();
            prop_assert_eq!((again.url, again.reference), (page.url, None));
        }
    }
}

#[test]
fn a_page_that_cannot_be_opened_is_refused_and_not_repeated() {
    for (text, why) in [
        ("bitbucket.org/team/app/pull-requests/7", "use the address of its branch"),
        ("https://git.example/groups/team/-/issues", "remove `/-/`"),
        ("git@github.com:team/app/tree/main", "remove `/tree`"),
        ("https://git.example/team/app/-/tree/--upload-pack=s3cret", "no valid ref"),
        ("https://git.example/team/app/tree/%24(s3cret)", "no valid ref"),
        ("https://anna:s3cret@git.example/team/app/pulls/7", "add the token as a secret"),
        ("https://git.example/team/app?token=s3cret", "remove that part"),
    ] {
        assert_refused(Address::parse(text), why);
        assert!(!Address::parse(text).unwrap_err().to_string().contains("s3cret"));
    }
}
