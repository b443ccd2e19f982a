//! The parameters in the path and the query of a request, with problems as rejections.

use axum::{
    extract::{FromRequestParts, Path, Query},
    http::request::Parts,
};
use knot_server_state::problem::{Code, Problem};
use serde::de::DeserializeOwned;

/// The name or id in a path, or a pair of them.
pub struct PathParam<T = String>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for PathParam<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match Path::<T>::from_request_parts(parts, state).await {
            Ok(Path(key)) => Ok(Self(key)),
            Err(_) => Err(Problem::new(
                Code::MalformedRequest,
                "invalid name or id in the path: expected UTF-8",
            )),
        }
    }
}

/// The parameters in the query of a URL.
pub struct QueryParams<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let read = Query::<T>::from_request_parts(parts, state).await;
        read.map(|Query(params)| Self(params)).map_err(|error| {
            Problem::new(Code::MalformedRequest, format!("invalid query: {error}"))
        })
    }
}
