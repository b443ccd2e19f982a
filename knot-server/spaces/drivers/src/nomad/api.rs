//! The part of Nomad's HTTP API that spaces need: <https://developer.hashicorp.com/nomad/api-docs>.
//!
//! Nomad responds with HTTP 500 to many requests that it has understood. Only the message shows
//! what it means: that something does not exist, or that another change came first. This module is
//! the only one that interprets these messages.

use std::time::Duration;

use knot_engine::{Error, Platform};
use reqwest::{Method, StatusCode, Url};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::model::{Allocation, Evaluation, JobStub, Plan, Registered};

/// How long Nomad may take to respond.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a blocking query may wait for a change. Nomad adds up to a sixteenth of it.
const QUERY_WAIT: Duration = Duration::from_secs(10);
/// Maximum size of a response, in bytes.
const MAX_RESPONSE_LEN: usize = 64 << 20;
/// Maximum length of an error message from Nomad, in bytes.
const MAX_ERROR_LEN: usize = 1_000;

/// Parts of the messages which say that something does not exist.
const MISSING: [&str; 4] =
    ["not found", "no such volume", "unknown allocation", "error: unknown node"];
/// Parts of the messages from or about a CSI plugin. Their "not found" does not mean the volume.
const OF_PLUGIN: [&str; 3] = ["csi.controller", "plugin not found", "\" for volume \""];

/// A client for a Nomad server.
pub(super) struct Api {
    http: reqwest::Client,
    address: Url,
    token: Option<String>,
    region: Option<String>,
}

/// Why a request failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// Nomad did not respond in time. The request may have been carried out.
    NoResponse(String),
    /// What was requested does not exist.
    NotFound,
    /// Another server has changed the job or variable since it was read. Nothing was done.
    Conflict,
    /// The token is missing or invalid, or lacks a right. Contains Nomad's message.
    Forbidden(String),
    /// Nomad rejected the request. Contains its message.
    Rejected(String),
}

/// The result of a request to Nomad.
pub(super) type EngineResult<T> = Result<T, Failure>;

/// A response with its index. A later query can wait for a change after this index.
pub(super) struct Indexed<T> {
    pub(super) value: T,
    pub(super) index: u64,
}

impl Api {
    pub(super) fn new(
        http: reqwest::Client,
        address: Url,
        token: Option<String>,
        region: Option<String>,
    ) -> Self {
        Self { http, address, token, region }
    }

    /// Returns Nomad's version.
    pub(super) async fn version(&self) -> EngineResult<String> {
        // This request needs no token, and succeeds only if Nomad has a leader.
        let _leader: Value = self.get("v1/status/leader", &[]).await?;
        let own = self.get::<Value>("v1/agent/self", &[]).await;
        let version = |own: &Value| own.pointer("/member/Tags/build")?.as_str().map(str::to_owned);
        Ok(own.ok().as_ref().and_then(version).unwrap_or_else(|| "unknown version".to_owned()))
    }

    /// Returns the jobs of any namespace whose id has this prefix, with their metadata.
    pub(super) async fn jobs(&self, prefix: &str) -> EngineResult<Vec<JobStub>> {
        let query = [("namespace", "*"), ("meta", "true"), ("prefix", prefix)];
        let jobs: Option<Vec<JobStub>> = self.get("v1/jobs", &query).await?;
        Ok(jobs.unwrap_or_default())
    }

    /// Returns the allocations, in any namespace, of jobs whose id has this prefix.
    pub(super) async fn allocations_of_jobs(&self, prefix: &str) -> EngineResult<Vec<Allocation>> {
        let filter = format!("JobID matches \"^{prefix}\"");
        let query = [("namespace", "*"), ("filter", &filter)];
        let allocations: Option<Vec<Allocation>> = self.get("v1/allocations", &query).await?;
        Ok(allocations.unwrap_or_default())
    }

    /// Returns a complete job, as Nomad stores it.
    pub(super) async fn job(&self, namespace: &str, id: &str) -> EngineResult<Option<Value>> {
        optional(self.get(&format!("v1/job/{id}"), &[("namespace", namespace)]).await)
    }

