//! Access to ports: users, shares, and how a browser signs in.

use super::*;

#[tokio::test]
async fn only_users_of_a_space_can_open_its_ports() {
    let fixture = Fixture::start().await;
    let opened = fetch(token(fixture.get("/echo?a=%20b"), &fixture.anna)).await.ok();
    assert_eq!((&opened["method"], &opened["path"]), (&json!("GET"), &json!("/echo?a=%20b")));
    assert_eq!(opened["headers"]["host"], fixture.host());
    assert_eq!(opened["headers"]["x-forwarded-host"], fixture.host());
    assert!(opened["headers"].get("authorization").is_none(), "{opened}");
    // By the name of the port, and by the space's id.
    let by_name = fixture.host_of("app");
    fetch(token(fixture.request_to(&by_name, Method::GET, "/echo"), &fixture.anna)).await.ok();
    let id = fixture.space.replace('-', "");
    let by_id = format!("{}--{id}.{DOMAIN}:{}", fixture.program, fixture.address.port());
    fetch(token(fixture.request_to(&by_id, Method::GET, "/echo"), &fixture.anna)).await.ok();

    fetch(token(fixture.get("/echo"), &fixture.bert)).await.problem("not_found");
    fetch(fixture.get("/echo")).await.problem("unauthenticated");
    let from_page = fetch(fixture.get("/echo").header(header::ORIGIN, fixture.origin())).await;
    assert!(from_page.text.contains("open this port in a tab"), "{}", from_page.text);
    from_page.problem("unauthenticated");
    // A missing space gives the same responses.
    let missing_host = fixture.host().replace("web", "nothing");
    fetch(token(fixture.request_to(&missing_host, Method::GET, "/"), &fixture.bert))
        .await
        .problem("not_found");
    fetch(fixture.request_to(&missing_host, Method::GET, "/")).await.problem("unauthenticated");

    let shares = format!("/spaces/{}/shares", fixture.space);
    fixture.anna.post(&shares, json!({"user": "bert"})).await.ok();
    fetch(token(fixture.get("/echo"), &fixture.bert)).await.ok();
}

#[tokio::test]
async fn a_port_can_be_opened_to_signed_in_users_or_to_everybody() {
    let fixture = Fixture::start().await;
    fixture.set_access("signed-in").await;
    fetch(token(fixture.get("/echo"), &fixture.bert)).await.ok();
    fetch(fixture.get("/echo")).await.problem("unauthenticated");
    fixture.set_access("public").await;
    fetch(fixture.get("/echo")).await.ok();
    // Pages of other sites can use a public port.
    fetch(fixture.get("/echo").header("sec-fetch-site", "cross-site")).await.ok();

    let listed = fixture.anna.get("/spaces/web/ports").await.ok();
    let url = format!("{}/", fixture.origin());
    assert_eq!(
        listed["ports"][1],
        json!({"number": fixture.program, "name": "app", "protocol": "http", "access": "public", "url": url})
    );
    assert_eq!((&listed["any_port"], &listed["any_url"]), (&json!(false), &json!(null)));
    fixture.apply_template("any_port: true\n").await;
    let listed = fixture.anna.get("/spaces/web/ports").await.ok();
    assert_eq!(listed["any_url"], format!("http://{}/", fixture.host_of("PORT")));
    let path = format!("/spaces/web/ports/{}", fixture.program);
    fixture.bert.put(&path, json!({"access": "public"})).await.problem("not_found");
    fixture.anna.delete(&path).await.ok();
    fetch(fixture.get("/echo")).await.problem("unauthenticated");
}

#[tokio::test]
async fn only_ports_that_the_template_allows_are_open() {
    let fixture = Fixture::start().await;
    let closed_host = fixture.host_of(4);
    fetch(token(fixture.request_to(&closed_host, Method::GET, "/"), &fixture.anna))
        .await
        .problem("port_closed");
    fetch(token(fixture.request_to(&closed_host, Method::GET, "/"), &fixture.bert))
        .await
        .problem("not_found");
    let path = format!("/spaces/{}/ports/4", fixture.space);
    fixture.anna.put(&path, json!({"access": "public"})).await.problem("port_closed");
    fixture.apply_template("any_port: true\n").await;
    let opened =
        fetch(token(fixture.request_to(&closed_host, Method::GET, "/"), &fixture.anna)).await;
    opened.problem("not_listening");
    fixture.apply_template("features: {ports: false}\n").await;
    let problem = fetch(token(fixture.get("/echo"), &fixture.anna)).await.problem("port_closed");
    assert!(problem["detail"].as_str().unwrap().contains("disables ports"), "{problem}");
}

