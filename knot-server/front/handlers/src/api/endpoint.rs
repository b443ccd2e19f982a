//! Joins the entries of the table of routes to their handlers.

use axum::routing::{MethodFilter, MethodRouter};
use knot_api::routes::{Method, Route};
use knot_server_state::app::App;
use utoipa::openapi::{RefOr, path::Operation, schema::Schema};

/// Schemas with their names.
pub(super) type Schemas = Vec<(String, RefOr<Schema>)>;

/// A route with its handler.
pub(crate) struct Endpoint {
    pub(super) route: &'static Route,
    /// Serves the route's method.
    pub(super) handler: MethodRouter<App>,
    /// Returns the part of the description that the table does not have.
    pub(super) operation: fn() -> Operation,
    /// Adds the schemas that `operation` refers to.
    pub(super) schemas: fn(&mut Schemas),
}

/// Defines `register`, which collects the endpoints of a module and of the submodules after `mod`.
///
/// An endpoint is `ROUTE => handler { … }`. Its doc comment and the content of the braces go to
/// `utoipa::path`: bodies, responses, and parameters outside the path.
macro_rules! handlers {
    (
        $( mod $( $module:ident ),+; )?
        $( $( #[$( $doc:tt )+] )+ $route:ident => $handler:ident { $( $operation:tt )+ } )*
    ) => {
        pub(super) fn register(all: &mut Vec<$crate::api::endpoint::Endpoint>) {
            $($( $module::register(all); )+)?
            $({
                struct Described;

                // utoipa demands a function, a method and a path. `operation` uses none of them.
                $( #[$( $doc )+] )+
                #[utoipa::path(get, path = "", impl_for = Described, $( $operation )+)]
                fn _described() {}

                let route = knot_api::routes::$route.route;
                let handler = knot_server_http::http::erased::Erased::new(self::$handler);
                all.push($crate::api::endpoint::Endpoint {
                    route,
                    handler: axum::routing::on($crate::api::endpoint::filter(route), handler),
                    operation: <Described as utoipa::Path>::operation,
                    schemas: <Described as utoipa::__dev::SchemaReferences>::schemas,
                });
            })*
        }
    };
}
pub(super) use handlers;

/// Returns a route's method in the form of the router.
pub(super) fn filter(route: &Route) -> MethodFilter {
    match route.method {
        Method::Get => MethodFilter::GET,
        Method::Post => MethodFilter::POST,
        Method::Put => MethodFilter::PUT,
        Method::Patch => MethodFilter::PATCH,
        Method::Delete => MethodFilter::DELETE,
    }
}
