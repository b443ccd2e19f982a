//! Tasks of the fake Nomad: fetches the artifacts, runs the process, and releases the volume
//! claims.

use std::{fs, os::unix::process::ExitStatusExt, path::Path, process::Stdio, sync::Arc};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{Release, Shared};

pub(crate) async fn run(shared: Arc<Shared>, id: String) {
    let (group, driver_error) = shared.change(|inner| {
        inner
            .event(&id, json!({ "Type": "Received", "DisplayMessage": "Task received by client" }));
        (inner.allocation(&id).group.clone(), inner.faults.driver_error.clone())
    });
    let task = group["Tasks"][0].clone();
    let directory = shared.directory.join("allocations").join(&id);
    let failure = match prepare(&shared, &id, &group, &task, &directory).await {
        Err(failure) => Some(failure),
        Ok(()) => driver_error
            .or_else(|| {
                let image = task["Config"]["image"].as_str()?;
                let known = image.starts_with("knot-conformance-") && image.ends_with(":1");
                (!known).then(|| format!("Failed to pull `{image}`: manifest unknown"))
            })
            .map(|error| {
                json!({ "Type": "Driver Failure", "FailsTask": true, "DriverError": error })
            }),
    };
    let should_run = shared.change(|inner| {
        let allocation = inner.allocation(&id);
        if !allocation.should_run {
            allocation.status = "complete";
        }
        allocation.should_run
    });
    if !should_run {
        return release(&shared, &id).await;
    }
    let command = match failure {
        Some(event) => Err(event),
        None => loop {
            match spawn(&task, &directory) {
                // A test that forks at this moment briefly has the file open for writing.
                Err(error) if error.kind() == std::io::ErrorKind::ExecutableFileBusy => {
                    tokio::task::yield_now().await;
                }
                result => {
                    break result.map_err(|error| {
                        let error = error.to_string();
                        json!({ "Type": "Driver Failure", "FailsTask": true, "DriverError": error })
                    });
                }
            }
        },
    };
    let mut child = match command {
        Ok(child) => child,
        Err(event) => {
            shared.change(|inner| {
                inner.event(&id, event);
                inner.allocation(&id).status = "failed";
            });
            return release(&shared, &id).await;
        }
    };
    let process = Pid::from_raw(i32::try_from(child.id().unwrap()).unwrap()).unwrap();
    shared.change(|inner| {
        inner.event(&id, json!({ "Type": "Started", "DisplayMessage": "Task started by client" }));
        let allocation = inner.allocation(&id);
        (allocation.process, allocation.status) = (Some(process), "running");
        if !allocation.should_run {
            kill_process(process, Signal::TERM).ok();
        }
    });
    let status = child.wait().await.unwrap();
    shared.change(|inner| {
        let (code, signal) = (status.code().unwrap_or(0), status.signal().unwrap_or(0));
        inner.event(&id, json!({ "Type": "Terminated", "ExitCode": code, "Signal": signal }));
        let allocation = inner.allocation(&id);
        allocation.process = None;
        allocation.status =
            if !allocation.should_run || status.success() { "complete" } else { "failed" };
    });
    release(&shared, &id).await;
}

/// Releases the allocation's volume claims, when [`Release`] says so.
async fn release(shared: &Arc<Shared>, id: &str) {
    let when = shared.inner.lock().faults.release;
    match when {
        Release::Never => return,
        Release::AtOnce => {}
        Release::After(delay) => tokio::time::sleep(delay).await,
    }
    shared.change(|inner| {
        inner.csi.values_mut().for_each(|volume| volume.claims.retain(|other| other != id));
        inner.schedule(shared);
    });
}

/// Creates the task's directory, with the artifacts and links to the volumes.
async fn prepare(
    shared: &Arc<Shared>,
    id: &str,
    group: &Value,
    task: &Value,
    directory: &Path,
) -> Result<(), Value> {
    fs::create_dir_all(directory).unwrap();
    for artifact in task["Artifacts"].as_array().into_iter().flatten() {
        shared.change(|inner| {
            let message = "Client is downloading artifacts";
            inner.event(id, json!({ "Type": "Downloading Artifacts", "DisplayMessage": message }));
        });
        fetch(artifact, directory).await.map_err(|error| {
            json!({ "Type": "Failed Artifact Download", "FailsTask": true, "DownloadError": error })
        })?;
    }
    for mount in task["VolumeMounts"].as_array().into_iter().flatten() {
        let volume = &group["Volumes"][mount["Volume"].as_str().unwrap()];
        let source = shared.directory.join("volumes").join(volume["Source"].as_str().unwrap());
        let path = directory.join(mount["Destination"].as_str().unwrap().trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(source, path).unwrap();
    }
    Ok(())
}

async fn fetch(artifact: &Value, directory: &Path) -> Result<(), String> {
    let url = artifact["GetterSource"].as_str().unwrap();
    let client = reqwest::Client::builder().tls_certs_only([]).build().unwrap();
    let response = client.get(url).send().await.map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("bad response code: {}", response.status().as_u16()));
    }
    let bytes = response.bytes().await.map_err(|error| error.to_string())?;
    let hash: String = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    if artifact["GetterOptions"]["checksum"] != json!(format!("sha256:{hash}")) {
        return Err("Checksums did not match".to_owned());
    }
    let tar = flate2::read::GzDecoder::new(&bytes[..]);
    let destination = directory.join(artifact["RelativeDest"].as_str().unwrap());
    tar::Archive::new(tar).unpack(destination).map_err(|error| error.to_string())
}

fn spawn(task: &Value, directory: &Path) -> std::io::Result<tokio::process::Child> {
    let config = &task["Config"];
    let program = config["entrypoint"][0].as_str().or(config["command"].as_str()).unwrap();
    let log = |name: &str| fs::File::create(directory.join(name)).unwrap();
    let environment = task["Env"].as_object().unwrap();
    let environment = environment.iter().map(|(name, value)| {
        let value = value.as_str().unwrap();
        match name.as_str() {
            // The task's directory stands for the root of its container.
            "KNOT_AGENT_TREES" => {
                (name, value.replace("\"/", &format!("\"{}/", directory.display())))
            }
            _ => (name, value.to_owned()),
        }
    });
    tokio::process::Command::new(directory.join(program.trim_start_matches('/')))
        .env_clear()
        .envs(environment)
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(log("stdout"))
        .stderr(log("stderr"))
        .spawn()
}
