//! Lists: pages, filters, order and selected fields, the same for all of them.
//!
//! A cursor names the position of an item, not a number of items. So a page neither repeats nor
//! skips an item because others were created or deleted in the meantime.

mod describe;
mod order;

use axum::{
    Json,
    extract::FromRequestParts,
    http::{HeaderValue, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_api::{ListParams, MAX_LIST_LIMIT, routes::List};
use knot_core::replica::CausalityToken;
use knot_server_state::{
    access::Caller,
    problem::{Code, Problem},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{
    PartialSchema,
    openapi::{RefOr, schema::Schema},
};

use self::order::{compare, is_match, key};
use super::{causality::WithToken, extract::QueryParams};

pub use describe::describe;
pub use order::text_key;

/// Maximum number of conditions, and of selected fields.
const MAX_ELEMENTS: usize = 64;

/// The page, filters, order and fields that a request for a list asks for.
#[derive(Debug, Default)]
pub struct ListQuery {
    params: ListParams,
    /// The query as the client sent it, for the URL of the next page.
    text: String,
}

impl<S: Send + Sync> FromRequestParts<S> for ListQuery {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let text = parts.uri.query().unwrap_or_default().to_owned();
        let QueryParams(params) =
            QueryParams::<ListParams>::from_request_parts(parts, state).await?;
        if params.limit.is_some_and(|limit| limit == 0 || limit > MAX_LIST_LIMIT) {
            return Err(invalid("limit", &format!("expected 1 to {MAX_LIST_LIMIT}")));
        }
        Ok(Self { params, text })
    }
}

/// A part of a list.
#[derive(Debug)]
pub struct Page<R> {
    /// The rows, in order.
    pub rows: Vec<R>,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
}

/// Where a page begins.
pub struct Start<'a> {
    /// The field that the items are sorted by first.
    pub field: &'a str,
    /// Whether the largest value comes first.
    pub descending: bool,
    /// The value of this field in the last item of the previous page, if it is a text.
    pub from: Option<String>,
}

/// The position of an item in a list.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Cursor {
    /// The parameter `sort` of the request.
    sort: Option<String>,
    keys: Vec<Value>,
}

impl ListQuery {
    /// Returns the response with a complete list, or with the part of it that the request asks for.
    pub fn answer<L: List>(
        &self,
        caller: &Caller,
        list: &L,
        shown: &CausalityToken,
    ) -> Result<WithToken<Response>, Problem> {
        if self.is_plain() {
            return Ok(caller.answer(Json(list).into_response(), shown));
        }
        let (body, rows) = split(list)?;
        let field = |row: &Value, name: &str| row.get(name).cloned().unwrap_or_default();
        let page = self.select::<L, _>(rows, field)?;
        Ok(caller.answer(self.respond::<L>(body, page), shown))
    }

    /// Returns whether the request has no parameters. It then gets all items, in the handler's order.
    pub fn is_plain(&self) -> bool {
        self.params == ListParams::default()
    }

    /// Returns the keys of the previous page's last item; none on the first page, or with `sort`.
    pub fn position(&self) -> Vec<String> {
        let cursor = self.params.after.as_deref().filter(|_| self.params.sort.is_none());
        let keys = cursor.and_then(parse_cursor).map(|cursor| cursor.keys).unwrap_or_default();
        keys.iter().map_while(|key| Some(key.as_str()?.to_owned())).collect()
    }

    /// Returns as many items as [`Self::answer`] needs. `items` must be in the order of the list, from
    /// [`Self::position`] on.
    pub fn enough<L: List>(&self, items: impl Iterator<Item = L::Item>) -> Vec<L::Item>
    where
        L::Item: Serialize,
    {
        let ListParams { limit: Some(limit), filter, sort: None, .. } = &self.params else {
            return items.collect();
        };
        let conditions = filter.iter().flat_map(|filter| filter.split(',')).take(MAX_ELEMENTS);
        let conditions = Vec::from_iter(conditions.filter_map(|one| one.split_once(':')));
        let last = Vec::from_iter(self.position().into_iter().map(Value::from));
        let is_wanted = |item: &L::Item| {
            let item = serde_json::to_value(item).unwrap_or_default();
            let field = |name: &str| item.get(name).unwrap_or(&Value::Null);
            !L::ORDER.iter().map(|name| key(field(name).clone())).eq(last.iter().cloned())
                && conditions.iter().all(|(name, wanted)| is_match(field(name), wanted))
        };
        // One more shows that there is a next page.
        items.filter(is_wanted).take(limit + 1).collect()
    }

