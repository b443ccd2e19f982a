//! The address that users paste to open a repository: its own, or that of a page about a branch, a tag, a commit, a
//! file or a pull request.
//!
//! Any host may run GitHub, GitLab, Gitea, Forgejo or Bitbucket, so `HOST/a/b/pulls/7` has two readings: a page of `a/b`,
//! and a repository in a subgroup. [`Address::parse`] does not guess: a text that can name a repository does so.
//! [`Address::of_page`] returns the other reading, for users to choose.

use super::{PAGES, Url, hosts, location::decode, reference, unwrapped};
use crate::Invalid;

/// Maximum length of the address of a page, in bytes.
const MAX_LEN: usize = 2_000;
/// Further pages whose path continues with a ref.
const PAGES_OF_REFS: [&str; 10] =
    ["blame", "blob", "commit", "edit", "find_file", "graphs", "network", "new", "raw", "src"];
const NO_REF: &str = "its page names no valid ref; use the repository's address, and name the ref";
const NO_PULL_REQUEST: &str =
    "git cannot fetch the pull requests of bitbucket.org; use the address of its branch";

/// A repository, and the ref that its address has named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The repository.
    pub url: Url,
    /// The ref, as [`reference()`] returns it. A directory may follow a branch or a tag: only the repository knows where
    /// a name with slashes ends.
    pub reference: Option<String>,
}

impl Address {
    /// Returns the repository of [`Url::parse`]. Only a text that is not valid there is read as the address of a page.
    ///
    /// # Errors
    /// As for [`Url::parse`], or git cannot fetch what the page shows. The message never quotes the text.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        match Url::parse(text) {
            Ok(url) => Ok(Self { url, reference: None }),
            Err(refusal) => Self::read_page(text).unwrap_or(Err(refusal)),
        }
    }

    /// Returns what a text means as the address of a page, if [`Address::parse`] reads it as that of a repository.
    pub fn of_page(text: &str) -> Option<Self> {
        Url::parse(text).ok()?;
        Self::read_page(text)?.ok()
    }

    /// Returns `None` if the text does not have the form of a page's address.
    fn read_page(text: &str) -> Option<Result<Self, Invalid>> {
        let (repository, shown) = split(unwrapped(text))?;
        let shown = shown.map_err(|why| Invalid(format!("invalid repository address: {why}")));
        Some(Url::parse(&repository).and_then(|url| shown.map(|reference| Self { url, reference })))
    }
}

/// The ref that a page shows, `None` for the default branch, or why it cannot be opened.
type Shown = Result<Option<String>, &'static str>;

/// The software whose pages a path may belong to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Software {
    GitHub,
    GitLab,
    BitbucketCloud,
    Any,
}

/// Splits the address of a page into that of its repository, and what it shows.
fn split(text: &str) -> Option<(String, Shown)> {
    let text = text.split('#').next().filter(|text| text.len() <= MAX_LEN)?;
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let (origin, path) = split_origin(text)?;
    let segments = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));
    let site = Url::parse(&format!("{origin}/a")).ok().filter(|url| !url.is_ssh())?;
    let after = segments.get(2..)?;
    let is_flat = hosts::is_flat(site.host()) && after.first().is_some_and(|at| PAGES.contains(at));
    let dash = after.iter().position(|segment| *segment == "-").filter(|_| !is_flat);
    let software = match site.host() {
        _ if dash.is_some() => Software::GitLab,
        "github.com" => Software::GitHub,
        "gitlab.com" => Software::GitLab,
        "bitbucket.org" => Software::BitbucketCloud,
        _ => Software::Any,
    };
    // No repository has such an address, so it is that of a page, even of an unknown one.
    if is_flat || dash.is_some() {
        let (repository, rest) = segments.split_at_checked(2 + dash.unwrap_or_default())?;
        let page = rest.strip_prefix(&["-"]).unwrap_or(rest);
        let shown = page_of(software, page, query).unwrap_or_else(|| rare_page(page, query));
        let is_group = dash.is_some() && repository.first() == Some(&"groups");
        return (!is_group).then(|| (format!("{origin}/{}", repository.join("/")), shown));
    }
    if software == Software::GitLab
        || (software == Software::Any && segments.last()?.ends_with(".git"))
    {
        return None;
    }
    (0..segments.len()).find_map(|at| {
        let (before, rest) = segments.split_at_checked(at)?;
        let mut repository = Vec::from_iter(before.iter().map(|segment| (*segment).to_owned()));
        let shown = match (software, rest) {
            (Software::Any, [kind @ ("projects" | "users"), owner, "repos", name, page @ ..]) => {
                let mark = if *kind == "users" { "~" } else { "" };
                repository.extend([
                    "scm".to_owned(),
                    format!("{mark}{owner}"),
                    format!("{name}.git"),
                ]);
                page_of_bitbucket_server(page, query)?
            }
            _ if at < 2 => return None,
            _ => page_of(software, rest, query)?,
        };
        Some((format!("{origin}/{}", repository.join("/")), shown))
    })
}

