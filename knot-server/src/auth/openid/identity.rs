//! Reads who a user is from the claims of an identity provider.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::{OpenIdError, Registration};

/// A user, as a provider describes one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The user's id, which never changes.
    pub(crate) external_id: String,
    /// The name for signing in at the provider, often an email address; may be empty.
    pub(crate) name: String,
    pub(crate) display_name: String,
    pub(crate) email: String,
    /// The user's groups; `None` if the provider does not say.
    pub(crate) groups: Option<BTreeSet<String>>,
}

/// Returns the identity in verified claims.
pub(super) fn identity(
    claims: &Map<String, Value>,
    registration: &Registration,
) -> Result<Identity, OpenIdError> {
    let text = |name: &str| match claims.get(name) {
        Some(Value::String(text)) => text.clone(),
        // Some providers number their users.
        Some(Value::Number(number)) => number.to_string(),
        _ => String::new(),
    };
    let external_id = text(&registration.id_claim);
    if external_id.is_empty() {
        return Err(OpenIdError::NoId(registration.id_claim.clone()));
    }
    let email = text("email");
    let name = Some(text("preferred_username")).filter(|name| !name.is_empty());
    // With very many groups, some providers leave the claim out. So a missing one means nothing.
    let groups = claims.get(&registration.groups_claim).and_then(|groups| match groups {
        Value::Array(groups) => {
            Some(groups.iter().filter_map(Value::as_str).map(str::to_owned).collect())
        }
        Value::String(group) => Some([group.clone()].into()),
        _ => None,
    });
    let name = name.unwrap_or_else(|| email.clone());
    Ok(Identity { external_id, name, display_name: text("name"), email, groups })
}

#[cfg(test)]
mod tests {
    use knot_core::id::Id;
    use serde_json::json;

    use super::*;

    fn registration() -> Registration {
        Registration {
            provider: Id::default(),
            issuer: "https://id.example.org".to_owned(),
            client_id: "knot".to_owned(),
            client_secret: None,
            id_claim: "oid".to_owned(),
            groups_claim: "groups".to_owned(),
        }
    }

    fn read(claims: Value) -> Result<Identity, OpenIdError> {
        identity(claims.as_object().unwrap(), &registration())
    }

    #[test]
    fn users_are_identified_by_the_configured_claim() {
        let claims = json!({"sub": "1", "oid": "7", "email": "a@example.org", "name": "Anna"});
        let identity = read(claims).unwrap();
        assert_eq!((&*identity.external_id, &*identity.name), ("7", "a@example.org"));
        assert_eq!(read(json!({"sub": "1"})), Err(OpenIdError::NoId("oid".to_owned())));
        assert_eq!(read(json!({"oid": 7})).unwrap().external_id, "7");
    }

    #[test]
    fn a_missing_claim_is_not_an_empty_list_of_groups() {
        let groups = |claims| read(claims).unwrap().groups.map(|groups| groups.len());
        assert_eq!(groups(json!({"oid": "7"})), None);
        assert_eq!(groups(json!({"oid": "7", "groups": []})), Some(0));
        assert_eq!(groups(json!({"oid": "7", "groups": "staff"})), Some(1));
        assert_eq!(groups(json!({"oid": "7", "groups": ["staff", "ops"]})), Some(2));
    }
}
