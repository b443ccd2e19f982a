//! A registry with one extension for VS Code.

use std::{net::IpAddr, process::Command};

use axum::{
    Json, Router,
    routing::{get, post},
};
use serde_json::json;
use tokio::net::TcpListener;

/// The id of the extension. It writes its setting `greeter.word` into `~/greeting`.
pub(super) const EXTENSION: &str = "tests.greeter";
const PROGRAM: &str = "exports.activate = () => require('fs').writeFileSync(
    require('os').homedir() + '/greeting', require('vscode').workspace.getConfiguration('greeter').get('word'))";
const ZIP: &str = "import io, sys, zipfile
packed = io.BytesIO()
with zipfile.ZipFile(packed, 'w') as files:
    files.writestr('extension/package.json', sys.argv[1])
    files.writestr('extension/main.js', sys.argv[2])
sys.stdout.buffer.write(packed.getvalue())";

/// Serves it in the background. Returns the value of `EXTENSIONS_GALLERY`.
pub(super) async fn serve(address: IpAddr) -> String {
    let listener = TcpListener::bind((address, 0)).await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    let manifest = json!({
        "publisher": "tests", "name": "greeter", "version": "1.0.0", "engines": {"vscode": "^1.80.0"},
        "main": "main.js", "activationEvents": ["*"],
        "contributes": {"configuration": {"properties": {"greeter.word": {"type": "string", "default": "none"}}}},
    });
    let package = Command::new("python3")
        .args(["-c", ZIP, &manifest.to_string(), PROGRAM])
        .output()
        .unwrap()
        .stdout;
    let [of_manifest, of_package] =
        ["Microsoft.VisualStudio.Code.Manifest", "Microsoft.VisualStudio.Services.VSIXPackage"];
    let files = [of_manifest, of_package]
        .map(|kind| json!({"assetType": kind, "source": format!("{base}/{kind}")}));
    let listed = json!({
        "extensionId": "6f1d0c52-0000-4000-8000-000000000001", "extensionName": "greeter", "flags": "",
        "publisher": {"publisherId": "6f1d0c52-0000-4000-8000-000000000002", "publisherName": "tests"},
        "versions": [{
            "version": "1.0.0", "assetUri": base, "fallbackAssetUri": base, "files": files,
            "properties": [{"key": "Microsoft.VisualStudio.Code.Engine", "value": "^1.80.0"}],
        }],
    });
    let query = async move |query: String| {
        let found = Vec::from_iter(
            (query.contains(EXTENSION) || query.contains("6f1d0c52")).then_some(listed),
        );
        Json(json!({"results": [{"extensions": found, "resultMetadata": []}]}))
    };
    let routes = Router::new()
        .route("/extensionquery", post(query))
        .route(&format!("/{of_manifest}"), get(async move || Json(manifest)))
        .route(&format!("/{of_package}"), get(async move || package));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    json!({"serviceUrl": base}).to_string()
}
