//! Adds and removes the editor that all spaces get in the browser.

use knot_core::{
    agent::query::is_checksum,
    model::{Editor, EditorRelease},
};
use knot_facts::editor::{Archives, Contents, Error};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    auth::roles::Permission,
    problem::{Code, Problem},
};
use tokio::io::AsyncRead;

/// Maximum length of an address, in bytes.
const MAX_URL_LEN: usize = 2_000;

/// Checks that a caller may choose a program that runs in every space.
pub fn check(caller: &Caller) -> Result<(), Problem> {
    permissions::check(caller, Action::HostPolicy)?;
    let why = "you may not manage the editor: it runs in every space, so you also need the permission `enter-spaces`";
    caller
        .may(Permission::EnterSpaces)
        .then_some(())
        .ok_or_else(|| Problem::new(Code::Forbidden, why))
}

/// Adds the release in an archive that the caller sends.
pub async fn upload(
    app: &App,
    caller: &Caller,
    archive: impl AsyncRead,
    checksum: Option<&str>,
) -> Result<(), Problem> {
    check(caller)?;
    let checksum = checksum.map(read_checksum).transpose()?;
    let stored = archives(app)?.store(archive, checksum.as_deref()).await;
    add(app, caller, stored.map_err(problem)?, "").await
}

/// Adds the release at an address.
pub async fn fetch(app: &App, caller: &Caller, url: &str, checksum: &str) -> Result<(), Problem> {
    check(caller)?;
    let url = reqwest::Url::parse(url.trim()).ok().filter(|url| {
        ["http", "https"].contains(&url.scheme())
            && url.as_str().len() <= MAX_URL_LEN
            && !url.authority().contains('@')
    });
    let invalid = "invalid address: expected https://HOST/PATH, without a user or a password";
    let url = url.ok_or_else(|| Problem::new(Code::InvalidValue, invalid).of_field("url"))?;
    let checksum = read_checksum(checksum)?;
    let stored = archives(app)?.download(url.as_str(), &checksum).await;
    // A query may be a signature, and documents keep their history.
    add(
        app,
        caller,
        stored.map_err(problem)?,
        if url.query().is_some() { "" } else { url.as_str() },
    )
    .await
}

/// Removes all releases. Open editors lose their connections.
/// The editor's programs in a space end with its next stop.
pub async fn remove(app: &App, caller: &Caller) -> Result<(), Problem> {
    check(caller)?;
    let edit = app.replica.put::<Editor, _>(Editor::id(), caller.author(), |editor| {
        editor.retain_keys(Editor::releases, |_| false);
        Ok(())
    });
    Ok(edit.await.map(drop)?)
}

async fn add(
    app: &App,
    caller: &Caller,
    (checksum, contents): (String, Contents),
    url: &str,
) -> Result<(), Problem> {
    // A transfer takes minutes.
    check(&caller.now(app).ok_or_else(|| {
        Problem::new(Code::Unauthenticated, "your session has ended: sign in again")
    })?)?;
    let mut release = EditorRelease::default();
    (release.checksum, release.version, release.url) = (checksum, contents.version, url.to_owned());
    let edit = app.replica.put::<Editor, _>(Editor::id(), caller.author(), move |editor| {
        editor.put(Editor::releases, &contents.architecture.to_owned(), release.to_string());
        Ok(())
    });
    Ok(edit.await.map(drop)?)
}

/// Reads a checksum as release pages and `sha256sum` show it.
fn read_checksum(text: &str) -> Result<String, Problem> {
    let text = text.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
    let digits = text.trim_start_matches("sha256:");
    let invalid = || {
        Problem::new(Code::InvalidValue, "invalid checksum: expected the 64 digits of SHA-256")
            .of_field("sha256")
    };
    is_checksum(digits).then(|| digits.to_owned()).ok_or_else(invalid)
}

fn archives(app: &App) -> Result<&Archives, Problem> {
    app.editors.get().ok_or_else(|| {
        Problem::new(Code::NotSupported, "this server stores no editor: use another one")
    })
}

fn problem(error: Error) -> Problem {
    let detail = format!("cannot add the editor: {error}");
    match error {
        Error::TooLarge => Problem::new(Code::TooLarge, detail),
        Error::Disk(_) => Problem::new(Code::StorageFailed, detail),
        Error::Checksum(_) => Problem::new(Code::InvalidValue, detail).of_field("sha256"),
        _ => Problem::new(Code::InvalidValue, detail),
    }
}
