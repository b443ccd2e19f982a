//! Lists the versions of objects in S3, which the library cannot do.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use knot_core::clock::Timestamp;
use object_store::{
    ClientOptions,
    aws::AmazonS3,
    client::{HttpClient, HttpConnector as _, HttpRequest, HttpRequestBody},
    path::Path,
    signer::{Method, SignedUrlOptions, Signer as _},
};
use serde::Deserialize;

use super::{
    failure::{Cause, Failure},
    route::Connector,
};

/// How long the signature of a request is valid.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// The largest reply, in bytes. It has a thousand versions, with names of at most 1 KiB.
const MAX_REPLY: usize = 16 << 20;

/// The versions of one cluster's objects.
#[derive(Debug)]
pub(super) struct Versions {
    s3: AmazonS3,
    options: ClientOptions,
    /// The beginning of all keys, with a final slash.
    prefix: String,
}

/// One version of an object, or a delete marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) created: Timestamp,
    pub(super) is_latest: bool,
    /// `None` for a delete marker.
    pub(super) content: Option<Content>,
}

/// What a listing says about the content of a version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) size: u64,
    pub(super) etag: String,
    pub(super) storage_class: String,
}

/// The start of the next page of a listing. The default is its beginning.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    key: String,
    version: String,
}

/// A part of a listing. The versions of each object come newest first.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page {
    pub(super) versions: Vec<Version>,
    pub(super) next: Option<Position>,
}

impl Versions {
    pub(super) fn new(s3: AmazonS3, options: ClientOptions, prefix: &Path) -> Self {
        Self { s3, options, prefix: format!("{prefix}/") }
    }

    pub(super) fn client(&self) -> Result<HttpClient, Failure> {
        Ok(Connector.connect(&self.options)?)
    }

    /// Sends one `ListObjectVersions` request.
    pub(super) async fn page(&self, client: &HttpClient, at: &Position) -> Result<Page, Failure> {
        let mut query = vec![("prefix", self.prefix.as_str()), ("encoding-type", "url")];
        query.extend([("key-marker", at.key.as_str()), ("version-id-marker", &at.version)]);
        query.retain(|(_, value)| !value.is_empty());
        let query = SignedUrlOptions::new().with_query(query).with_query([("versions", "")]);
        let bucket = Path::default();
        let url = self.s3.signed_url_opts(Method::GET, &bucket, SIGNATURE_LIFETIME, &query).await?;
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.as_str().parse().map_err(|_| unreadable("the URL is too long"))?;

        let reply = client.execute(request).await.map_err(|error| Failure::of_error(&error))?;
        let (status, mut body) = (reply.status(), Vec::new());
        let mut pieces = reply.into_body().bytes_stream();
        while let Some(piece) =
            pieces.try_next().await.map_err(|error| Failure::of_error(&error))?
        {
            body.extend_from_slice(&piece);
            if body.len() > MAX_REPLY {
                return Err(unreadable("the reply is too long"));
            }
        }
        let body = String::from_utf8_lossy(&body);
        if !status.is_success() {
            return Err(Failure::of_reply(status.as_u16(), &body));
        }
        parse(&body, &self.prefix)
    }
}

#[derive(Deserialize)]
struct Reply {
    #[serde(rename = "$value", default)]
    elements: Vec<Element>,
}

#[derive(Deserialize)]
enum Element {
    Version(Entry),
    DeleteMarker(Entry),
    IsTruncated(bool),
    NextKeyMarker(String),
    NextVersionIdMarker(String),
    EncodingType(String),
    #[serde(other)]
    Other,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Entry {
    key: String,
    version_id: String,
    is_latest: bool,
    last_modified: String,
    size: u64,
    e_tag: String,
    storage_class: String,
}

fn parse(xml: &str, prefix: &str) -> Result<Page, Failure> {
    // A store that does not know the request lists the current objects instead.
    if xml.contains("<ListBucketResult") {
        return Err(Failure::new(Cause::Unsupported, "it has no versions", "use object lock"));
    }
    let Reply { elements } =
        quick_xml::de::from_str(xml).map_err(|error| unreadable(&error.to_string()))?;
    let is_encoded =
        elements.iter().any(|one| matches!(one, Element::EncodingType(kind) if kind == "url"));
    let decode = |key: String| if is_encoded { url_decode(&key) } else { key };
    let (mut versions, mut next, mut is_truncated) = (Vec::new(), Position::default(), None);
    for element in elements {
        let is_marker = matches!(element, Element::DeleteMarker(_));
        match element {
            Element::Version(entry) | Element::DeleteMarker(entry) => {
                let Entry { key, version_id: id, is_latest, size, e_tag, storage_class, .. } =
                    entry;
                let time = entry.last_modified.parse::<jiff::Timestamp>();
                let time = time.map_err(|_| unreadable("a version has no time"))?;
                let Some(name) = decode(key).strip_prefix(prefix).map(str::to_owned) else {
                    continue;
                };
                let content = (!is_marker).then_some(Content { size, etag: e_tag, storage_class });
                let created = Timestamp(time.as_millisecond());
                versions.push(Version { name, id, created, is_latest, content });
            }
            Element::IsTruncated(value) => is_truncated = Some(value),
            Element::NextKeyMarker(key) => next.key = decode(key),
            Element::NextVersionIdMarker(version) => next.version = version,
            Element::EncodingType(_) | Element::Other => {}
        }
    }
    match is_truncated {
        Some(false) => Ok(Page { versions, next: None }),
        Some(true) if !next.key.is_empty() => Ok(Page { versions, next: Some(next) }),
        _ => Err(unreadable("the reply does not say where it continues")),
    }
}

fn url_decode(text: &str) -> String {
    let pair = format!("={text}");
    url::form_urlencoded::parse(pair.as_bytes()).map(|(_, value)| value).collect()
}

fn unreadable(why: &str) -> Failure {
    let why = format!("cannot list the versions of its objects ({why})");
    Failure::new(Cause::Other, &why, "check that the option `endpoint` leads to an S3 server")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_markers_keep_their_order_and_names_are_decoded() {
        let time = "<LastModified>1970-01-01T00:00:01Z</LastModified><Owner><ID>x</ID></Owner>";
        let xml = format!(
            "<ListVersionsResult><Name>b</Name><KeyMarker/><IsTruncated>true</IsTruncated>\
             <NextKeyMarker>k/a%5B</NextKeyMarker><NextVersionIdMarker>1</NextVersionIdMarker>\
             <Version><Key>k/a+%2B</Key><VersionId>3</VersionId><Size>5</Size>{time}</Version>\
             <DeleteMarker><Key>k/a+%2B</Key><VersionId>2</VersionId>{time}</DeleteMarker>\
             <Version><Key>k/a+%2B</Key><VersionId>1</VersionId><Size>7</Size>{time}</Version>\
             <EncodingType>url</EncodingType></ListVersionsResult>"
        );
        let Page { versions, next } = parse(&xml, "k/").unwrap();
        let sizes = versions.iter().map(|one| one.content.as_ref().map(|content| content.size));
        assert_eq!(Vec::from_iter(sizes), [Some(5), None, Some(7)]);
        assert!(versions.iter().all(|one| one.name == "a +" && one.created == Timestamp(1_000)));
        assert_eq!(next, Some(Position { key: "k/a[".to_owned(), version: "1".to_owned() }));
        assert!(parse("<html><body>Sign in</body></html>", "k/").is_err());
    }
}
