//! The page on which users set up an authenticator app, with its QR code.

use std::fmt::Write as _;

use askama::Template;
use axum::{
    extract::State,
    http::Uri,
    response::{IntoResponse as _, Response},
};
use knot_core::replica::CausalityToken;
use knot_server_http::html::html;
use knot_server_rules::accounts::second_factor::check_may_set_up;
use knot_server_state::{
    access::lookup::own_account, app::App, auth::Authenticator, problem::Problem,
};
use qrcode::{Color, QrCode};

use super::{Chrome, visitor::Visitor};

/// Width of the empty border around a QR code, in modules. Without it, apps do not find the code.
const BORDER: usize = 4;

/// `/account/second-factor`: a new secret for an authenticator app. The server stores it only once
/// the user has confirmed it with a code.
#[derive(Template)]
#[template(path = "second_factor.html")]
pub struct SecondFactorPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The secret, for apps that cannot scan the image.
    pub secret: String,
    /// The secret and the names of the user and the server.
    pub image: QrImage,
}

/// A QR code as an SVG path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QrImage {
    /// Width and height of the image.
    pub size: usize,
    /// The path of its dark parts.
    pub path: String,
}

impl QrImage {
    /// Draws a text, or returns `None` if it is too long.
    pub fn new(text: &str) -> Option<Self> {
        let code = QrCode::new(text).ok()?;
        let width = code.width();
        let mut path = String::new();
        for (at, colour) in code.into_colors().into_iter().enumerate() {
            if colour == Color::Dark {
                let (x, y) = (at % width + BORDER, at / width + BORDER);
                // Writing to a string cannot fail.
                let _ = write!(path, "M{x} {y}h1v1h-1z");
            }
        }
        Some(Self { size: width + 2 * BORDER, path })
    }
}

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    let user = own_account(&app, &visitor.caller);
    let user = match user.and_then(|user| check_may_set_up(&visitor.caller, &user).map(|()| user)) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let authenticator = Authenticator::generate();
    let Some(image) = QrImage::new(&authenticator.url(&user.name, &host(&app))) else {
        tracing::error!(user = %user.id(), "the address of an authenticator app is too long");
        return visitor.show_problem(Problem::internal());
    };
    let Visitor { caller, chrome } = visitor;
    let page = html(&SecondFactorPage { chrome, secret: authenticator.secret(), image });
    caller.answer(page, &CausalityToken::new()).into_response()
}

/// Returns the host name of this server. It tells the clusters in an authenticator app apart.
fn host(app: &App) -> String {
    let address = app.address().parse::<Uri>().ok();
    let host = address.as_ref().and_then(Uri::host);
    // The brackets of an IPv6 address would have to be escaped.
    host.filter(|host| !host.starts_with('[')).unwrap_or("knot").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_qr_code_begins_with_the_corner_of_its_finder_pattern() {
        let image = QrImage::new("otpauth://totp/knot:anna@knot.example?secret=A").unwrap();
        assert!(image.path.starts_with("M4 4h1v1h-1zM5 4h1v1h-1z"), "{image:?}");
        // Version 3 or 4, depending on the length of the text.
        assert!([29 + 8, 33 + 8].contains(&image.size), "{image:?}");
        assert_eq!(QrImage::new(&"x".repeat(5_000)), None);
    }
}