    /// Returns the response with one page. `list` contains its items, and `next` is the cursor of
    /// the next page.
    pub fn answer_page<L: List>(
        &self,
        caller: &Caller,
        list: &L,
        next: Option<String>,
        shown: &CausalityToken,
    ) -> Result<WithToken<Response>, Problem> {
        if self.is_plain() {
            return Ok(caller.answer(Json(list).into_response(), shown));
        }
        let (body, rows) = split(list)?;
        Ok(caller.answer(self.respond::<L>(body, Page { rows, next }), shown))
    }

    fn respond<L: List>(&self, mut body: Value, page: Page<Value>) -> Response {
        let Page { mut rows, next } = page;
        if let Some(fields) = &self.params.fields {
            for row in rows.iter_mut().filter_map(Value::as_object_mut) {
                row.retain(|name, _| fields.split(',').any(|field| field == name));
            }
        }
        if let Some(items) = body.get_mut(L::NAME) {
            *items = Value::Array(rows);
        }
        let mut response = Json(body).into_response();
        if let Some(link) = next.and_then(|cursor| next_link(&self.text, &cursor)) {
            response.headers_mut().insert(header::LINK, link);
        }
        response
    }

    /// Returns the value that the filter demands of a field.
    pub fn condition(&self, field: &str) -> Option<&str> {
        let mut conditions = self.params.filter.as_deref()?.split(',');
        conditions.find_map(|condition| condition.strip_prefix(field)?.strip_prefix(':'))
    }

    /// Returns where the page begins. [`Self::select_from`] reports invalid parameters.
    pub fn start<L: List>(&self) -> Start<'_> {
        let sort = self.params.sort.as_deref().or(L::ORDER.first().copied()).unwrap_or_default();
        let cursor = self.params.after.as_deref().and_then(parse_cursor);
        Start {
            field: sort.strip_prefix('-').unwrap_or(sort),
            descending: sort.starts_with('-'),
            from: cursor.and_then(|cursor| Some(cursor.keys.first()?.as_str()?.to_owned())),
        }
    }

    /// Returns the rows that the request asks for, in order. `field` returns the value that a row's
    /// item has for a field. So callers need to build only the items that the response contains.
    pub(crate) fn select<L: List, R>(
        &self,
        rows: Vec<R>,
        field: impl Fn(&R, &str) -> Value,
    ) -> Result<Page<R>, Problem> {
        self.select_from::<L, R>(std::iter::empty(), rows, field)
    }

    /// Like `select`, for two kinds of rows. Those in `ordered` are sorted as [`Self::start`]
    /// says, and are read only until the page is full. Those in `others` can have any order.
    pub fn select_from<L: List, R>(
        &self,
        ordered: impl Iterator<Item = R>,
        others: Vec<R>,
        field: impl Fn(&R, &str) -> Value,
    ) -> Result<Page<R>, Problem> {
        let ListParams { limit, after, filter, sort, fields } = &self.params;
        let known = FieldNames::of::<L::Item>();
        for name in elements("fields", fields.as_deref())? {
            known.check("fields", name)?;
        }
        let mut conditions = Vec::new();
        for condition in elements("filter", filter.as_deref())? {
            let (name, wanted) = condition.split_once(':').ok_or_else(|| {
                invalid("filter", "expected `field:value`, several separated by commas")
            })?;
            known.check("filter", name)?;
            conditions.push((name, wanted));
        }
        let descending = sort.as_ref().is_some_and(|sort| sort.starts_with('-'));
        let sort_by = sort.as_ref().map(|sort| sort.strip_prefix('-').unwrap_or(sort));
        if let Some(name) = sort_by {
            known.check("sort", name)?;
        }
        let order: Vec<&str> = sort_by.into_iter().chain(L::ORDER.iter().copied()).collect();
        let keys = |row: &R| order.iter().map(|name| key(field(row, name))).collect::<Vec<_>>();
        let meets =
            |row: &R| conditions.iter().all(|(name, wanted)| is_match(&field(row, name), wanted));
        let cursor = |after| {
            let fits = |cursor: &Cursor| cursor.sort == *sort && cursor.keys.len() == order.len();
            parse_cursor(after).filter(fits).ok_or_else(|| {
                invalid("after", "use the URL in the header `link` of the previous page unchanged")
            })
        };
        let last = after.as_deref().map(cursor).transpose()?;
        // One row after the other, so that `field` can keep what it has built for a row.
        let with_keys = |row: R| {
            let keys = meets(&row).then(|| keys(&row))?;
            let follows = |last: &Cursor| compare(&keys, &last.keys, descending).is_gt();
            last.as_ref().is_none_or(follows).then_some((keys, row))
        };
        let limit = limit.unwrap_or(usize::MAX);
        let mut rows: Vec<(Vec<Value>, R)> = Vec::new();
        for row in ordered.filter_map(&with_keys) {
            // Further fields may put a row before those with the same value in the first one.
            if rows.len() > limit
                && rows.last().is_some_and(|(keys, _)| keys.first() != row.0.first())
            {
                break;
            }
            rows.push(row);
        }
        rows.extend(others.into_iter().filter_map(&with_keys));
        let by_keys =
            |(a, _): &(Vec<Value>, R), (b, _): &(Vec<Value>, R)| compare(a, b, descending);
        let has_more = rows.len() > limit;
        if has_more {
            // Cheaper than sorting items that the page does not contain.
            rows.select_nth_unstable_by(limit, by_keys);
            rows.truncate(limit);
        }
        rows.sort_by(by_keys);
        let last = rows.last().filter(|_| has_more);
        let next = last.map(|(keys, _)| Cursor { sort: sort.clone(), keys: keys.clone() });
        let rows = rows.into_iter().map(|(_, row)| row).collect();
        Ok(Page { rows, next: next.map(|cursor| cursor.to_text()) })
    }
}

