//! Messages, released programs and bookmarks link to the pages of each release's manual.

use std::{collections::BTreeSet, fs};

use reqwest::{StatusCode, header};

use super::of_each_release;
use crate::api::fixture::{fetch, http, start_server};

#[tokio::test]
async fn every_page_of_a_release_still_resolves() {
    let server = start_server().await;
    let token = server.root().await.token.unwrap();
    let open = async |path: &str| fetch(http().get(server.url(path)).bearer_auth(&token)).await;
    let lists = of_each_release("pages.txt").into_iter().map(fs::read_to_string);
    let lists: String = lists.map(Result::unwrap).collect();
    for page in BTreeSet::from_iter(lists.lines()) {
        let mut response = open(&format!("/manual/{page}")).await;
        if response.status == StatusCode::TEMPORARY_REDIRECT {
            let target = response.headers[header::LOCATION].to_str().unwrap().to_owned();
            let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
            response = open(path).await;
            let has_anchor =
                anchor.is_empty() || response.text.contains(&format!("id=\"{anchor}\""));
            assert!(has_anchor, "{page} redirects to {target}, which is not a heading");
        }
        assert_eq!(response.status, StatusCode::OK, "{page} needs a redirect in docs/book.toml");
    }
}
