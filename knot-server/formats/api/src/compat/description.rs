//! Adds the deprecated routes, fields and types to the OpenAPI description.

use std::collections::BTreeMap;

use utoipa::{
    PartialSchema as _,
    openapi::{
        ContentBuilder, Deprecated, OpenApi, Ref, RefOr, ResponseBuilder,
        path::ParameterIn,
        schema::{ArrayBuilder, Object, ObjectBuilder, Schema, SchemaType, Type},
    },
};

use super::{
    ROUTES, Renamed, STARTS,
    fields::{OLD_FIELDS, Reached},
    renamed,
    terminals::{ATTACHED, CLIENT_MESSAGES, REASONS, SERVER_MESSAGES, VIEW},
};

type Schemas = BTreeMap<String, RefOr<Schema>>;

/// Schemas that changed only their name.
const SCHEMAS: [Renamed; 4] = [
    renamed("AdoptVolume", "ReattachVolume"),
    renamed("MakeTerminal", "CreateTerminal"),
    renamed("Over", "Closed"),
    renamed("Start", "GenerationLogs"),
];

/// Adds the deprecated names to a complete description of the current API.
pub fn describe(openapi: &mut OpenApi) {
    add_routes(openapi);
    let schemas = &mut openapi.components.get_or_insert_default().schemas;
    let current = schemas.clone();
    add_schemas(schemas, &current);
    for field in OLD_FIELDS {
        if let Some(RefOr::T(Schema::Object(owner))) = schemas.get_mut(field.owner) {
            let old = deprecated(&(field.schema)(), field.replacement, &current);
            owner.properties.extend(old.map(|old| (field.name.to_owned(), old)));
        }
    }
    add_terminal_messages(schemas, &current);
}

fn add_routes(openapi: &mut OpenApi) {
    let paths = &mut openapi.paths.paths;
    for (resource, name) in ROUTES {
        let current = format!("{resource}/{}", name.new);
        let Some(mut item) = paths.get(&current).cloned() else { continue };
        for operation in item.get.iter_mut().chain(&mut item.post) {
            operation.deprecated = Some(Deprecated::True);
            operation.operation_id = Some(name.old.to_owned());
            (operation.summary, operation.description) = (Some(advice(&current)), None);
            if name == STARTS {
                operation.parameters.get_or_insert_default().retain(|parameter| {
                    matches!(parameter, RefOr::T(one) if one.parameter_in == ParameterIn::Path)
                });
                let body = ContentBuilder::new().schema(Some(Ref::from_schema_name("Starts")));
                let response = ResponseBuilder::new().content("application/json", body.build());
                operation.responses.responses.insert("200".to_owned(), response.build().into());
            }
        }
        paths.insert(format!("{resource}/{}", name.old), item);
    }
}

fn add_schemas(schemas: &mut Schemas, current: &Schemas) {
    let items = ArrayBuilder::new().items(Ref::from_schema_name("Start"));
    let starts = ObjectBuilder::new().property(STARTS.old, items).required(STARTS.old);
    let reshaped = [
        (renamed("Starts", "Generations"), starts.into()),
        (renamed("Reached", "Route"), Reached::schema()),
    ];
    let copies = SCHEMAS.map(|name| (name, Ref::from_schema_name(name.new).into()));
    for (name, schema) in reshaped.into_iter().chain(copies) {
        schemas.extend(deprecated(&schema, name.new, current).map(|old| (name.old.into(), old)));
    }
}

fn add_terminal_messages(schemas: &mut Schemas, current: &Schemas) {
    let old_property = |object: &Object, name: &Renamed| {
        deprecated(object.properties.get(name.new)?, name.new, current)
    };
    for (owner, names) in [("TerminalView", VIEW), ("Attached", ATTACHED)] {
        let Some(RefOr::T(Schema::Object(owner))) = schemas.get_mut(owner) else { continue };
        for name in names {
            let old = old_property(owner, name);
            owner.properties.extend(old.map(|old| (name.old.to_owned(), old)));
        }
    }
    let messages =
        [("TerminalClientMessage", CLIENT_MESSAGES), ("TerminalServerMessage", SERVER_MESSAGES)];
    for (owner, names) in messages {
        let Some(RefOr::T(Schema::OneOf(variants))) = schemas.get_mut(owner) else { continue };
        for name in names {
            let old = variants.items.iter().find_map(|variant| match variant {
                RefOr::T(Schema::Object(variant)) => old_property(variant, name),
                _ => None,
            });
            variants.items.extend(old.map(|old| {
                let variant = ObjectBuilder::new().property(name.old, old).required(name.old);
                variant.deprecated(Some(Deprecated::True)).into()
            }));
        }
    }
    if let Some(RefOr::T(Schema::Object(reason))) = schemas.get_mut("TerminalOver") {
        let text = reason.description.get_or_insert_default();
        for name in REASONS {
            reason.enum_values.get_or_insert_default().push(name.old.into());
            *text += &format!(" `{}` is deprecated in favour of `{}`.", name.old, name.new);
        }
    }
}

/// Returns a copy of a schema that is marked as deprecated. Only objects, arrays and plain values
/// can have that mark, so this resolves references and choices between a value and null.
fn deprecated(
    schema: &RefOr<Schema>,
    replacement: &str,
    current: &Schemas,
) -> Option<RefOr<Schema>> {
    let mark = (Some(Deprecated::True), Some(advice(replacement)));
    let mut schema = match schema {
        RefOr::T(schema) => schema.clone(),
        RefOr::Ref(reference) => {
            let target = current.get(reference.ref_location.rsplit('/').next()?)?;
            return deprecated(target, replacement, current);
        }
    };
    match &mut schema {
        Schema::Object(object) => (object.deprecated, object.description) = mark,
        Schema::Array(array) => (array.deprecated, array.description) = mark,
        Schema::OneOf(choice) => {
            return choice.items.iter().find_map(|item| {
                let RefOr::T(Schema::Object(mut object)) = deprecated(item, replacement, current)?
                else {
                    return None;
                };
                object.schema_type = match object.schema_type {
                    SchemaType::Type(Type::Null) => return None,
                    SchemaType::Type(kind) => SchemaType::from_iter([kind, Type::Null]),
                    several => several,
                };
                Some(RefOr::T(Schema::Object(object)))
            });
        }
        _ => return None,
    }
    Some(RefOr::T(schema))
}

fn advice(replacement: &str) -> String {
    format!("Deprecated: use `{replacement}`.")
}
