//! Reads who a user is from the claims of an identity provider.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::{OpenIdError, Registration};

/// A user, as a provider describes one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user's id, which never changes.
    pub external_id: String,
    /// The name for signing in at the provider, often an email address; may be empty.
    pub name: String,
    /// The user's full name; may be empty.
    pub display_name: String,
    /// The user's email address; may be empty.
    pub email: String,
    /// The user's groups; `None` if sign-ins do not change groups, or if the list is too long for a token.
    pub groups: Option<BTreeSet<String>>,
}

/// Returns the identity in verified claims. `unread` is the error that has prevented reading further
/// claims, if any: then a missing claim says nothing.
pub(super) fn identity(
    claims: &Map<String, Value>,
    registration: &Registration,
    unread: Option<&OpenIdError>,
) -> Result<Identity, OpenIdError> {
    let text = |name: &str| match claims.get(name) {
        Some(Value::String(text)) => text.clone(),
        // Some providers number their users.
        Some(Value::Number(number)) => number.to_string(),
        _ => String::new(),
    };
    let external_id = text(&registration.id_claim);
    if external_id.is_empty() {
        let no_id = || OpenIdError::NoId(registration.id_claim.clone());
        return Err(unread.map_or_else(no_id, Clone::clone));
    }
    check_verified(claims, &registration.id_claim, unread)?;
    let email = text("email");
    let name = Some(text("preferred_username")).filter(|name| !name.is_empty());
    let groups = match registration.groups_claim.as_str() {
        "" => None,
        claim => groups(claims, claim, unread)?,
    };
    let name = name.unwrap_or_else(|| email.clone());
    Ok(Identity { external_id, name, display_name: text("name"), email, groups })
}

/// Returns an error if users are identified by an address that the provider has not verified. Any user
/// could enter the address of another one. Providers that manage the addresses send no such claim.
fn check_verified(
    claims: &Map<String, Value>,
    id_claim: &str,
    unread: Option<&OpenIdError>,
) -> Result<(), OpenIdError> {
    if !matches!(id_claim, "email" | "phone_number") {
        return Ok(());
    }
    match claims.get(&format!("{id_claim}_verified")) {
        None => unread.cloned().map_or(Ok(()), Err),
        Some(verified)
            if *verified == true
                || verified.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true")) =>
        {
            Ok(())
        }
        Some(_) => Err(OpenIdError::Unverified(id_claim.to_owned())),
    }
}

/// Returns a user's groups, unless the list is too long for a token. Providers omit the claim for a user in no group.
fn groups(
    claims: &Map<String, Value>,
    claim: &str,
    unread: Option<&OpenIdError>,
) -> Result<Option<BTreeSet<String>>, OpenIdError> {
    // The standard's way and Entra ID's way to say that the list is too long for a token.
    let is_elsewhere = claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some())
        || (claim == "groups" && claims.get("hasgroups").is_some_and(|has| *has != false));
    Ok(Some(match claims.get(claim) {
        Some(Value::Array(groups)) => {
            groups.iter().filter_map(Value::as_str).map(str::to_owned).collect()
        }
        // ZITADEL maps each role to the organisations that grant it.
        Some(Value::Object(roles)) => roles.keys().cloned().collect(),
        Some(Value::String(group)) => [group.clone()].into(),
        _ if is_elsewhere => return Ok(None),
        _ => unread.cloned().map_or_else(|| Ok(BTreeSet::new()), Err)?,
    }))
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
            audiences: BTreeSet::new(),
        }
    }

    fn read(claims: Value) -> Result<Identity, OpenIdError> {
        identity(claims.as_object().unwrap(), &registration(), None)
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
    fn a_missing_claim_means_no_groups_unless_the_list_is_elsewhere() {
        let groups = |claims| read(claims).map(|identity| identity.groups.unwrap().len());
        assert_eq!(groups(json!({"oid": "7"})), Ok(0));
        assert_eq!(groups(json!({"oid": "7", "groups": []})), Ok(0));
        assert_eq!(groups(json!({"oid": "7", "groups": "staff"})), Ok(1));
        assert_eq!(groups(json!({"oid": "7", "groups": ["staff", "ops"]})), Ok(2));
        assert_eq!(groups(json!({"oid": "7", "_claim_names": {"address": "src1"}})), Ok(0));
        let too_many = json!({"oid": "7", "_claim_names": {"groups": "src1"}});
        assert_eq!(read(too_many).unwrap().groups, None);
    }

    #[test]
    fn an_address_identifies_a_user_unless_it_may_be_unverified() {
        let registration = Registration { id_claim: "email".to_owned(), ..registration() };
        for (verified, unread, is_accepted) in [
            (Some(json!(true)), Some(OpenIdError::Busy), true),
            (Some(json!("true")), None, true),
            (Some(json!(false)), None, false),
            (Some(json!("false")), None, false),
            (None, None, true),
            (None, Some(OpenIdError::Busy), false),
        ] {
            let claims = json!({"email": "a@example.org", "groups": []});
            let mut claims = claims.as_object().unwrap().clone();
            claims.extend(verified.map(|value| ("email_verified".to_owned(), value)));
            let identity = identity(&claims, &registration, unread.as_ref());
            assert_eq!(identity.is_ok(), is_accepted, "{claims:?} {unread:?}");
        }
    }
}
