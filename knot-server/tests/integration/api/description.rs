//! Compares the committed OpenAPI description and template schema with the code.

use std::{collections::BTreeSet, env, fs, path::Path};

use crate::api::fixture::start_server;

#[tokio::test]
async fn the_committed_openapi_description_matches_the_handlers() {
    let generated = knot_server_handlers::api::openapi().to_pretty_json().unwrap() + "\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/src/openapi.json");
    if env::var_os("KNOT_UPDATE_OPENAPI").is_some() {
        fs::write(&path, &generated).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == generated,
        "docs/src/openapi.json differs from the handlers: run this test with KNOT_UPDATE_OPENAPI=1 and review the diff"
    );
    let served = start_server().await.anonymous().get("/openapi.json").await;
    assert_eq!(served.text + "\n", generated);
}

#[test]
fn references_resolve_and_operations_have_unique_ids() {
    let description = knot_server_handlers::api::openapi();
    let text = description.to_json().unwrap();
    let after = |start| text.split(start).skip(1).map(|rest| rest.split('"').next().unwrap());
    let schemas = description.components.unwrap().schemas;
    after("#/components/schemas/").for_each(|name| assert!(schemas.contains_key(name), "{name}"));
    let mut ids = BTreeSet::new();
    after(r#""operationId":""#).for_each(|id| assert!(ids.insert(id), "{id}"));
}

#[test]
fn path_parameters_occur_in_their_path() {
    let description = serde_json::to_value(knot_server_handlers::api::openapi()).unwrap();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let name = parameter["name"].as_str().unwrap();
                let is_in_path = path.contains(&format!("{{{name}}}"));
                assert_eq!(parameter["in"] == "path", is_in_path, "{method} {path}: {name}");
            }
        }
    }
}

#[tokio::test]
async fn the_committed_template_schema_matches_the_parser() {
    let served = start_server().await.anonymous().get("/templates/schema.json").await.text;
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/src/template.schema.json");
    if env::var_os("KNOT_UPDATE_OPENAPI").is_some() {
        fs::write(&path, &served).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == served,
        "docs/src/template.schema.json differs from the parser: run this test with KNOT_UPDATE_OPENAPI=1 and review \
         the diff"
    );
    let schema: serde_json::Value = serde_json::from_str(&served).unwrap();
    let mut parts = vec![&schema];
    parts.extend(schema["$defs"].as_object().unwrap().values());
    for part in parts {
        for (name, field) in part["properties"].as_object().into_iter().flatten() {
            assert!(field["description"].is_string(), "{name} has no description: {field}");
        }
    }
}