    /// Returns a job's allocations. With an index, waits until there is a change after it, or the
    /// wait is over.
    pub(super) async fn allocations(
        &self,
        namespace: &str,
        job: &str,
        after: Option<u64>,
    ) -> EngineResult<Indexed<Vec<Allocation>>> {
        let path = format!("v1/job/{job}/allocations");
        let (index, wait) = (after.unwrap_or(0).to_string(), format!("{}s", QUERY_WAIT.as_secs()));
        let mut query = vec![("namespace", namespace)];
        if after.is_some() {
            query.extend([("index", index.as_str()), ("wait", wait.as_str())]);
        }
        let (value, index): (Option<Vec<Allocation>>, _) = self
            .read(
                self.request(Method::GET, &path, &query)?
                    .timeout(RESPONSE_TIMEOUT + QUERY_WAIT * 2),
            )
            .await?;
        Ok(Indexed { value: value.unwrap_or_default(), index })
    }

    /// Returns the scheduler's results for a job, in no particular order.
    pub(super) async fn evaluations(
        &self,
        namespace: &str,
        job: &str,
    ) -> EngineResult<Vec<Evaluation>> {
        let path = format!("v1/job/{job}/evaluations");
        let evaluations: Option<Vec<Evaluation>> =
            self.get(&path, &[("namespace", namespace)]).await?;
        Ok(evaluations.unwrap_or_default())
    }

    /// Registers a job if its index is still the given one; 0 means that the job must not exist.
    pub(super) async fn register(
        &self,
        namespace: &str,
        job: &Value,
        index: u64,
    ) -> EngineResult<Registered> {
        let body = json!({ "Job": job, "EnforceIndex": true, "JobModifyIndex": index });
        self.send(Method::POST, "v1/jobs", &[("namespace", namespace)], &body).await
    }

    /// Asks the scheduler what it would do with a job. Changes nothing.
    pub(super) async fn plan(&self, namespace: &str, id: &str, job: &Value) -> EngineResult<Plan> {
        let path = format!("v1/job/{id}/plan");
        self.send(Method::POST, &path, &[("namespace", namespace)], &json!({ "Job": job })).await
    }

    /// Succeeds if the client that an allocation is placed on responds, and still has it.
    pub(super) async fn ask_client(&self, allocation: &Allocation) -> EngineResult<()> {
        let path = format!("v1/client/allocation/{}/stats", allocation.id);
        let query = [("namespace", allocation.namespace.as_str())];
        self.get::<Value>(&path, &query).await.map(drop)
    }

    /// Removes a job permanently. This has no compare-and-set, so use it only for stopped jobs.
    pub(super) async fn purge(&self, namespace: &str, job: &str) -> EngineResult<()> {
        let path = format!("v1/job/{job}");
        self.delete(&path, &[("namespace", namespace), ("purge", "true")]).await
    }

    /// Parses a job in HCL, and returns it as JSON with Nomad's defaults.
    pub(super) async fn parse(&self, namespace: &str, hcl: &str) -> EngineResult<Value> {
        let body = json!({ "JobHCL": hcl, "Canonicalize": true });
        self.send(Method::POST, "v1/jobs/parse", &[("namespace", namespace)], &body).await
    }

    /// Sends a signal to a task.
    pub(super) async fn signal(
        &self,
        namespace: &str,
        allocation: &str,
        task: &str,
        signal: &str,
    ) -> EngineResult<()> {
        let path = format!("v1/client/allocation/{allocation}/signal");
        let body = json!({ "Signal": signal, "Task": task });
        let _: Value = self.send(Method::POST, &path, &[("namespace", namespace)], &body).await?;
        Ok(())
    }

    /// Returns the last bytes that a task wrote to stdout or stderr.
    pub(super) async fn log(
        &self,
        namespace: &str,
        allocation: &str,
        task: &str,
        output: &str,
        bytes: usize,
    ) -> EngineResult<Vec<u8>> {
        let path = format!("v1/client/fs/logs/{allocation}");
        let offset = bytes.to_string();
        let query = [
            ("namespace", namespace),
            ("task", task),
            ("type", output),
            ("origin", "end"),
            ("offset", &offset),
            ("plain", "true"),
        ];
        let response = self.send_request(self.request(Method::GET, &path, &query)?).await?;
        body(response, bytes).await
    }