#[tokio::test]
async fn a_browser_signs_in_to_a_port_through_knots_pages() {
    let fixture = Fixture::start().await;
    let port_cookie = fixture.port_cookie("anna").await;
    assert!(port_cookie.starts_with("knot-port="), "{port_cookie}");
    let cookie = format!("own=1; {port_cookie}; knot_session=x");
    let opened = fetch(fixture.get("/echo").header(header::COOKIE, &cookie)).await.ok();
    assert_eq!(opened["headers"]["cookie"], "own=1");
    // The cookie is valid for one port only.
    let other =
        fixture.request_to(&fixture.host_of(1), Method::GET, "/").header(header::COOKIE, &cookie);
    fetch(other).await.problem("unauthenticated");

    // A user who is not signed in to knot is sent to the sign-in page first.
    let (redirect, _) = fixture.visit_knot("", "/echo").await;
    assert_eq!(redirect.status, StatusCode::FOUND);
    assert!(location(&redirect).starts_with("/sign-in?next=/ports/enter%3Fto%3D"));
    // Users without access get the same page as for a missing port.
    let (rejected, _) = fixture.visit_knot(&fixture.session_cookie("bert").await, "/echo").await;
    assert_eq!(rejected.status, StatusCode::NOT_FOUND);
    assert!(rejected.text.contains("Port not found"));

    // A ticket is valid only in the browser that asked for it.
    let session = fixture.session_cookie("anna").await;
    let (back, state) = fixture.visit_knot(&session, "/echo").await;
    let path = location(&back).strip_prefix(&fixture.origin()).unwrap().to_owned();
    let (_, other_state) = fixture.visit_knot(&session, "/echo").await;
    for cookie in ["", &other_state] {
        let stolen = fetch(page(fixture.get(&path)).header(header::COOKIE, cookie)).await;
        assert_eq!(stolen.status, StatusCode::UNAUTHORIZED, "{cookie}");
        assert!(stolen.headers.get(header::SET_COOKIE).is_none());
    }
    let arrived = fetch(fixture.get(&path).header(header::COOKIE, state)).await;
    let set: Vec<_> = arrived.headers.get_all(header::SET_COOKIE).iter().collect();
    assert!(set[0].to_str().unwrap().contains("; HttpOnly; SameSite=Lax"));
    assert!(set[1].to_str().unwrap().starts_with("knot-port-state=; Max-Age=0"));
}

#[tokio::test]
async fn tickets_are_issued_only_for_ports() {
    let fixture = Fixture::start().await;
    let session = fixture.session_cookie("anna").await;
    let ties = "0".repeat(32);
    for target in [
        "http://evil.example/".to_owned(),
        format!("http://{}--web--anna.evil.example/", fixture.program),
        format!("https://{}/echo", fixture.host()),
        format!("http://{}--web--anna.{DOMAIN}:1/", fixture.program),
        format!("http://{}@evil.example/", fixture.host()),
        "//evil.example".to_owned(),
        "javascript:alert(1)".to_owned(),
    ] {
        let request = http().get(format!("http://{}/ports/enter", fixture.address));
        let request = request.query(&[("to", &target), ("ties", &ties)]);
        let rejected = fetch(request.header(header::COOKIE, &session)).await;
        assert_eq!(rejected.status, StatusCode::NOT_FOUND, "{target}");
    }
}

#[tokio::test]
async fn signing_out_or_losing_the_share_ends_access_at_once() {
    let fixture = Fixture::start().await;
    let open =
        async |cookie: &str| fetch(fixture.get("/echo").header(header::COOKIE, cookie)).await;
    let user = |name| users::find(&fixture.server.replica, name).unwrap().id();
    let shares = format!("/spaces/{}/shares", fixture.space);
    fixture.anna.post(&shares, json!({"user": "bert"})).await.ok();

    let (session, other_cookie) =
        (fixture.session_cookie("bert").await, fixture.port_cookie("bert").await);
    let (back, state) = fixture.visit_knot(&session, "/echo").await;
    let path = location(&back).strip_prefix(&fixture.origin()).unwrap().to_owned();
    let port_cookie = cookies(&fetch(fixture.get(&path).header(header::COOKIE, state)).await);
    open(&port_cookie).await.ok();
    // Signing out revokes only the cookies that this session has created.
    let sign_out = http().post(format!("http://{}/api/v1/sign-out", fixture.address));
    let sign_out =
        sign_out.header(header::COOKIE, &session).header("sec-fetch-site", "same-origin");
    assert_eq!(fetch(sign_out).await.status, StatusCode::NO_CONTENT);
    open(&port_cookie).await.problem("unauthenticated");
    open(&other_cookie).await.ok();
    let me = http().get(format!("http://{}/api/v1/me", fixture.address));
    fetch(me.header(header::COOKIE, session)).await.problem("unauthenticated");

    let unshare = format!("/spaces/{}/unshare", fixture.space);
    fixture.anna.post(&unshare, json!({"user": "bert"})).await.ok();
    open(&other_cookie).await.problem("not_found");
    fixture.anna.post(&shares, json!({"user": "bert"})).await.ok();
    open(&other_cookie).await.ok();
    let author = Author::Server(fixture.server.replica.me());
    users::sign_out_everywhere(&fixture.server.replica, user("bert"), author).await.unwrap();
    open(&other_cookie).await.problem("unauthenticated");
}