impl Cursor {
    fn to_text(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }
}

fn parse_cursor(text: &str) -> Option<Cursor> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// Returns the elements of a parameter, which commas separate.
fn elements<'a>(parameter: &str, value: Option<&'a str>) -> Result<Vec<&'a str>, Problem> {
    let elements: Vec<_> = value.into_iter().flat_map(|value| value.split(',')).collect();
    if elements.len() > MAX_ELEMENTS {
        return Err(invalid(parameter, &format!("expected at most {MAX_ELEMENTS} elements")));
    }
    Ok(elements)
}

/// Returns the body of a list without its items, and the items.
fn split<L: List>(list: &L) -> Result<(Value, Vec<Value>), Problem> {
    let mut body = serde_json::to_value(list).map_err(|error| {
        tracing::error!(%error, list = L::NAME, "encoding a list failed");
        Problem::internal()
    })?;
    let rows = match body.get_mut(L::NAME) {
        Some(Value::Array(rows)) => std::mem::take(rows),
        _ => Vec::new(),
    };
    Ok((body, rows))
}

/// Returns the header `link` for the page that begins after a cursor: the same request otherwise.
fn next_link(query: &str, cursor: &str) -> Option<HeaderValue> {
    let others = query.split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("after="));
    let after = format!("after={cursor}");
    let query: Vec<_> = others.chain([after.as_str()]).collect();
    HeaderValue::from_bytes(format!("<?{}>; rel=\"next\"", query.join("&")).as_bytes()).ok()
}

/// The names of the fields that the items of a list have, according to the description of the API.
struct FieldNames(Vec<String>);

impl FieldNames {
    fn of<T: PartialSchema>() -> Self {
        Self(match T::schema() {
            RefOr::T(Schema::Object(object)) => object.properties.into_keys().collect(),
            _ => Vec::new(),
        })
    }

    /// Returns an error if a parameter names a field that does not exist.
    fn check(&self, parameter: &str, name: &str) -> Result<(), Problem> {
        if self.0.iter().any(|known| known == name) {
            return Ok(());
        }
        let name: String = name.chars().take(80).collect();
        Err(invalid(parameter, &format!("`{name}` is not one of {}", self.0.join(", "))))
    }
}