    /// Creates a namespace, or changes its description.
    pub(super) async fn put_namespace(&self, name: &str, description: &str) -> EngineResult<()> {
        let body = json!({ "Name": name, "Description": description });
        let request = self.request(Method::POST, "v1/namespace", &[])?.json(&body);
        self.send_request(request).await.map(drop)
    }

    /// Writes a variable, if the query's `cas` allows it.
    pub(super) async fn put_variable(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> EngineResult<()> {
        self.send_request(self.request(Method::PUT, path, query)?.json(body)).await.map(drop)
    }

    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> EngineResult<T> {
        Ok(self.read(self.request(Method::GET, path, query)?).await?.0)
    }

    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: &impl Serialize,
    ) -> EngineResult<T> {
        Ok(self.read(self.request(method, path, query)?.json(body)).await?.0)
    }

    pub(super) async fn delete(&self, path: &str, query: &[(&str, &str)]) -> EngineResult<()> {
        self.send_request(self.request(Method::DELETE, path, query)?).await.map(drop)
    }

    pub(super) fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
    ) -> EngineResult<reqwest::RequestBuilder> {
        let url = self.address.join(path).map_err(|error| Failure::Rejected(error.to_string()))?;
        let mut request = self.http.request(method, url).timeout(RESPONSE_TIMEOUT).query(query);
        if let Some(region) = &self.region {
            request = request.query(&[("region", region)]);
        }
        if let Some(token) = &self.token {
            request = request.header("X-Nomad-Token", token);
        }
        Ok(request)
    }

    async fn read<T: DeserializeOwned>(
        &self,
        request: reqwest::RequestBuilder,
    ) -> EngineResult<(T, u64)> {
        let response = self.send_request(request).await?;
        let index = response.headers().get("X-Nomad-Index").and_then(|index| index.to_str().ok());
        let index = index.and_then(|index| index.parse().ok()).unwrap_or(0);
        let bytes = body(response, MAX_RESPONSE_LEN).await?;
        let value = serde_json::from_slice(&bytes)
            .map_err(|error| Failure::Rejected(format!("invalid response: {error}")))?;
        Ok((value, index))
    }

    pub(super) async fn send_request(
        &self,
        request: reqwest::RequestBuilder,
    ) -> EngineResult<reqwest::Response> {
        let response = request.send().await.map_err(|error| self.not_sent(error))?;
        if response.status().is_success() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let status = response.status().as_u16();
        let message = body(response, MAX_ERROR_LEN).await?;
        let message = String::from_utf8_lossy(&message).trim().to_owned();
        let note = if matches!(status, 403 | 407 | 502..=504) {
            self.note_on_proxy()
        } else {
            String::new()
        };
        Err(classify(status, message + &note))
    }

    /// Names the proxy that the server's environment has for Nomad; empty if there is none.
    fn note_on_proxy(&self) -> String {
        let way = super::tls::way_to_nomad();
        let note = |proxy| {
            format!(" (the server's environment has the proxy {proxy}; add Nomad to `NO_PROXY`)")
        };
        way.proxy_for(self.address.as_str()).map(note).unwrap_or_default()
    }

    fn not_sent(&self, error: reqwest::Error) -> Failure {
        let is_late = error.is_timeout();
        let mut cause = knot_core::with_causes(&error.without_url());
        // A server that rejects the client's certificate often just closes the connection.
        if self.address.scheme() == "https" && !is_late && !cause.contains("refused") {
            cause += " (TLS depends on `nomad.ca_file`, `nomad.cert_file`, `nomad.key_file` and \
                      `nomad.server_name`)";
        }
        Failure::NoResponse(cause + &self.note_on_proxy())
    }
}

