//! Deprecated fields of responses. They are computed during serialisation, so no type stores them.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{RefOr, schema::Schema},
};

use crate::{
    Health, InvalidField, Route, Server, Space, SshKey, Template, TemplateParameter, User,
};

/// A deprecated field, for the OpenAPI description.
pub(super) struct OldField {
    /// The name of the schema that has the field.
    pub(super) owner: &'static str,
    pub(super) name: &'static str,
    /// The replacement that clients should use.
    pub(super) replacement: &'static str,
    pub(super) schema: fn() -> RefOr<Schema>,
}

/// Implements `Serialize` with the old fields after the current ones, and `Deserialize` without them.
///
/// Each type has `#[serde(remote = "Self")]`, which makes serde derive inherent functions instead of
/// these traits.
macro_rules! old_fields {
    ($( $owner:ident |$it:pat_param| { $( $name:ident: $type:ty = $value:expr, use $new:literal; )+ } )+) => {
        $(
            impl Serialize for $owner {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    #[derive(Serialize)]
                    struct Both<'a> {
                        #[serde(flatten, serialize_with = "current")]
                        current: &'a $owner,
                        $( $name: $type, )+
                    }
                    fn current<S: Serializer>(value: &&$owner, to: S) -> Result<S::Ok, S::Error> {
                        $owner::serialize(value, to)
                    }
                    let $it = self;
                    Both { current: self, $( $name: $value, )+ }.serialize(serializer)
                }
            }

            impl<'de> Deserialize<'de> for $owner {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    Self::deserialize(deserializer)
                }
            }
        )+

        pub(super) const OLD_FIELDS: &[OldField] = &[$($(
            OldField {
                owner: stringify!($owner),
                name: stringify!($name),
                replacement: $new,
                schema: <$type as PartialSchema>::schema,
            },
        )+)+];
    };
}

old_fields! {
    Health |health| {
        well: bool = health.healthy, use "healthy";
        words: String = health.message.clone(), use "message";
    }
    InvalidField |field| {
        why: String = field.message.clone(), use "message";
    }
    Server |server| {
        clock_ahead: Option<i64> = server.clock_skew_seconds, use "clock_skew_seconds";
        this: bool = server.is_self, use "is_self";
    }
    Space |space| {
        reached: Option<Reached> = space.route.as_ref().map(Reached::from), use "route";
        revision: Option<String> = space.config_hash.clone(), use "config_hash";
        without: Vec<String> = space.disabled_features.clone(), use "disabled_features";
    }
    // Old clients list only a user's own keys, and none of these is a certificate authority.
    SshKey |_| {
        authority: bool = false, use "/api/v1/authorities";
        principals: Vec<String> = Vec::new(), use "/api/v1/authorities";
    }
    Template |template| {
        revision: String = template.config_hash.clone(), use "config_hash";
    }
    TemplateParameter |parameter| {
        least: Option<f64> = parameter.min, use "min";
        most: Option<f64> = parameter.max, use "max";
    }
    User |user| {
        admin: bool = is_admin(user), use "permissions";
    }
}

/// How a server reaches the agent of a space.
#[derive(Serialize, ToSchema)]
pub(super) struct Reached {
    /// Whether the agent is connected to that server itself.
    directly: bool,
    /// If not: the names of the servers that can relay to the agent.
    through: Vec<String>,
}

impl From<&Route> for Reached {
    fn from(route: &Route) -> Self {
        Self { directly: route.direct, through: route.via.clone() }
    }
}

/// Returns whether a user may do what `admin` stood for: change templates, servers and all spaces.
fn is_admin(user: &User) -> bool {
    let has = |needed| user.permissions.iter().any(|permission| permission == needed);
    ["templates", "servers", "change-spaces"].into_iter().all(has)
}
