//! `/api/v1/cluster`: the status, the leader, the routing and the upgrade of the cluster.

use super::shared::{BAD_SETTINGS, NO_SUCH_NODE};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiRefusal};
use http::Method;
use portolan_registry::{
    ClusterReport, LeaderChange, LeaderChangeRequest, LeaderReport, RoutingChange, RoutingReport, RoutingRequest,
    UpgradeReport, UpgradeRequest,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&READ_CLUSTER, &READ_LEADER, &SET_LEADER, &READ_ROUTING, &SET_ROUTING, &READ_UPGRADE, &FINISH_UPGRADE];

pub const READ_CLUSTER: AdminEndpoint<ClusterReport> =
    AdminRoute::new(&Method::GET, "cluster", "readCluster", AdminRight::OBSERVERS)
        .summary("Get the members, the leader, the replication lag and the warnings.")
        .returns(&[(
            200,
            "The cluster as this node knows it. The node does not send requests to other nodes for this response.",
        )])
        .other_methods(AdminRight::OPERATORS)
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.reports.cluster()?) }));

pub const READ_LEADER: AdminEndpoint<LeaderReport> =
    AdminRoute::new(&Method::GET, "cluster/leader", "readLeader", AdminRight::OBSERVERS)
        .summary("Get the leader that this node knows.")
        .returns(&[(200, "The leader.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.admin.leader()?) }));

pub const SET_LEADER: AdminEndpoint<LeaderChange, LeaderChangeRequest> =
    AdminRoute::new(&Method::PUT, "cluster/leader", "setLeader", AdminRight::OPERATORS)
        .summary(
            "Transfer the leadership to another voter. Any node accepts the request; the leader decides. Writes wait \
             for a moment.",
        )
        .accepts("LeaderWanted")
        .returns(&[(200, "The requested node is the leader. It may have been the leader before the request.")])
        .refuses(&[BAD_SETTINGS, NO_SUCH_NODE, NO_HEIR])
        .handled_by(|call, (), wanted| Box::pin(async move { Ok(call.registry.admin.set_leader(&wanted).await?) }));

pub const READ_ROUTING: AdminEndpoint<RoutingReport> =
    AdminRoute::new(&Method::GET, "cluster/routing", "readRouting", AdminRight::OBSERVERS)
        .summary("Get the regions to which DNS and load balancers should lead clients.")
        .returns(&[(200, "The routing as this node knows it.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.routing.report()?) }));

pub const SET_ROUTING: AdminEndpoint<RoutingChange, RoutingRequest> =
    AdminRoute::new(&Method::PUT, "cluster/routing", "setRouting", AdminRight::OPERATORS)
        .summary("Take a region out of the routing, or return it. Other regions do not change. Repeating it is safe.")
        .accepts("RoutingWanted")
        .returns(&[(200, "The change is committed. The nodes of the region have applied it, except those named.")])
        .refuses(&[BAD_SETTINGS, ROUTING_KEPT])
        .handled_by(|call, (), wanted| Box::pin(async move { Ok(call.registry.routing.set(wanted).await?) }));

pub const READ_UPGRADE: AdminEndpoint<UpgradeReport> =
    AdminRoute::new(&Method::GET, "cluster/upgrade", "readUpgrade", AdminRight::OBSERVERS)
        .summary("Get the progress of the upgrade of the cluster.")
        .returns(&[(200, "The committed level, and the nodes that block the newest level.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.admin.upgrade()?) }));

pub const FINISH_UPGRADE: AdminEndpoint<UpgradeReport, UpgradeRequest> =
    AdminRoute::new(&Method::PUT, "cluster/upgrade", "finishUpgrade", AdminRight::OPERATORS)
        .summary(
            "Finish an upgrade. Afterwards the cluster refuses the previous version. Any node accepts the request; \
             repeating it is safe.",
        )
        .accepts("UpgradeWanted")
        .returns(&[(200, "The upgrade is finished.")])
        .refuses(&[BAD_SETTINGS, UPGRADE_BLOCKED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let admin = &call.registry.admin;
                Ok(if wanted.finished { admin.finish_upgrade().await? } else { admin.upgrade()? })
            })
        });

const NO_HEIR: ApiRefusal = ApiRefusal(
    409,
    "NoHeir",
    "The node has no vote, does not answer the leader or lags behind; or no other node can lead; or the version of \
     the leader does not support leadership transfer. The message has the reason and the remedy. The leader did not \
     change. The code is NODE_UNFIT.",
);
const ROUTING_KEPT: ApiRefusal = ApiRefusal(
    409,
    "RoutingKept",
    "The region is unknown, or no other region would be left for the clients, or the upgrade of the cluster is not \
     finished. Nothing changed.",
);
const UPGRADE_BLOCKED: ApiRefusal = ApiRefusal(
    409,
    "UpgradeBlocked",
    "Some nodes run the previous version or do not answer. `detail.reasons` has the remedy for each. The code is \
     NODE_UNFIT.",
);
