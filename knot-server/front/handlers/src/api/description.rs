//! The OpenAPI description, from the table of routes and the handlers' comments.

use knot_api::routes::{Method, PREFIX, Route};
use knot_server_http::http::list;
use knot_server_state::{auth::cookies::SESSION_COOKIE, problem::all_codes};
use knot_server_views::spaces::diagnostics::LogKind;
use utoipa::{
    Modify, OpenApi,
    openapi::{
        ContentBuilder, HttpMethod, Ref, RefOr, Required, Response, ResponseBuilder,
        path::{Operation, Parameter, ParameterBuilder, ParameterIn},
        schema::{KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type},
        security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme},
    },
};

use super::endpoint::{Endpoint, Schemas};

#[derive(OpenApi)]
#[openapi(
    info(title = "knot", description = "Development environments on a team's own machines."),
    components(schemas(
        knot_api::Problem, knot_api::Clashes, knot_api::UnknownResource,
        knot_api::exec::Open, knot_api::exec::ClientMessage, knot_api::exec::ServerMessage,
        knot_api::terminals::View, knot_api::terminals::ClientMessage, knot_api::terminals::ServerMessage,
        knot_api::routes::SshRequest, knot_api::routes::SshEvent,
        knot_api::SpaceDeleted, knot_api::TemplateDeleted, LogKind
    )),
    security(("token" = []), ("session" = [])),
    modifiers(&Common)
)]
struct Described;

/// Adds the security schemes to the description.
struct Common;

impl Modify for Common {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        let components = openapi.components.get_or_insert_default();
        components
            .add_security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
        components.add_security_scheme(
            "session",
            SecurityScheme::ApiKey(ApiKey::Cookie(ApiKeyValue::new(SESSION_COOKIE))),
        );
    }
}

/// Returns the description of these endpoints.
pub(super) fn of(endpoints: &[Endpoint]) -> utoipa::openapi::OpenApi {
    let (mut openapi, mut schemas) = (Described::openapi(), Schemas::new());
    for endpoint in endpoints {
        let method = match endpoint.route.method {
            Method::Get => HttpMethod::Get,
            Method::Post => HttpMethod::Post,
            Method::Put => HttpMethod::Put,
            Method::Patch => HttpMethod::Patch,
            Method::Delete => HttpMethod::Delete,
        };
        openapi.paths.add_path_operation(endpoint.route.path, vec![method], operation(endpoint));
        (endpoint.schemas)(&mut schemas);
    }
    openapi.components.get_or_insert_default().schemas.extend(schemas);
    list_codes(&mut openapi);
    openapi
}

/// Adds the codes to the field `code` of problems. They are not an `enum`, because generated clients
/// would then reject the codes of later releases.
fn list_codes(openapi: &mut utoipa::openapi::OpenApi) {
    let schemas = &mut openapi.components.get_or_insert_default().schemas;
    if let Some(RefOr::T(Schema::Object(problem))) = schemas.get_mut("Problem")
        && let Some(RefOr::T(Schema::Object(field))) = problem.properties.get_mut("code")
    {
        let codes = all_codes().into_iter().map(|code| {
            let status = code.status().as_u16();
            serde_json::json!({ "value": code.as_str(), "status": status, "description": code.meaning() })
        });
        let codes: serde_json::Value = codes.collect();
        field.extensions = Some([("x-extensible-enum", codes)].into_iter().collect());
    }
}

fn operation(endpoint: &Endpoint) -> Operation {
    let (route, mut operation) = (endpoint.route, (endpoint.operation)());
    operation.operation_id = Some(operation_id(route));
    operation.tags = Some(vec![route.tag.to_owned()]);
    for (position, (name, description)) in route.parameters().enumerate() {
        let parameter = RefOr::T(path_parameter(name, description));
        operation.parameters.get_or_insert_default().insert(position, parameter);
    }
    operation.responses.responses.insert("default".to_owned(), problem().into());
    if route.is_list {
        list::describe(&mut operation);
    }
    operation
}

/// Returns a unique name for a route, such as `post_spaces_space_start`.
fn operation_id(route: &Route) -> String {
    let words = route.path.trim_start_matches(PREFIX).split(|c: char| !c.is_ascii_alphanumeric());
    let method = route.method.as_str().to_ascii_lowercase();
    words.filter(|word| !word.is_empty()).fold(method, |id, word| id + "_" + word)
}

fn path_parameter(name: &str, description: String) -> Parameter {
    let of = |kind: Type| ObjectBuilder::new().schema_type(kind);
    let format = |format| Some(SchemaFormat::KnownFormat(format));
    let schema = match name {
        "port" => of(Type::Integer).format(format(KnownFormat::Int32)).minimum(Some(0)),
        "terminal" => of(Type::String).format(format(KnownFormat::Uuid)),
        _ => of(Type::String),
    };
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Path)
        .description(Some(description))
        .required(Required::True)
        .schema(Some(schema))
        .build()
}

/// Returns the response of every route that fails.
fn problem() -> Response {
    let problem = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    ResponseBuilder::new()
        .description(
            "The request failed: `code` identifies the reason, `detail` explains it and says what \
             to do.",
        )
        .content("application/problem+json", problem)
        .build()
}