#[tokio::test]
async fn pages_of_other_users_cannot_use_a_visitors_cookie() {
    let fixture = Fixture::start().await;
    let port_cookie = fixture.port_cookie("anna").await;
    fixture.bert.create_space("evil", "app").await;
    fixture.anna.create_space("api", "app").await;
    let origin = |space: &str, owner: &str| {
        format!("http://{}--{space}--{owner}.{DOMAIN}:{}", fixture.program, fixture.address.port())
    };
    let post = async |headers: &[(&'static str, String)]| {
        let mut request = fixture
            .request_to(&fixture.host(), Method::POST, "/echo")
            .header(header::COOKIE, &port_cookie);
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        fetch(request).await
    };
    let site = |value: &str| ("sec-fetch-site", value.to_owned());
    post(&[]).await.ok();
    post(&[site("same-origin"), ("origin", fixture.origin())]).await.ok();
    post(&[("origin", fixture.origin())]).await.ok();
    post(&[site("same-site"), ("origin", origin("api", "anna"))]).await.ok();
    for headers in [
        vec![site("same-site"), ("origin", origin("evil", "bert"))],
        vec![site("cross-site"), ("origin", "https://evil.example".to_owned())],
        vec![("origin", origin("evil", "bert"))],
        vec![("origin", "null".to_owned())],
        vec![site("same-site")],
        // A submitted form, which can change something. A link cannot, and is accepted below.
        vec![
            site("same-site"),
            ("sec-fetch-mode", "navigate".to_owned()),
            ("sec-fetch-dest", "document".to_owned()),
        ],
    ] {
        post(&headers).await.problem("cross_origin");
    }
    let link = fixture
        .get("/echo")
        .header(header::COOKIE, &port_cookie)
        .header("sec-fetch-site", "cross-site");
    fetch(link.header("sec-fetch-mode", "navigate").header("sec-fetch-dest", "document"))
        .await
        .ok();
}

#[tokio::test]
async fn a_page_loads_scripts_and_frames_from_the_ports_of_its_owner() {
    let fixture = Fixture::start().await;
    let port_cookie = fixture.port_cookie("anna").await;
    fixture.bert.create_space("evil", "app").await;
    let page = |label: &str| format!("http://8000--{label}.{DOMAIN}:{}/", fixture.address.port());
    let load = async |(mode, kind): (&str, &str), page: &str, cookie: &str| {
        let request = fixture.get("/echo").header("sec-fetch-site", "same-site");
        let request = request.header("sec-fetch-mode", mode).header("sec-fetch-dest", kind);
        fetch(request.header(header::REFERER, page).header(header::COOKIE, cookie)).await
    };
    let (script, frame) = (("no-cors", "script"), ("navigate", "iframe"));
    assert!(load(script, &page("web--anna"), "").await.status.is_redirection());
    for kind in [script, frame] {
        load(kind, &page("web--anna"), &port_cookie).await.ok();
        for other in [page("evil--bert"), format!("https://evil.example/{}", page("web--anna"))] {
            load(kind, &other, &port_cookie).await.problem("cross_origin");
        }
    }
    fixture.set_access("public").await;
    load(script, &page("evil--bert"), &port_cookie).await.ok();
}

#[tokio::test]
async fn a_spaces_host_never_serves_knots_api_or_cookies() {
    let fixture = Fixture::start().await;
    fixture.set_access("public").await;
    // On a space's host, the program gets the paths of the API too.
    let me = fetch(token(fixture.get("/api/v1/me"), &fixture.anna)).await.ok();
    assert_eq!(me["path"], "/api/v1/me");
    for host in ["x", "a.b", "8080", "8080--a--b--c", "xn--a--b", ""] {
        let host = format!("{host}.{DOMAIN}:{}", fixture.address.port());
        let rejected =
            fetch(token(fixture.request_to(&host, Method::GET, "/api/v1/me"), &fixture.anna)).await;
        assert_eq!(rejected.status, StatusCode::NOT_FOUND, "{host}");
        assert_eq!(rejected.json()["code"], "not_found");
    }
    let by_path = http().get(format!("http://{}/api/v1/me", fixture.path_address));
    fetch(token(by_path, &fixture.anna)).await.problem("not_found");
    let main = fixture.request_to(&fixture.address.to_string(), Method::GET, "/api/v1/me");
    assert_eq!(fetch(token(main, &fixture.anna)).await.ok()["name"], "anna");

    let set = fetch(fixture.get("/cookies")).await;
    let set: Vec<_> = set.headers.get_all(header::SET_COOKIE).iter().collect();
    assert_eq!(set, ["own=1; Path=/"]);
}