/// Interprets an unsuccessful response.
pub(super) fn classify(status: u16, message: String) -> Failure {
    let lower_case = message.to_ascii_lowercase();
    let is_missing = MISSING.iter().any(|part| lower_case.contains(part))
        || lower_case.starts_with("unknown node");
    let is_missing = is_missing && !OF_PLUGIN.iter().any(|part| lower_case.contains(part));
    // A conflict on a variable has its own status; on a job, only the message shows it.
    if status == 409 || lower_case.contains("enforcing job modify index") {
        Failure::Conflict
    } else if status == 403 || lower_case.ends_with("rpc error: permission denied") {
        Failure::Forbidden(message)
    } else if lower_case.contains("no path to node") {
        // The status is 404, but what was requested may well exist on that node.
        Failure::Rejected(format!("its node does not respond: {message}"))
    } else if status == 404 || (status == 500 && is_missing) {
        Failure::NotFound
    } else if matches!(status, 429 | 502..=504) || lower_case.contains("no cluster leader") {
        Failure::NoResponse(format!("HTTP {status}: {message}"))
    } else {
        Failure::Rejected(format!("HTTP {status}: {message}"))
    }
}

/// Reads the body of a response, but no more than `max_len` bytes.
async fn body(mut response: reqwest::Response, max_len: usize) -> EngineResult<Vec<u8>> {
    let mut bytes = Vec::new();
    while bytes.len() < max_len {
        let Some(chunk) = response.chunk().await.map_err(no_response)? else { break };
        bytes.extend_from_slice(&chunk);
    }
    bytes.truncate(max_len);
    Ok(bytes)
}

pub(super) fn no_response(error: reqwest::Error) -> Failure {
    Failure::NoResponse(knot_core::with_causes(&error.without_url()))
}

/// Turns [`Failure::NotFound`] into `None`.
pub(super) fn optional<T>(result: EngineResult<T>) -> EngineResult<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Failure::NotFound) => Ok(None),
        Err(failure) => Err(failure),
    }
}

impl Failure {
    /// Converts the failure to an error of the engine, which could not do `action`.
    pub(super) fn into_error(self, action: &'static str) -> Error {
        let platform = Platform::Nomad;
        match self {
            Self::NoResponse(cause) => Error::Unreachable { platform, cause },
            Self::NotFound => Error::Unknown { platform, action, cause: "not found".to_owned() },
            Self::Conflict => {
                let cause = "another server changed the job at the same time".to_owned();
                Error::Unknown { platform, action, cause }
            }
            Self::Forbidden(message) => {
                let cause = format!(
                    "{message}; set `nomad.token_file` to a token with the policy from the manual's \
                     page Nomad"
                );
                Error::Unknown { platform, action, cause }
            }
            Self::Rejected(cause) if cause.contains("no space left on device") => {
                Error::DiskFull { platform, cause }
            }
            Self::Rejected(cause) => Error::Unknown { platform, action, cause },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_recognised_by_nomads_messages() {
        let means = |status, message: &str| classify(status, message.to_owned());
        assert!(matches!(means(404, "job not found"), Failure::NotFound));
        assert!(matches!(means(500, "volume not found: knot-1"), Failure::NotFound));
        for conflict in [
            "Enforcing job modify index 0: job already exists",
            "Enforcing job modify index 3: job exists with conflicting job modify index: 11",
            "Enforcing job modify index 5: job does not exist",
        ] {
            assert!(matches!(means(500, conflict), Failure::Conflict), "{conflict}");
        }
        assert!(matches!(means(500, "No cluster leader"), Failure::NoResponse(_)));
        assert!(matches!(means(403, "Permission denied"), Failure::Forbidden(_)));
        assert!(matches!(means(403, "ACL token not found"), Failure::Forbidden(_)));
        assert!(matches!(means(500, "Unknown node 06d6f135"), Failure::NotFound));
        assert!(matches!(means(404, "No path to node"), Failure::Rejected(_)));
        for of_plugin in ["CSI.ControllerDeleteVolume: pool not found", "plugin not found: ceph"] {
            assert!(matches!(means(500, of_plugin), Failure::Rejected(_)), "{of_plugin}");
        }
        let silent = "volume cannot be removed from unknown node without force=true";
        assert!(matches!(means(500, silent), Failure::Rejected(_)));
    }
}
