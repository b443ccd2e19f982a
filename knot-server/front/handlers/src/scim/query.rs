//! Selects resources and their attributes for a response.

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use knot_server_http::http::extract::QueryParams;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Scim, ScimError, ScimResult,
    filter::{Filter, Path},
};

/// The number of resources in a list if the request names none.
const DEFAULT_COUNT: usize = 100;
/// Maximum number of resources in a list.
pub(super) const MAX_COUNT: usize = 1_000;

/// The parameters of a list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Query {
    filter: Option<String>,
    start_index: Option<i64>,
    count: Option<i64>,
    attributes: Option<Names>,
    excluded_attributes: Option<Names>,
}

/// Names of attributes: separated by commas in a URL, as a list in a body.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Names {
    Joined(String),
    List(Vec<String>),
}

impl Names {
    /// Returns whether an attribute, or a part of it, is among the names.
    fn contain(&self, attribute: &str) -> bool {
        let is_it = |name: &str| {
            Path::parse(name).is_some_and(|path| path.attribute.eq_ignore_ascii_case(attribute))
        };
        match self {
            Self::Joined(names) => names.split(',').any(is_it),
            Self::List(names) => names.iter().any(|name| is_it(name)),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Query {
    type Rejection = ScimError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ScimError> {
        Ok(QueryParams::from_request_parts(parts, state).await?.0)
    }
}

impl Query {
    /// Returns the filter of the request. `known` are the attributes that it may use.
    pub(super) fn filter(&self, known: &[&str]) -> Result<Option<Filter>, ScimError> {
        let unsupported = || {
            let detail = format!(
                "unsupported filter: compare {} with `eq`, and join comparisons with `and`",
                known.join(", ")
            );
            ScimError::invalid("invalidFilter", detail)
        };
        let filter = match &self.filter {
            Some(text) => Some(Filter::parse(text).ok_or_else(unsupported)?),
            None => None,
        };
        if filter.as_ref().is_some_and(|filter| !filter.uses_only(known)) {
            return Err(unsupported());
        }
        Ok(filter)
    }

    /// Returns a list of those resources that the request asks for. `known` are their attributes.
    pub(super) fn answer(&self, resources: Vec<Value>, known: &[&str]) -> ScimResult {
        let (filter, mut found) = (self.filter(known)?, resources);
        found.retain(|resource| filter.as_ref().is_none_or(|filter| filter.matches(resource)));
        self.answer_page(found.len(), |skipped, count| {
            found.into_iter().skip(skipped).take(count).collect()
        })
    }

    /// Returns the requested page of `total` resources. `page` skips some, and returns at most a number.
    pub(super) fn answer_page(
        &self,
        total: usize,
        page: impl FnOnce(usize, usize) -> Vec<Value>,
    ) -> ScimResult {
        let first = usize::try_from(self.start_index.unwrap_or(1).max(1)).unwrap_or(usize::MAX);
        let count =
            self.count.map_or(DEFAULT_COUNT, |count| usize::try_from(count).unwrap_or_default());
        let page = page(first - 1, count.min(MAX_COUNT)).into_iter();
        let page: Vec<_> = page.map(|resource| self.select(resource)).collect();
        let list = json!({
            "schemas": ["urn:ietf:params:scim:api:messages:2.0:ListResponse"],
            "totalResults": total,
            "startIndex": first,
            "itemsPerPage": page.len(),
            "Resources": page,
        });
        Ok(Scim(StatusCode::OK, list))
    }

    /// Returns a resource with those attributes that the request asks for.
    pub(super) fn select(&self, resource: Value) -> Value {
        let Value::Object(mut resource) = resource else { return resource };
        resource.retain(|name, _| {
            let is_in = |names: &Names| names.contain(name);
            let is_wanted = self.attributes.as_ref().is_none_or(is_in)
                && !self.excluded_attributes.as_ref().is_some_and(is_in);
            is_wanted || matches!(name.as_str(), "id" | "schemas")
        });
        resource.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(query: &Query) -> Result<Value, ScimError> {
        let user =
            |n: u32| json!({"id": n.to_string(), "userName": format!("u{n}"), "active": true});
        let users = (1..=5).map(user).collect();
        query.answer(users, &["id", "userName", "active"]).map(|Scim(_, list)| list)
    }

    #[test]
    fn lists_have_pages() {
        let page = |start_index, count| {
            let query = Query { start_index, count, ..Query::default() };
            let list = answer(&query).unwrap();
            let ids =
                list["Resources"].as_array().unwrap().iter().map(|user| user["id"].to_string());
            (list["totalResults"].as_u64().unwrap(), ids.collect::<String>().replace('"', ""))
        };
        assert_eq!(page(None, None), (5, "12345".to_owned()));
        assert_eq!(page(Some(2), Some(2)), (5, "23".to_owned()));
        assert_eq!(page(Some(-3), Some(1)), (5, "1".to_owned()));
        assert_eq!(page(Some(9), None), (5, String::new()));
        assert_eq!(page(None, Some(-1)), (5, String::new()));
    }

    #[test]
    fn a_filter_that_is_not_supported_returns_no_list() {
        for filter in ["userName sw \"u\"", "nickName eq \"u1\""] {
            let query = Query { filter: Some(filter.to_owned()), ..Query::default() };
            assert_eq!(answer(&query).unwrap_err().kind, Some("invalidFilter"), "{filter}");
        }
    }

    #[test]
    fn requests_choose_attributes() {
        let keys = |attributes: Option<&str>, excluded: Option<&str>| {
            let query = Query {
                attributes: attributes.map(|names| Names::Joined(names.to_owned())),
                excluded_attributes: excluded.map(|names| Names::Joined(names.to_owned())),
                ..Query::default()
            };
            let list = answer(&query).unwrap();
            let first = list["Resources"][0].as_object().unwrap().clone();
            first.keys().cloned().collect::<Vec<_>>()
        };
        assert_eq!(keys(Some("username"), None), ["id", "userName"]);
        assert_eq!(keys(None, Some("userName,active")), ["id"]);
    }
}
