//! The paths under which earlier releases exported what has moved since. Programs that use them keep
//! compiling; this crate itself uses none of them.
//!
//! Each module here is re-exported, hidden, by the module with the same name.

pub(crate) mod access {
    pub use crate::{
        accounts::users,
        app::{
            AgentConnector, AgentReader, AgentWriter, App, ClusterControl, Inner, JoinTokenError,
            Parts, PortSettings, ReachError, Reachability, RestoreGate,
        },
        auth::{self, Network, ParseNetworkError},
        problem::{Code, Problem, SourceLocation},
    };
}

pub(crate) mod api {
    pub use crate::{http::serve, routes::router};
}

pub(crate) mod pages {
    pub use crate::html::{
        LocalPath, html, html_with_status, security_headers, static_router, static_url,
    };
}
