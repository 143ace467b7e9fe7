//! What all pages share.

use super::copy_queues::CopyQueues;
use axum::Router;
use portolan_api::endpoint::AdminRoute;
use portolan_registry::Registry;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct ConsoleState {
    pub(crate) registry: Arc<Registry>,
    /// The routes of `/v2/` and `/api/v1/`, without the middleware, which the request for the page has passed already.
    pub(crate) api: Router,
    /// Whether the public port uses TLS.
    pub(crate) https: bool,
    /// Whether the CA of the cluster has issued the certificate of that port.
    pub(crate) has_issued_certificate: bool,
    /// The navigation.
    pub(crate) sections: &'static [ConsoleSection],
    pub(crate) copy_queues: Arc<CopyQueues>,
}

/// An entry of the navigation.
#[derive(Clone, Copy)]
pub(crate) struct ConsoleSection {
    pub(crate) title: &'static str,
    /// Address of its first page. Those of its other pages begin with it.
    pub(crate) address: &'static str,
    /// Only clients that may call this operation see the entry. `None`: everybody sees it.
    pub(crate) needs: Option<&'static AdminRoute>,
}
