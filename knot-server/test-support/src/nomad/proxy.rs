//! A proxy in front of the real Nomad, for failures that a shared cluster cannot be made to show at a
//! chosen moment. It also records the registrations of jobs, and serves an agent.
//!
//! The only response that it makes up is [`NO_LEADER`].

use std::{fs, sync::Arc};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::{IntoResponse as _, Response},
    routing::get,
};
use knot_drivers::Archive;
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Identity};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::{Nomad, TLS_FILES};

/// The response of a server without a leader.
pub const NO_LEADER: (u16, &str) = (500, "No cluster leader");

/// Faults that a test can switch on.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// Every request fails as on a server without a leader.
    pub no_leader: bool,
    /// Number of registrations that get a wrong index, as if another server had updated the job first.
    pub conflicts: u32,
}

/// An accepted registration of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The job's id.
    pub job: String,
    /// The job's generation.
    pub generation: String,
    /// The change of the desired state that the job names.
    pub desired_change: String,
    pub stop: bool,
}

/// The proxy. It accepts plain HTTP, and stops on drop.
pub struct Proxy {
    /// The URL of the proxy.
    pub address: String,
    shared: Arc<Shared>,
    _stop: oneshot::Sender<()>,
}

struct Shared {
    client: Client,
    nomad: String,
    faults: Mutex<Faults>,
    registrations: Mutex<Vec<Registration>>,
}

impl Proxy {
    /// Starts a proxy that also serves this agent. rustls must have its default provider.
    pub fn start(nomad: &Nomad, agent: Archive) -> Self {
        let [ca, cert, key] = TLS_FILES.map(|file| fs::read(nomad.directory.join(file)).unwrap());
        let client = Client::builder()
            .tls_certs_only([Certificate::from_pem(&ca).unwrap()])
            .identity(Identity::from_pem(&[cert, key].concat()).unwrap())
            .no_proxy();
        let shared = Arc::new(Shared {
            client: client.build().unwrap(),
            nomad: nomad.address.clone(),
            faults: Mutex::default(),
            registrations: Mutex::default(),
        });
        let path = agent.path();
        let app = Router::new()
            .route(&path, get(move || async move { agent.bytes() }))
            .fallback(forward)
            .with_state(Arc::clone(&shared));
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let (_stop, stopped) = oneshot::channel();
        // Tests block their own threads.
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                tokio::spawn(axum::serve(listener, app).into_future());
                stopped.await.ok();
            });
        });
        Self { address, shared, _stop }
    }

    pub fn fault(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.shared.faults.lock());
    }

    /// Returns all accepted registrations, oldest first.
    pub fn registrations(&self) -> Vec<Registration> {
        self.shared.registrations.lock().clone()
    }
}

async fn forward(
    State(shared): State<Arc<Shared>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    mut body: Bytes,
) -> Response {
    if shared.faults.lock().no_leader {
        return (StatusCode::from_u16(NO_LEADER.0).unwrap(), NO_LEADER.1).into_response();
    }
    let mut registration = None;
    if method == Method::POST && uri.path() == "/v1/jobs" {
        let mut request: Value = serde_json::from_slice(&body).unwrap();
        let mut faults = shared.faults.lock();
        if faults.conflicts > 0 {
            faults.conflicts -= 1;
            request["JobModifyIndex"] = json!(1);
            body = request.to_string().into();
        }
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let job = &request["Job"];
        registration = Some(Registration {
            job: text(&job["ID"]),
            generation: text(&job["Meta"]["knot_generation"]),
            desired_change: text(&job["Meta"]["knot_desired_change"]),
            stop: job["Stop"] == true,
        });
    }
    let mut request = shared.client.request(method, format!("{}{uri}", shared.nomad)).body(body);
    if let Some(token) = headers.get("x-nomad-token") {
        request = request.header("x-nomad-token", token);
    }
    let Ok(response) = request.send().await else { return StatusCode::BAD_GATEWAY.into_response() };
    let (status, mut headers) = (response.status(), HeaderMap::new());
    if let Some(index) = response.headers().get("x-nomad-index") {
        headers.insert("x-nomad-index", index.clone());
    }
    shared.registrations.lock().extend(registration.filter(|_| status.is_success()));
    (status, headers, response.bytes().await.unwrap_or_default()).into_response()
}
