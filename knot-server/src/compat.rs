//! Deprecated names, which `docs/src/upgrading.md` lists. New code needs none of this.
//!
//! `requests` translates requests. The other submodules have the paths under which earlier releases
//! exported what has moved since. Each of these is re-exported, hidden, by the module with the same name.

pub(crate) mod requests;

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