fn invalid(parameter: &str, why: &str) -> Problem {
    Problem::new(Code::MalformedRequest, format!("invalid parameter `{parameter}`: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn query(text: &str) -> ListQuery {
        let mut params = ListParams::default();
        for (name, value) in text.split('&').filter_map(|pair| pair.split_once('=')) {
            let value = value.to_owned();
            match name {
                "limit" => params.limit = value.parse().ok(),
                "after" => params.after = Some(value),
                "filter" => params.filter = Some(value),
                "sort" => params.sort = Some(value),
                _ => params.fields = Some(value),
            }
        }
        ListQuery { params, text: text.to_owned() }
    }

    fn group(name: &str, members: &[&str]) -> Value {
        json!({"name": name, "description": "", "members": members, "roles": []})
    }

    fn select(query: &ListQuery, rows: &[Value]) -> Result<(Vec<String>, Option<String>), Problem> {
        let field = |row: &Value, name: &str| row.get(name).cloned().unwrap_or_default();
        let page = query.select::<knot_api::Groups, _>(rows.to_vec(), field)?;
        let names = page.rows.iter().map(|row| row["name"].as_str().unwrap().to_owned());
        Ok((names.collect(), page.next))
    }

    #[test]
    fn pages_neither_repeat_nor_skip_items_if_others_change() {
        let mut groups = ["a", "c", "e", "g"].map(|name| group(name, &[])).to_vec();
        let (first, next) = select(&query("limit=2"), &groups).unwrap();
        assert_eq!(first, ["a", "c"]);
        groups.remove(0);
        groups.push(group("b", &[]));
        groups.push(group("d", &[]));
        let after = format!("limit=2&after={}", next.unwrap());
        let (second, next) = select(&query(&after), &groups).unwrap();
        assert_eq!(second, ["d", "e"]);
        let after = format!("limit=2&after={}", next.unwrap());
        assert_eq!(select(&query(&after), &groups).unwrap(), (vec!["g".to_owned()], None));
    }

    #[test]
    fn items_with_equal_values_are_sorted_by_name() {
        let groups = [group("c", &["x"]), group("a", &["x"]), group("b", &["x", "y"])];
        assert_eq!(select(&query("sort=members"), &groups).unwrap().0, ["a", "c", "b"]);
        assert_eq!(select(&query("sort=-members"), &groups).unwrap().0, ["b", "a", "c"]);
        let (first, next) = select(&query("sort=-members&limit=2"), &groups).unwrap();
        assert_eq!(first, ["b", "a"]);
        let after = format!("sort=-members&after={}", next.unwrap());
        assert_eq!(select(&query(&after), &groups).unwrap().0, ["c"]);
    }

    #[test]
    fn all_conditions_of_a_filter_must_be_met() {
        let groups = [group("a", &["x"]), group("b", &["x", "y"]), group("c", &[])];
        let found = |filter: &str| select(&query(&format!("filter={filter}")), &groups).unwrap().0;
        assert_eq!(found("members:x"), ["a", "b"]);
        assert_eq!(found("members:x,name:b"), ["b"]);
        assert_eq!(found("members:"), ["c"]);
    }

    #[test]
    fn invalid_parameters_are_named() {
        let (_, next) = select(&query("limit=1"), &[group("a", &[]), group("b", &[])]).unwrap();
        let other_order = format!("sort=roles&after={}", next.unwrap());
        for (text, parameter) in [
            ("filter=name", "filter"),
            ("filter=size:1", "filter"),
            ("sort=-size", "sort"),
            ("fields=name,size", "fields"),
            ("after=x", "after"),
            (&other_order, "after"),
        ] {
            let problem = select(&query(text), &[]).unwrap_err();
            let expected = format!("invalid parameter `{parameter}`: ");
            assert!(problem.detail.starts_with(&expected), "{text}: {}", problem.detail);
        }
    }

    #[test]
    fn the_next_page_has_the_same_parameters() {
        let link = next_link("limit=2&after=old&sort=name", "new").unwrap();
        assert_eq!(link, "<?limit=2&sort=name&after=new>; rel=\"next\"");
    }
}