/// Splits an address before the first slash of its path.
fn split_origin(text: &str) -> Option<(&str, &str)> {
    let start = text.find("://").map_or(0, |at| at + "://".len());
    text.split_at_checked(start + text.get(start..)?.find('/')?)
}

/// Returns what a page shows, by the segments after the repository; `None` if they are not those of a page.
fn page_of(software: Software, page: &[&str], query: &str) -> Option<Shown> {
    let (is_any, is_cloud) = (software == Software::Any, software == Software::BitbucketCloud);
    Some(match page {
        ["pull" | "pulls", number, ..] => pull_request("pull", number, "head")?,
        ["merge_requests", number, ..] => pull_request("merge-requests", number, "head")?,
        ["pull-requests", _, ..] if is_cloud => Err(NO_PULL_REQUEST),
        ["commit" | "commits", id] if is_commit(id) => named(&[*id]),
        ["src" | "commits" | "raw" | "blame", "commit", id, ..] if is_any && is_commit(id) => {
            named(&[*id])
        }
        ["src" | "commits" | "raw" | "blame", "branch" | "tag", rest @ ..] if is_any => named(rest),
        ["commits", "branch" | "tag", rest @ ..] | ["branch", rest @ ..] if is_cloud => named(rest),
        // Bitbucket writes a commit in the place of a branch that has a slash.
        ["src", rest @ ..] if is_cloud => parameter(query, "at").unwrap_or_else(|| named(rest)),
        ["tags" | "releases", name] if software == Software::GitLab => named(&[*name]),
        ["releases", "tag", rest @ ..]
        | ["tree" | "commits", rest @ ..]
        | ["blob" | "blame" | "raw", rest @ .., _]
            if !rest.is_empty() =>
        {
            named(rest)
        }
        _ => return None,
    })
}

/// Like [`page_of`], for segments that cannot belong to a repository's path. A page without a ref, such as an issue, shows
/// the default branch.
fn rare_page(page: &[&str], query: &str) -> Shown {
    // `7.diff` and `7.patch` show the same change as `7`.
    let stem = |file: &str| file.split('.').next().unwrap_or_default().to_owned();
    let shown = match page {
        ["pull", "new", branch @ ..] => Some(named(branch)),
        ["pull" | "pulls", file] => pull_request("pull", &stem(file), "head"),
        ["merge_requests", "new", ..] => parameter(query, "merge_request%5Bsource_branch%5D"),
        ["merge_requests", file] => pull_request("merge-requests", &stem(file), "head"),
        ["commit", file, ..] if is_commit(&stem(file)) => Some(named(&[stem(file).as_str()])),
        ["compare", range @ ..] => range.join("/").rsplit("..").next().map(|last| named(&[last])),
        [kind, rest @ ..] if PAGES_OF_REFS.contains(kind) => Some(named(rest)),
        _ => None,
    };
    shown.unwrap_or(Ok(None))
}

/// Like [`page_of`], for the Bitbucket that teams run themselves.
fn page_of_bitbucket_server(page: &[&str], query: &str) -> Option<Shown> {
    match page {
        ["pull-requests", number, ..] => pull_request("pull-requests", number, "from"),
        ["commits", id] if is_commit(id) => Some(named(&[*id])),
        ["commits"] => parameter(query, "until").or(Some(Ok(None))),
        ["browse", ..] => parameter(query, "at").or(Some(Ok(None))),
        _ => None,
    }
}

fn pull_request(directory: &str, number: &str, end: &str) -> Option<Shown> {
    let number: u64 = number.parse().ok()?;
    Some(Ok(Some(format!("refs/{directory}/{number}/{end}"))))
}

/// Returns the ref in a parameter of the query, if it has that parameter.
fn parameter(query: &str, name: &str) -> Option<Shown> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(named(&[value]))
}

/// Returns the ref with which these segments begin, and as much of the path after it as a ref can have.
fn named(segments: &[&str]) -> Shown {
    let text = decode(&segments.join("/")).ok_or(NO_REF)?;
    match text.split('/').next().unwrap_or_default() {
        "" | "HEAD" => Ok(None),
        // A shorter number may begin the name of a branch.
        id if is_commit(id) && matches!(id.len(), 40 | 64) => Ok(Some(id.to_owned())),
        _ => {
            let ends = text.match_indices('/').map(|(at, _)| at).chain([text.len()]);
            let valid = ends.map_while(|end| reference(text.get(..end)?).ok());
            valid.last().map(Some).ok_or(NO_REF)
        }
    }
}

fn is_commit(text: &str) -> bool {
    (7..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
